package fetch

import (
	"context"
	"fmt"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/store/gate"
)

// MinAcquireLimit is the minimum [Config.AcquireLimit]. Upstreams disconnect slower clients.
const MinAcquireLimit = 64 << 10

// Acquire fetches an artifact from the upstream when this mirror follows another one. It returns
// nil once the artifact is published, and contacts no peer. The rate limit is lifted as soon as a
// client or a peer waits for the artifact. It returns the same errors as [Fetcher.Get].
func (f *Fetcher) Acquire(ctx context.Context, mv module.Version, k artifact.Kind) error {
	if err := f.checkRequest(mv, k); err != nil {
		return err
	}

	// Do not rely on the caller to leave out private modules. The followed mirror, or a peer with
	// other settings, may treat them as public.
	if f.gate.ComputesSums() && f.config.Private.IsServed(mv.Path) {
		return fmt.Errorf("%s is private, and fetched when a client requests it: %w", mv, artifact.ErrPolicy)
	}

	man, err := f.catalog.Manifest(ctx, mv)
	switch {
	case err != nil || !man.Ref(k).IsZero():
		return err
	case f.config.Resolver.IsOffline():
		return fmt.Errorf("%s %s: %w", mv, k, artifact.ErrOffline)
	case f.pending.errorOf(k, mv) != nil:
		return fmt.Errorf("%s %s is verified, but not committed yet: %w", mv, k, artifact.ErrNoQuorum)
	}

	ctx, cancel := f.gate.WhileWriting(ctx)
	defer cancel()

	key := flight.Key(k, mv)
	job := f.config.Flights.Job(key, f.config.Flights.Budget(k), f.config.Flights.Slots(k)).For(k, mv)
	job.Wait = flight.UntilDone

	got, _, err := flight.Do(trace.Background(ctx, "follow"), job, func(ctx context.Context) (fetchResult, error) {
		if f.acquireLimit == nil {
			return f.ingest(ctx, mv, k, gate.Options{IsFollowing: true})
		}
		b, end := f.priorities.begin(key)
		defer end()
		return f.ingest(ctx, mv, k, gate.Options{IsFollowing: true, Pace: transfer.UntilPromoted(b, f.acquireLimit)})
	})
	if err == nil && got.man.Ref(k).IsZero() {
		err = artifact.ErrUnavailable
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", mv, k, err)
	}
	return nil
}

// ZipConcurrency returns how many zips can be acquired concurrently so that each gets a bandwidth
// of at least MinAcquireLimit. The result is at most maxZips.
func (f *Fetcher) ZipConcurrency(maxZips int) int {
	if limit := f.config.AcquireLimit; limit > 0 {
		return min(max(int(limit/MinAcquireLimit), 1), maxZips)
	}
	return maxZips
}

// priorities lifts the rate limit of a background fetch as soon as a client or a peer waits for it.
type priorities struct {
	mu      sync.Mutex     // guards both maps, which are indexed by flight key
	waiting map[string]int // number of waiting requests
	// throttled holds the rate-limited fetches that are currently running.
	throttled map[string]*artifact.Background
}

func newPriorities() *priorities {
	return &priorities{waiting: map[string]int{}, throttled: map[string]*artifact.Background{}}
}

// addWaiter records that a request is waiting for the fetch with the given key, which lifts the
// fetch's rate limit. The caller must call done when it stops waiting.
func (p *priorities) addWaiter(key string) (done func()) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.waiting[key]++
	p.throttled[key].Promote()

	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.waiting[key]--
		if p.waiting[key] == 0 {
			delete(p.waiting, key)
		}
	}
}

// begin registers a rate-limited fetch. The caller must call end when the fetch has finished.
func (p *priorities) begin(key string) (b *artifact.Background, end func()) {
	b = artifact.NewBackground()

	p.mu.Lock()
	defer p.mu.Unlock()
	p.throttled[key] = b
	if p.waiting[key] > 0 {
		b.Promote()
	}

	return b, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.throttled, key)
	}
}
