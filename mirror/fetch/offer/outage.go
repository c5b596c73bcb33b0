package offer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

// This file keeps "go get MODULE@latest" working during an outage. Suppose that the list contains
// v1.0.0 and v1.1.0, only v1.0.0 is stored, and the upstream is down. The go command would pick
// v1.1.0 and fail, so the mirror temporarily omits that version.
//
// "Offered" versions are those in the upstream's answer. "Held" versions have a stored go.mod and
// zip. "Usable" versions are those that a client can download and verify right now. Deliverable
// gets the answer, calls usableVersions to detect an outage, and then calls reduce to shorten the
// answer. The individual tests for an outage are in probe.go.

// Deliverable answers a list or @latest request in such a way that "go get MODULE@latest" works in
// an outage.
//
// The go command picks the newest listed version, and fails if it cannot download and verify it.
// While new versions are unavailable, Deliverable therefore omits those that the go command would
// prefer to a stored version. New versions are unavailable if:
//
//   - the module's source does not respond to the request for the list or @latest,
//   - there are signs of an outage, and a test download of the newest missing version fails,
//   - this node cannot commit, and is not allowed to serve the module uncommitted, or
//   - the cluster's checksum database cannot sign new records. In this case, clients can use only
//     the versions that are already signed.
//
// If the source works and the cluster is the obstacle, Deliverable first waits for the retry window.
// A short partition must not give a build an older version than a single node would. Neither must
// the restart of a git host.
//
// If no version can be delivered, the answer is left unchanged, and the client sees the error on
// its next request. The caches and the catalog always keep the complete answer.
func (f *Filter) Deliverable(ctx context.Context, req artifact.Request) (*resolve.Answer, artifact.Outcome, error) {
	r := f.config.Resolver
	if req.CachedOnly || r.IsOffline() {
		return r.ListOrLatest(ctx, req, nil)
	}

	// The first commits after an election can still fail. So a request that has met a blockage keeps
	// its retry window, even if the blockage ends.
	var blockedSince time.Time

	filter := func(ctx context.Context, whole *resolve.Answer, start time.Time) (*resolve.Answer, error) {
		a, obstacle := f.omitUnusable(ctx, req, whole, start)
		if obstacle == nil {
			return a, nil
		}

		blockedSince = cmp.Or(f.config.Blockage.since(), blockedSince)
		inCluster := !blockedSince.IsZero() || errors.Is(obstacle, artifact.ErrNoQuorum)
		switch {
		case whole.Staleness.IsUnconfirmed() && !(inCluster && f.isRefreshed(ctx, req, start)):
			return a, nil // the wait for the source is over
		case !blockedSince.IsZero():
			return a, retry.MarkSince(obstacle, blockedSince)
		case inCluster:
			return a, obstacle
		case r.ListsWait(req.Module.Path):
			return a, r.Health.MarkOutage(req.Module.Path, obstacle)
		}
		return a, nil
	}
	return r.ListOrLatest(ctx, req, filter)
}

// omitUnusable returns the answer for a client. If it omits versions, obstacle says why.
func (f *Filter) omitUnusable(ctx context.Context, req artifact.Request, whole *resolve.Answer,
	start time.Time) (a *resolve.Answer, obstacle error) {
	a = whole
	if req.Op == artifact.OpLatest && !req.Tagged && f.config.Private.IsFromGit(req.Module.Path) {
		a = f.config.Resolver.Head(ctx, req.Module.Path, a, start)
	}

	stale := whole.Staleness.IsUnconfirmed()
	offered, usable, obstacle := f.usableVersions(ctx, req, a, stale, start)

	// The check for an outage may have waited for the refresh, which may have found a new version.
	if stale && len(offered) > 0 && obstacle == nil {
		cached := artifact.Request{Op: req.Op, Module: req.Module, CachedOnly: true}
		newer, _, err := f.config.Resolver.ListOrLatest(ctx, cached, nil)
		if err == nil && !bytes.Equal(newer.Body, whole.Body) {
			a = newer
			offered, usable, obstacle = f.usableVersions(ctx, req, a, stale, start)
		}
	}
	if len(usable) == 0 {
		return a, nil
	}

	shortened := f.reduce(ctx, req, a, offered, usable)
	if bytes.Equal(shortened.Body, a.Body) {
		return a, nil
	}
	return shortened.As(artifact.Reduced), obstacle
}

