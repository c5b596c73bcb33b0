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

// failedFetch is a client's request for an artifact that failed because of an outage. The Filter
// remembers the most recent failure for each module. When a client asks for the module's list or
// @latest, fetchesFail repeats the request to find out whether the outage continues.
type failedFetch struct {
	req artifact.Request
	at  time.Time
	// onlyOnce is true if only one attempt has failed so far, so the next one may well succeed.
	onlyOnce bool
}

// failedFetchTTL is how long a failed fetch is remembered if no client asks for the module's list.
const failedFetchTTL = time.Hour

// noRequestID is the request id of a fetch that the Filter makes to test for an outage.
const noRequestID = ""

// NoteFetch must be called with the result of each request for an artifact. If err indicates an
// outage, it records the failure and returns true. An outage is a 503 or 504 whose cause is neither
// this particular client nor a missing checksum record.
func (f *Filter) NoteFetch(req artifact.Request, err error) bool {
	if req.CachedOnly || !isOutage(err) {
		return false
	}

	onlyOnce := f.config.Retry.Window > 0 && retry.IsIsolated(err)
	f.recordFailure(failedFetch{req: req, at: time.Now(), onlyOnce: onlyOnce})
	return true
}

func isOutage(err error) bool {
	if !artifact.IsFailure(err) || artifact.IsUnknown(err) {
		return false
	}
	return !errors.Is(err, artifact.ErrMalformed) && !errors.Is(err, context.Canceled) &&
		!errors.Is(err, artifact.ErrUnrecorded)
}

func (f *Filter) recordFailure(failed failedFetch) {
	mv := failed.req.Module
	const overhead = 128 // approximate size of a failedFetch, in bytes
	f.failedFetches.Put(mv.Path, failed, int64(overhead+len(mv.String())), failedFetchTTL)
}

// hasFailedFetch reports whether a, the answer to a list or @latest request, contains a version
// that failed to download and is still not stored. It reads only one manifest, so callers use it as
// a cheap check before [Filter.fetchesFail], which may repeat the download.
func (f *Filter) hasFailedFetch(ctx context.Context, path string, a *resolve.Answer) bool {
	last, ok := f.failedFetches.Get(path)
	mv := last.req.Module
	if !ok || !bytes.Contains(a.Body, []byte(mv.Version)) {
		return false
	}

	man, err := f.config.Resolver.Manifest(ctx, mv)
	return err != nil || !man.IsHeld() || len(f.config.Fetcher.Cached(ctx, path, []string{mv.Version})) == 0
}

// fetchesFail reports whether a fetch of an offered version has failed, and still fails. To find
// out, it may repeat the fetch, and then updates or deletes the recorded failure.
func (f *Filter) fetchesFail(ctx context.Context, path string, offered []string, isHeld func(string) bool) bool {
	last, ok := f.failedFetches.Get(path)
	if v := last.req.Module.Version; !ok || isHeld(v) || !slices.Contains(offered, v) {
		return false
	}
	if time.Since(last.at) < resolve.RetryWait && !last.onlyOnce {
		return true
	}

	probeCtx, cancel := context.WithTimeout(ctx, f.staleWait)
	defer cancel()
	_, err := retry.Briefly(probeCtx, f.config.Retry, func(ctx context.Context) (any, error) {
		if _, err := f.CheckRequest(ctx, last.req, guard.Alias{}, noRequestID); err != nil {
			return nil, err
		}
		return nil, f.config.Fetcher.Ensure(ctx, last.req, noRequestID)
	})

	// After only one failure, a timeout here is not an outage: a large zip may still be
	// downloading.
	if last.onlyOnce && probeCtx.Err() != nil && ctx.Err() == nil {
		return false
	}
	// It is also not a second failure if a Retry-After header kept the request from being sent.
	if paused, sent := f.config.Retry.IsPaused(err); last.onlyOnce && paused && !sent {
		return false
	}
	if f.NoteFetch(last.req, err) || ctx.Err() != nil {
		// An attempt that the client has cancelled does not count as a second failure.
		onlyOnce := ctx.Err() != nil && last.onlyOnce
		f.recordFailure(failedFetch{req: last.req, at: time.Now(), onlyOnce: onlyOnce})
		return true
	}

	f.failedFetches.Delete(path)
	return false
}

// listFails reports whether the upstream is down. It is called after the list or @latest request
// req got a stale answer. missing holds the versions in that answer that are not stored.
//
// A single failure with a Retry-After header does not prove an outage. In that case listFails
// returns false, but records a failed fetch of the newest missing version. When the caller then
// calls fetchesFail, that function tests the upstream by fetching the version.
func (f *Filter) listFails(ctx context.Context, req artifact.Request, missing []string, start time.Time) bool {
	down := f.config.Resolver.IsDown(ctx, req, start)
	if !down || !f.config.Resolver.IsPaused(req) {
		return down
	}

	if _, known := f.failedFetches.Get(req.Module.Path); !known {
		probe := goModRequest(resolve.Newest(req.Module.Path, missing), resolve.AllowNetwork)
		f.recordFailure(failedFetch{req: probe, at: time.Now(), onlyOnce: true})
	}
	return false
}

// canSignNewest calls [Filter.canSign] for the newest version that is offered or stored. It reports
// true if there is no stored version to fall back on.
func (f *Filter) canSignNewest(ctx context.Context, req artifact.Request, a *resolve.Answer) bool {
	path := req.Module.Path
	in := inputs{key: fmt.Sprintln(path, req.Op), state: f.stateOf(path), answer: a.Body}
	newest, ok := f.newestKnown.get(in)
	if !ok {
		held, err := f.config.Resolver.Held(ctx, path, nil)
		if err != nil {
			return true
		}

		offered := versionsIn(req.Op, a)
		cached := f.config.Fetcher.Cached(ctx, path, held)
		if len(offered) > 0 && len(cached) > 0 {
			newest = strings.Clone(resolve.Newest(path, slices.Concat(offered, cached)).Version)
		}
		if ctx.Err() == nil {
			f.newestKnown.put(in, newest, len(newest), len(offered)+len(held))
		}
	}
	return newest == "" || f.canSign(ctx, module.Version{Path: path, Version: newest})
}

// canSign reports whether the cluster's checksum database can currently sign new records. It tests
// this with the newest version, which the go command is about to look up anyway to read its
// retractions.
func (f *Filter) canSign(ctx context.Context, newest module.Version) bool {
	record := func(ctx context.Context) (artifact.Record, error) {
		return f.config.Fetcher.Record(ctx, newest, resolve.AllowNetwork, noRequestID)
	}
	return f.config.OwnSumDB.Signs(ctx, newest, f.staleWait, func(ctx context.Context) (artifact.Record, error) {
		return retry.Briefly(ctx, f.config.Retry, record)
	})
}
