package offer

import (
	"context"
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

// noRequestID is the request id of a fetch that the Filter makes to test for an outage.
const noRequestID = ""

// canFetch reports whether clients can download a listed version that is not held. For the other
// arguments, see [resolve.Resolver.IsAvailable].
func (f *Filter) canFetch(ctx context.Context, req artifact.Request, missing module.Version, staleSince time.Time) bool {
	return f.config.Resolver.IsAvailable(ctx, req, staleSince, func(ctx context.Context, k artifact.Kind) error {
		test := artifact.Request{Op: artifact.OpArtifact, Module: missing, Kind: k}
		if _, err := f.CheckRequest(ctx, test, guard.Alias{}, noRequestID); err != nil {
			return err
		}
		return f.config.Fetcher.Ensure(ctx, test, noRequestID)
	})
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
