package offer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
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
// gets the answer, calls usable to detect an outage, and then calls reduce to shorten the answer.

// failedFetch is a client's request for an artifact that failed because of an outage.
type failedFetch struct {
	req artifact.Request
	at  time.Time
	// single is true if only one attempt has failed so far, so the next one may well succeed.
	single bool
}

// failedFetchTTL is how long a failed fetch is remembered if no client asks for the module's list.
const failedFetchTTL = time.Hour

// NoteFetch must be called with the result of each request for an artifact. It reports whether err
// indicates an outage. That is a 503 or 504 whose cause is neither this particular client nor a
// missing checksum record.
func (f *Filter) NoteFetch(req artifact.Request, err error) bool {
	if req.CachedOnly || !isOutage(err) {
		return false
	}

	f.remember(failedFetch{req, time.Now(), f.config.Retry.Window > 0 && retry.IsSingle(err)})
	return true
}

func isOutage(err error) bool {
	if !artifact.IsFailure(err) || artifact.IsUnknown(err) {
		return false
	}
	return !errors.Is(err, artifact.ErrMalformed) && !errors.Is(err, context.Canceled) &&
		!errors.Is(err, artifact.ErrUnrecorded)
}

// Deliverable returns the list or @latest that req asks for, so that "go get MODULE@latest" works
// in an outage. reduced reports whether versions were left out.
//
// The go command takes the newest version of the list, and fails if it cannot download and verify
// that one. So while new versions are unavailable, the answer leaves out the versions that it
// would prefer to a stored one. New versions are unavailable if:
//
//   - the source does not answer for the list or @latest,
//   - the last fetch of a listed version met an outage, and still does when it is repeated,
//   - this node cannot commit, unless the version may be sent without a commit, or
//   - the own checksum database does not sign. Then signed versions count instead of stored ones.
//
// If no version can be delivered, the answer is left unchanged, and the client sees the error on
// its next request. The caches and the catalog always keep the complete answer.
func (f *Filter) Deliverable(ctx context.Context,
	req artifact.Request) (a *resolve.Answer, outcome artifact.Outcome, reduced bool, err error) {
	resolver, start := f.config.Resolver, time.Now()
	if req.Op == artifact.OpList {
		a, outcome, err = resolver.List(ctx, req.Module.Path, req.CachedOnly)
	} else {
		a, outcome, err = resolver.Latest(ctx, req.Module.Path, req.CachedOnly)
	}
	if err != nil || req.CachedOnly || resolver.IsOffline() {
		return a, outcome, false, err
	}

	stale := outcome == artifact.OutcomeStale
	acceptsCommit := req.Op == artifact.OpLatest && !req.Tagged
	if acceptsCommit && !stale && f.config.Private.IsFromGit(req.Module.Path) {
		a = f.newestCommit(ctx, req.Module.Path, a)
	}

	if offered, usable := f.usable(ctx, req, a, stale, start); len(usable) > 0 {
		if less := f.reduce(ctx, req, a, offered, usable); !bytes.Equal(less.Body, a.Body) {
			return less, artifact.OutcomeStale, true, nil
		}
	}
	return a, outcome, false, nil
}

// newestCommit returns the info of HEAD, which is what @latest means when the go command uses git
// directly. The go command requests @latest only if no listed version is suitable, for example to
// upgrade a pseudo-version.
//
// During an outage, or if HEAD does not contain the module, it returns the tagged argument. That is
// the highest tag, which the catalog stores because it can be found without the git history.
func (f *Filter) newestCommit(ctx context.Context, path string, tagged *resolve.Answer) *resolve.Answer {
	// If the fallback is itself a recent commit, wait only briefly for a newer one.
	if slices.ContainsFunc(versionsIn(artifact.OpLatest, tagged), module.IsPseudoVersion) {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, f.staleWait)
		defer cancel()
	}

	head, _, err := f.config.Resolver.Query(ctx, module.Version{Path: path, Version: "HEAD"}, false)
	if err != nil {
		return tagged
	}
	return head
}

