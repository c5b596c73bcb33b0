package offer

import (
	"cmp"
	"context"
	"fmt"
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

// checkFetch returns an error if clients cannot download a listed version that is not stored. For the
// other arguments, see [resolve.Resolver.IsAvailable].
func (f *Filter) checkFetch(ctx context.Context, req artifact.Request, missing module.Version,
	staleSince time.Time) error {
	var err error
	fetch := func(ctx context.Context, k artifact.Kind) error {
		if req.Tagged && f.isGitTag(missing) {
			_, _, err = f.config.Resolver.Query(ctx, missing, resolve.AllowNetwork)
			return err
		}

		test := artifact.Request{Op: artifact.OpArtifact, Module: missing, Kind: k}
		if _, err = f.CheckRequest(ctx, test, guard.Alias{}); err == nil {
			err = f.config.Fetcher.Ensure(ctx, test)
		}
		return err
	}

	if f.config.Resolver.IsAvailable(ctx, req, staleSince, fetch) {
		return nil
	}
	return cmp.Or(err, artifact.ErrUnavailable)
}

// isGitTag reports whether a download of mv could make a tag permanent.
func (f *Filter) isGitTag(mv module.Version) bool {
	return f.config.Resolver.Source(mv.Path).TagsCanChange && !module.IsPseudoVersion(mv.Version)
}

// isRefreshed reports whether the source has responded after a client got a stale answer. An answer
// that has just expired is stale, too, while its refresh runs in the background.
func (f *Filter) isRefreshed(ctx context.Context, req artifact.Request, staleSince time.Time) bool {
	noDownload := func(context.Context, artifact.Kind) error { return nil }
	return f.config.Resolver.IsAvailable(ctx, req, staleSince, noDownload)
}

// checkSignNewest calls [Filter.checkSign] for the newest version that is offered or stored. It
// returns nil if there is no stored version to fall back on.
func (f *Filter) checkSignNewest(ctx context.Context, req artifact.Request, a *resolve.Answer) error {
	path := req.Module.Path
	in := inputs{key: fmt.Sprintln(path, req.Op), state: f.stateOf(path), answer: a.Body}
	newest, ok := f.newestKnown.get(in)
	if !ok {
		held, err := f.config.Resolver.Held(ctx, path, nil)
		if err != nil {
			return nil
		}

		offered := versionsIn(req.Op, a)
		cached := f.config.Fetcher.Cached(ctx, path, held)
		if len(offered) > 0 && len(cached) > 0 {
			newest = strings.Clone(modquery.Newest(path, slices.Concat(offered, cached)).Version)
		}
		if ctx.Err() == nil {
			f.newestKnown.put(in, newest, len(newest), len(offered)+len(held))
		}
	}

	if newest == "" {
		return nil
	}
	return f.checkSign(ctx, req, module.Version{Path: path, Version: newest})
}

// checkSign returns an error if the cluster's checksum database cannot currently sign new records.
// It tests this with the newest version, which the go command is about to look up anyway to read
// its retractions. Only its request for a list may therefore store a git tag.
//
// If a short Retry-After leaves too few attempts to show an outage of the record's source, the
// result is nil. The client's own lookup then has the whole retry window.
func (f *Filter) checkSign(ctx context.Context, req artifact.Request, newest module.Version) error {
	cachedOnly := f.isGitTag(newest) && (req.Tagged || req.Op != artifact.OpList)
	inconclusive := false
	prove := func(ctx context.Context) (artifact.Record, error) {
		wasPaused := false
		record, err := retry.Briefly(ctx, f.config.Retry, func(ctx context.Context) (artifact.Record, error) {
			record, err := f.config.Fetcher.Record(ctx, newest, cachedOnly)
			if paused, _ := f.config.Retry.IsPaused(err); paused {
				wasPaused = true
			}
			return record, err
		})

		inconclusive = wasPaused && retry.IsIsolated(err)
		return record, err
	}

	err := f.config.OwnSumDB.CheckSigning(ctx, newest, f.staleWait, prove)
	if inconclusive {
		return nil
	}
	return err
}
