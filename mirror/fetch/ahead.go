package fetch

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/flight"
)

// Ahead is a fetch that no client has asked for yet; see package prefetch.
type Ahead struct {
	Module module.Version
	Kind   artifact.Kind
	Slots  fairshare.Taker // limits concurrency, separately from the fetches for clients
	Stop   context.Context // cancelling Stop aborts the fetch, unless Wanted reports true
	Wanted func() bool
}

// FetchAhead fetches an artifact unless it is already published. The outcome is OutcomeFetched if
// this call did the fetching. The contents are returned only for a go.mod that is small enough to
// parse.
func (f *Fetcher) FetchAhead(a Ahead) (goMod []byte, _ artifact.Outcome, _ error) {
	mv, k, flights := a.Module, a.Kind, f.config.Flights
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

	job := flights.Job(flight.Key(k, mv), flights.Budget(k), a.Slots)
	if f.config.Peers != nil {
		job = f.askJob(mv, k, a.Slots)
	}

	got, outcome, err := flight.Do(ctx, job, func(ctx context.Context) (got fetched, err error) {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(a.Stop, func() {
			if !a.Wanted() {
				cancel(flight.ErrClosing)
			}
		})()

		if f.config.Peers != nil {
			got, err = f.askOwnerOrUpstream(ctx, mv, k, "look-ahead")
		} else {
			got, err = f.ingest(ctx, mv, k, "look-ahead", nil)
		}
		if err != nil && context.Cause(ctx) == flight.ErrClosing {
			err = flight.ErrClosing
		}
		return got, err
	})
	return got.bytes, outcome, err
}
