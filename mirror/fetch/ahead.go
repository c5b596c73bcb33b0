package fetch

import (
	"context"
	"fmt"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/store/gate"
)

// PrefetchRequest is a fetch that no client has asked for yet; see package prefetch.
type PrefetchRequest struct {
	Module module.Version
	Kind   artifact.Kind
	Slots  fairshare.Taker // limits concurrency, separately from the fetches for clients
	Stop   context.Context // cancelling Stop aborts the fetch, unless Wanted reports true
	Wanted func() bool     // reports whether a client has requested the artifact in the meantime
	Begins func()          // called, if set, when the artifact turns out to need a fetch
}

var errRateLimited = fmt.Errorf("the upstream limits the rate of requests: %w", artifact.ErrUnavailable)

// FetchAhead fetches an artifact unless it is already published. The outcome is OutcomeFetched if
// this call did the fetching. The contents are returned only for a go.mod that is small enough to
// parse.
func (f *Fetcher) FetchAhead(a PrefetchRequest) (goMod []byte, _ artifact.Outcome, _ error) {
	mv, k := a.Module, a.Kind
	flights := f.config.Flights
	ctx, cancel := context.WithTimeout(flights.Context(), flights.Budget(k))
	defer cancel()

	man, err := f.catalog.Manifest(ctx, mv)
	if err != nil || k != artifact.Mod && !man.Ref(k).IsZero() {
		return nil, artifact.OutcomeHit, err
	}
	if stored, err := f.openStored(ctx, man, k); err == nil {
		// The error can be ignored, because a later client request will detect any damage.
		_ = stored.Load(gomod.MaxRead)
		stored.Close()
		return stored.Bytes, artifact.OutcomeHit, nil
	}

	// Without commits, guesses would take the room in the backlog that served files need.
	if err := f.config.Starved(); err != nil {
		return nil, artifact.OutcomeHit, err
	}

	end, ok := f.config.Brake.Begin()
	defer end()
	if !ok {
		return nil, artifact.OutcomeHit, errRateLimited
	}

	if a.Begins != nil {
		a.Begins()
	}

	job := flights.Job(flight.Key(k, mv), flights.Budget(k), a.Slots).For(k, mv)
	fetch := func(ctx context.Context, mv module.Version, k artifact.Kind) (fetchResult, error) {
		return f.ingest(ctx, mv, k, gate.Options{})
	}
	switch {
	case f.commitsLater(ctx, mv, k):
		job, fetch = f.backlogJob(mv, k, a.Slots), f.fetchToBacklog
	case f.config.Peers != nil:
		job, fetch = f.askJob(mv, k, a.Slots), f.askOwnerOrUpstream
	}

	got, outcome, err := flight.Do(trace.Background(ctx, "prefetch"), job, func(ctx context.Context) (fetchResult, error) {
		return a.untilStopped(ctx, fetch)
	})
	return got.bytes, outcome, err
}

type fetchFunc func(ctx context.Context, mv module.Version, k artifact.Kind) (fetchResult, error)

// untilStopped performs a prefetch. It returns [flight.ErrClosing] if a.Stop aborts the fetch.
func (a PrefetchRequest) untilStopped(ctx context.Context, fetch fetchFunc) (fetchResult, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	unregister := context.AfterFunc(a.Stop, func() {
		if !a.Wanted() {
			cancel(flight.ErrClosing)
		}
	})
	defer unregister()

	got, err := fetch(ctx, a.Module, a.Kind)
	if err != nil && context.Cause(ctx) == flight.ErrClosing {
		return got, flight.ErrClosing
	}
	return got, err
}

// OpenLocalZip opens a published zip if it is on this node's disk.
func (f *Fetcher) OpenLocalZip(ctx context.Context, mv module.Version) (Artifact, error) {
	man, err := f.catalog.Manifest(ctx, mv)
	if err != nil {
		return Artifact{}, err
	}
	return f.openStored(ctx, man, artifact.Zip)
}