// usable returns the versions in the answer, and those that clients can download and verify during
// an outage. The second result is empty if the answer can be sent unchanged. For a stale answer,
// start is the time at which its refresh began.
func (f *Filter) usable(ctx context.Context, req artifact.Request, a *resolve.Answer, stale bool,
	start time.Time) (offered, usable []string) {
	path, c := req.Module.Path, &f.config

	// If the cluster runs its own checksum database, clients can verify only committed versions.
	own := c.OwnSumDB != nil && c.OwnSumDB.GOSUMDB(ctx) != ""
	cannotCommit := (own || !c.Fetcher.ServesUncommitted(path)) && c.Starved() != nil
	onlySigned := own && cannotCommit
	if !stale && !cannotCommit && !f.hasFailedFetch(ctx, path, a) {
		if !own || f.signsNewest(ctx, req, a) {
			return nil, nil
		}
		onlySigned = true
	}

	offered = versionsIn(req.Op, a)
	held, err := c.Resolver.Held(ctx, path, nil)
	held = c.Fetcher.Cached(ctx, path, held)
	if err != nil || len(held) == 0 || len(offered) == 0 {
		// Send the answer unchanged. A catalog error is no reason to fail the request.
		return nil, nil
	}

	// Do not fall back on refused versions. Clients cannot download their zips, and other sites do
	// not have them.
	if stale {
		offered, held = f.onlyAllowed(ctx, req, offered, held)
	}
	if len(held) == 0 || len(offered) == 0 {
		return nil, nil
	}

	slices.Sort(held)
	isHeld := func(v string) bool { _, ok := slices.BinarySearch(held, v); return ok }
	isSigned := func(v string) bool { return c.OwnSumDB.IsSigned(ctx, module.Version{Path: path, Version: v}) }

	missing := only(offered, func(v string) bool { return !isHeld(v) })
	onlyHeld := cannotCommit
	if !onlyHeld && len(missing) > 0 {
		onlyHeld = stale && f.listFails(ctx, req, missing, start) || f.fetchesFail(ctx, path, offered, isHeld)
	}

	versions := held
	if !onlyHeld {
		versions = slices.Concat(offered, held)
	}

	switch {
	case onlySigned || own && !f.signs(ctx, resolve.Newest(path, versions)):
		return offered, only(versions, isSigned)
	case onlyHeld:
		return offered, held
	}
	return offered, nil
}

// onlyAllowed removes refused versions from both slices, without using the network. After an error
// it may leave some in, which is safe because [Filter.Allowed] runs later.
func (f *Filter) onlyAllowed(ctx context.Context, req artifact.Request, offered, held []string) (_, _ []string) {
	path, listed := req.Module.Path, offered
	if req.Op == artifact.OpLatest {
		list, _, err := f.config.Resolver.List(ctx, path, true)
		if err != nil {
			return offered, held
		}
		listed = versionsIn(artifact.OpList, list)
	}

	alias, _ := f.config.Guard.AliasOf(ctx, resolve.Newest(path, held))
	for _, alias := range slices.Compact([]guard.Alias{{}, alias}) {
		r, err := f.rulesOf(ctx, path, alias)
		if err != nil || r.AllowsAll() {
			continue
		}

		c := &choice{rules: r, cachedOnly: true, stored: held, asking: ctx}
		retracted := c.hiddenRetractions(ctx, listed).Contains
		allowed := func(v string) bool {
			return !guard.IsRefusal(r.verdict(ctx, v, false)) && !retracted(v) && !r.IsRetracted(v)
		}
		listed, held = only(listed, allowed), only(held, allowed)
	}

	if req.Op == artifact.OpLatest {
		return offered, held
	}
	return listed, held
}

// reduce removes from the answer the unusable versions that the go command would prefer to a usable
// one.
func (f *Filter) reduce(ctx context.Context, req artifact.Request, a *resolve.Answer, offered,
	usable []string) *resolve.Answer {
	path := req.Module.Path
	if req.Op == artifact.OpLatest {
		if slices.Contains(usable, offered[0]) {
			return a
		}
		return f.config.Resolver.InfoOf(ctx, resolve.Newest(path, usable))
	}

	// The go command reads retractions from the newest listed version. If we omit that version, we
	// must apply its retractions ourselves.
	if newest := resolve.Newest(path, offered); !slices.Contains(usable, newest.Version) {
		usable = f.config.Resolver.UnretractedBy(ctx, newest, usable)
	}

	// The go command may have to go down as far as the oldest usable version, because newer ones
	// can be refused or excluded. Remove every unusable version above that one.
	oldest := slices.MinFunc(usable, resolve.CompareLatest)
	isUsable := setOf(usable)
	kept := only(offered, func(v string) bool {
		return isUsable[v] || resolve.CompareLatest(v, oldest) < 0
	})
	// If the outage removes nothing beyond what the policy does, the answer is not reduced.
	if len(kept) == len(offered) {
		return a
	}
	return resolve.NewAnswer(artifact.FormatList(kept))
}

