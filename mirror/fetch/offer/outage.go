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
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

// This file keeps pinned commands working during an outage. Even "go install MODULE@v1.0.0" reads the
// go.mod of the newest listed version, for its retractions. If that file is not stored and the
// upstream is down, the command would fail, so the mirror temporarily omits that version.
//
// It never omits a version below a stored go.mod, even if the zip is missing. A project may require
// that version, and an error is better than a downgrade. See also latest.go.
//
// "Offered" versions are those in the upstream's answer. "Stored" versions have a stored go.mod.
// "Usable" versions are those whose go.mod a client can download and verify right now. Deliverable
// gets the answer, calls usableVersions to detect an outage, and then calls reduce to shorten the
// answer. The individual tests for an outage are in probe.go.

// Deliverable answers a list or @latest request. While new versions are unavailable, it omits those
// above the newest stored go.mod. New versions are unavailable if:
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
	if req.OnlyHeld {
		return f.onlyHeld(ctx, req)
	}
	if req.CachedOnly || !r.Source(req.Module.Path).CanBeAsked {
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
		case r.Source(req.Module.Path).ListsWait:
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
	if req.Op == artifact.OpLatest && !req.Tagged && f.config.Resolver.Source(req.Module.Path).HasHead {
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

	offered, stored := f.offeredAndStored(ctx, req, a, inDoubt)
	if len(stored) == 0 || len(offered) == 0 {
		return nil, nil, nil
	}

	// Can clients download the offered versions that an outage would hide?
	_, missing := splitAtNewest(path, offered, stored)
	if req.Op == artifact.OpLatest && !slices.Contains(stored, offered[0]) {
		missing = offered
	}

	fetchErr := commitErr
	if fetchErr == nil && len(missing) > 0 {
		var staleSince time.Time
		if stale {
			staleSince = start
		}
		tested := modquery.Newest(path, missing)
		fetchErr = f.checkFetch(ctx, req, tested, staleSince)
		if man, _ := f.config.Resolver.Manifest(ctx, tested); !man.Mod.IsZero() { // only zips may be failing
			stored = append(stored, tested.Version)
		}
	}

	downloadable := stored
	isUntested := inDoubt && len(missing) == 0
	if fetchErr == nil && !isUntested {
		downloadable = slices.Concat(offered, stored)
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
		return offered, stored, fetchErr
	}
	return offered, nil, nil
}

// offeredAndStored returns the versions in the answer to a list or @latest request, and those whose
// go.mod is stored. If either result is empty, the answer must be sent unchanged.
func (f *Filter) offeredAndStored(ctx context.Context, req artifact.Request, a *resolve.Answer,
	inDoubt bool) (offered, stored []string) {
	offered = versionsIn(req.Op, a)
	stored, _ = f.config.Resolver.Tagged(ctx, req.Module.Path, f.config.Resolver.WithGoMod(ctx, req.Module.Path))
	if len(stored) == 0 && len(offered) > 0 {
		stored = f.prunedBelow(ctx, req.Module.Path, offered[0])
	}

	// Do not fall back on refused versions. Clients cannot download their zips, and other sites do
	// not have them.
	if inDoubt && len(stored) > 0 && len(offered) > 0 {
		return f.onlyAllowed(ctx, req, offered, stored)
	}
	return offered, stored
}

// prunedBelow returns the stored versions below the lowest offered one, for a module whose stored
// versions have all lost their tags. A pinned "go install" needs one of them as @latest. A higher one
// may be mistyped, and must not return.
func (f *Filter) prunedBelow(ctx context.Context, path, lowest string) []string {
	stored := f.config.Resolver.Catalog.WithGoMod(ctx, path)
	return filterVersions(stored, func(v string) bool { return semver.Compare(v, lowest) < 0 })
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

// reduce changes a list or @latest answer so that it ends with a usable version. For example, if the
// list offers v1.0.0, v1.1.0 and v1.2.0, and only v1.1.0 is usable, reduce removes v1.2.0.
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

	kept, _ := splitAtNewest(path, offered, usable)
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

// splitAtNewest splits the offered versions after the newest usable one, in the order of @latest.
// usable must not be empty.
func splitAtNewest(path string, offered, usable []string) (upTo, above []string) {
	// The go command reads the last offered version, so a usable one that is not offered does not help.
	isOffered := setOf(offered)
	if both := filterVersions(usable, func(v string) bool { return isOffered[v] }); len(both) > 0 {
		usable = both
	}

	newest := modquery.Newest(path, usable).Version
	for _, v := range offered {
		if modquery.CompareLatest(v, newest) <= 0 {
			upTo = append(upTo, v)
		} else {
			above = append(above, v)
		}
	}
	return upTo, above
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