// usableVersions checks for an outage that keeps the mirror from fetching, committing or signing
// new versions. If there is one, it returns the versions in a, the answer to a list or @latest
// request, and the versions that clients can still download and verify. If usable is empty, a can
// be sent unchanged. The stale argument means that a is an old answer that could not be refreshed
// in time, and start is when that refresh began. obstacle describes the outage.
func (f *Filter) usableVersions(ctx context.Context, req artifact.Request, a *resolve.Answer, stale bool,
	start time.Time) (offered, usable []string, obstacle error) {
	path := req.Module.Path
	ownSumDB := f.config.OwnSumDB

	// If the cluster runs its own checksum database, clients can verify only committed versions.
	hasOwnSumDB := ownSumDB != nil && ownSumDB.GOSUMDB(ctx) != ""
	var commitErr, signErr error
	if hasOwnSumDB || !f.config.Fetcher.ServesUncommitted(path) {
		commitErr = f.config.Blockage.Starved()
	}
	if hasOwnSumDB {
		signErr = commitErr
	}

	// Normally there is no sign of an outage, and the expensive steps below are skipped.
	inDoubt := stale || f.config.Resolver.Health.MayBeUnavailable(path)
	if !inDoubt && commitErr == nil {
		if hasOwnSumDB {
			signErr = f.checkSignNewest(ctx, req, a)
		}
		if signErr == nil {
			return nil, nil, nil
		}
	}

	offered, held := f.offeredAndHeld(ctx, req, a, inDoubt)
	if len(held) == 0 || len(offered) == 0 {
		return nil, nil, nil
	}

	// Can clients download the offered versions that they may prefer to a stored one?
	isHeld, oldest := setOf(held), slices.MinFunc(held, modquery.CompareLatest)
	missing := filterVersions(offered, func(v string) bool {
		return !isHeld[v] && (req.Op == artifact.OpLatest || modquery.CompareLatest(v, oldest) > 0)
	})
	fetchErr := commitErr
	if fetchErr == nil && len(missing) > 0 {
		var staleSince time.Time
		if stale {
			staleSince = start
		}
		fetchErr = f.checkFetch(ctx, req, modquery.Newest(path, missing), staleSince)
	}

	downloadable := held
	if fetchErr == nil {
		downloadable = slices.Concat(offered, held)
	}

	// Can clients verify the versions that they download?
	if hasOwnSumDB && signErr == nil {
		signErr = f.checkSign(ctx, req, modquery.Newest(path, downloadable))
	}

	switch {
	case signErr != nil:
		isSigned := func(v string) bool { return ownSumDB.IsSigned(ctx, module.Version{Path: path, Version: v}) }
		return offered, filterVersions(downloadable, isSigned), cmp.Or(fetchErr, signErr)
	case fetchErr != nil:
		return offered, held, fetchErr
	}
	return offered, nil, nil
}

// offeredAndHeld returns the versions in the answer to a list or @latest request, and the stored
// versions that clients could use instead if those cannot be fetched. If either result is empty,
// the answer must be sent unchanged.
func (f *Filter) offeredAndHeld(ctx context.Context, req artifact.Request, a *resolve.Answer,
	inDoubt bool) (offered, held []string) {
	path := req.Module.Path
	held, err := f.config.Resolver.Held(ctx, path, nil)
	if err != nil {
		return nil, nil // a catalog error is no reason to fail the request
	}

	offered = versionsIn(req.Op, a)
	held = f.config.Fetcher.Cached(ctx, path, held)

	// Most modules of a graph are never built. "go list -m -u" needs only their go.mod files.
	if len(held) == 0 {
		held = f.config.Resolver.WithGoMod(ctx, path)
	}

	// Do not fall back on refused versions. Clients cannot download their zips, and other sites do
	// not have them.
	if inDoubt && len(held) > 0 && len(offered) > 0 {
		return f.onlyAllowed(ctx, req, offered, held)
	}
	return offered, held
}