// listFails reports whether the source is down, after req got a stale answer. A single failure with
// a Retry-After header does not prove an outage. In that case listFails records the newest missing
// version as failed, so that fetchesFail probes the source by fetching it.
func (f *Filter) listFails(ctx context.Context, req artifact.Request, missing []string, start time.Time) bool {
	down := f.config.Resolver.IsDown(ctx, req, start)
	if !down || !f.config.Resolver.IsPaused(req) {
		return down
	}

	if _, known := f.failed.Get(req.Module.Path); !known {
		f.remember(failedFetch{goModOf(resolve.Newest(req.Module.Path, missing), false), time.Now(), true})
	}
	return false
}

func (f *Filter) remember(failed failedFetch) {
	mv := failed.req.Module
	f.failed.Put(mv.Path, failed, int64(128+len(mv.String())), failedFetchTTL)
}

// hasFailedFetch reports whether the answer contains a version that failed to download and is still
// missing. It reads only one manifest, so it serves as a cheap check before fetchesFail.
func (f *Filter) hasFailedFetch(ctx context.Context, path string, a *resolve.Answer) bool {
	last, ok := f.failed.Get(path)
	mv := last.req.Module
	if !ok || !bytes.Contains(a.Body, []byte(mv.Version)) {
		return false
	}

	man, err := f.config.Resolver.Manifest(ctx, mv)
	return err != nil || !man.IsHeld() || len(f.config.Fetcher.Cached(ctx, path, []string{mv.Version})) == 0
}

// fetchesFail reports whether a fetch of an offered version has failed, and still fails.
func (f *Filter) fetchesFail(ctx context.Context, path string, offered []string, isHeld func(string) bool) bool {
	last, ok := f.failed.Get(path)
	if v := last.req.Module.Version; !ok || isHeld(v) || !slices.Contains(offered, v) {
		return false
	}
	if time.Since(last.at) < resolve.RetryWait && !last.single {
		return true
	}

	trying, cancel := context.WithTimeout(ctx, f.staleWait)
	defer cancel()
	_, err := retry.Briefly(trying, f.config.Retry, func(ctx context.Context) (any, error) {
		if _, err := f.CheckRequest(ctx, last.req, guard.Alias{}, ""); err != nil {
			return nil, err
		}
		return nil, f.config.Fetcher.Ensure(ctx, last.req, "")
	})

	// After only one failure, a timeout here is not an outage: a large zip may still be
	// downloading.
	if last.single && trying.Err() != nil && ctx.Err() == nil {
		return false
	}
	if paused, sent := f.config.Retry.IsPaused(err); last.single && paused && !sent {
		return false
	}
	if f.NoteFetch(last.req, err) || ctx.Err() != nil {
		f.remember(failedFetch{last.req, time.Now(), ctx.Err() != nil && last.single})
		return true
	}

	f.failed.Delete(path)
	return false
}

// signsNewest calls [Filter.signs] for the newest version that is offered or stored. It reports
// true if there is no stored version to fall back on.
func (f *Filter) signsNewest(ctx context.Context, req artifact.Request, a *resolve.Answer) bool {
	path := req.Module.Path
	in := inputs{fmt.Sprintln(path, req.Op), f.stateOf(path), a.Body}
	newest, ok := f.newestKnown.get(in)
	if !ok {
		held, err := f.config.Resolver.Held(ctx, path, nil)
		if err != nil {
			return true
		}

		offered, cached := versionsIn(req.Op, a), f.config.Fetcher.Cached(ctx, path, held)
		if len(offered) > 0 && len(cached) > 0 {
			newest = strings.Clone(resolve.Newest(path, slices.Concat(offered, cached)).Version)
		}
		if ctx.Err() == nil {
			f.newestKnown.put(in, newest, len(newest), len(offered)+len(held))
		}
	}
	return newest == "" || f.signs(ctx, module.Version{Path: path, Version: newest})
}

// signs reports whether the cluster's checksum database can currently sign new records. It tests
// this with the newest version, which the go command is about to look up anyway to read its
// retractions.
func (f *Filter) signs(ctx context.Context, newest module.Version) bool {
	record := func(ctx context.Context) (artifact.Record, error) {
		return f.config.Fetcher.Record(ctx, newest, false, "")
	}
	return f.config.OwnSumDB.Signs(ctx, newest, f.staleWait, func(ctx context.Context) (artifact.Record, error) {
		return retry.Briefly(ctx, f.config.Retry, record)
	})
}

// versionsIn returns the versions in the answer to a list or @latest.
func versionsIn(op artifact.Op, a *resolve.Answer) []string {
	if op == artifact.OpList {
		return strings.Fields(string(a.Body))
	}
	if info, err := artifact.ParseInfo(a.Body); err == nil {
		return []string{info.Version}
	}
	return nil
}