// onlyAllowed removes the versions that the rules refuse from held and, for a list request, from
// offered. It does not use the network. After an error it may leave some in, which is safe because
// the answer still passes through [Filter.Allowed] before it is sent.
func (f *Filter) onlyAllowed(ctx context.Context, req artifact.Request,
	offered, held []string) (allowedOffered, allowedHeld []string) {
	path := req.Module.Path
	listed := offered
	if req.Op == artifact.OpLatest {
		list, _, err := f.config.Resolver.List(ctx, path, resolve.CachedOnly)
		if err != nil {
			return offered, held
		}
		listed = versionsIn(artifact.OpList, list)
	}

	// Apply the rules for the module's own path (the zero Alias). If a repository with a different
	// path hosts the module, apply the rules for that path too.
	alias, _ := f.config.Guard.AliasOf(ctx, modquery.Newest(path, held))
	for _, alias := range slices.Compact([]guard.Alias{{}, alias}) {
		r, err := f.rulesOf(ctx, path, alias)
		if err != nil || r.AllowsAll() {
			continue
		}

		c := &choice{rules: r, cachedOnly: true, stored: held, lookupCtx: ctx}
		retracted := c.hiddenRetractions(ctx, listed).Contains
		allowed := func(v string) bool {
			isOmitted := retracted(v) || r.IsRetracted(v) || r.IsWaitingFix(ctx, v)
			return !isOmitted && !guard.IsRefusal(r.checkLocally(ctx, v))
		}
		listed, held = filterVersions(listed, allowed), filterVersions(held, allowed)
	}

	if req.Op == artifact.OpLatest {
		return offered, held
	}
	return listed, held
}

// reduce changes a list or @latest answer so that the go command picks a usable version, meaning
// one that it can download and verify right now. For example, if the list offers v1.0.0, v1.1.0 and
// v1.2.0, and only v1.1.0 is usable, reduce removes v1.2.0.
func (f *Filter) reduce(ctx context.Context, req artifact.Request, a *resolve.Answer, offered,
	usable []string) *resolve.Answer {
	path := req.Module.Path
	if req.Op == artifact.OpLatest {
		if slices.Contains(usable, offered[0]) {
			return a
		}
		return f.config.Resolver.InfoOf(ctx, f.config.Resolver.LatestOf(ctx, path, usable))
	}

	// The go command reads retractions from the newest listed version. If we omit that version, we
	// must apply its retractions ourselves.
	newest := modquery.Retracting(path, offered)
	if !slices.Contains(usable, newest.Version) {
		usable = f.config.Resolver.UnretractedBy(ctx, newest, usable)
	}

	// The go command may have to go down as far as the oldest usable version, because newer ones
	// can be refused or excluded. Remove every unusable version above that one.
	oldest := slices.MinFunc(usable, modquery.CompareLatest)
	isUsable := setOf(usable)
	kept := filterVersions(offered, func(v string) bool {
		return isUsable[v] || modquery.CompareLatest(v, oldest) < 0
	})
	if !slices.Contains(kept, newest.Version) { // a query such as >=v1.0.0 looks at the older versions too
		kept = f.config.Resolver.UnretractedBy(ctx, newest, kept)
	}

	// offered may already lack the refused versions. If the outage removes no others, return the
	// original answer, so that the caller does not report it as reduced.
	if len(kept) == len(offered) {
		return a
	}
	return resolve.NewAnswer(artifact.FormatList(kept))
}

// versionsIn returns the versions in the answer to a list or @latest request.
func versionsIn(op artifact.Op, a *resolve.Answer) []string {
	if op == artifact.OpList {
		return strings.Fields(string(a.Body))
	}
	if info, err := artifact.ParseInfo(a.Body); err == nil {
		return []string{info.Version}
	}
	return nil
}
