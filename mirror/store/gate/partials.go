package gate

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
)

const (
	// keepPartialFor is how long the beginning of a blob waits for the next pull. It outlasts the
	// search for another source, and the retries during a short outage.
	keepPartialFor = 2 * time.Minute
	// reviewEvery is how often a kept beginning is checked for being of no more use.
	reviewEvery = 30 * time.Second
	maxPartials = 256
)

// partials holds the beginnings of blobs whose transfer has ended early, so that a pull can continue
// them from any source. They are drafts, which a restart removes.
type partials struct {
	store *store.Store

	mu        sync.Mutex // guards both maps
	kept      map[artifact.Ref]*partial
	downloads map[module.Version]*runningDownload
}

type partial struct {
	draft    *store.Draft
	expiry   *time.Timer
	wantedAt time.Time // when a pull last asked for it, or zero
}

// runningDownload is the download of an unpublished zip from the upstream.
type runningDownload struct {
	cancel context.CancelCauseFunc
	done   chan struct{}
}

func newPartials(s *store.Store) *partials {
	return &partials{store: s, kept: map[artifact.Ref]*partial{}, downloads: map[module.Version]*runningDownload{}}
}

// Kept returns how many bytes of a blob the next [Delivery] may omit.
func (g *Gate) Kept(ref artifact.Ref) int64 {
	g.partials.mu.Lock()
	defer g.partials.mu.Unlock()

	if p := g.partials.kept[ref]; p != nil {
		p.wantedAt = time.Now()
		return p.draft.Size()
	}
	return 0
}

// CheckSpaceFor is like [Gate.CheckSpace], for a blob. A kept beginning has reserved its space already.
func (g *Gate) CheckSpaceFor(ref artifact.Ref) error {
	if g.Kept(ref) > 0 {
		return g.CheckSpace(0)
	}
	return g.CheckSpace(ref.Size)
}

// keep takes over a draft. It discards the draft unless it is the longest beginning of the blob.
func (s *partials) keep(ref artifact.Ref, d *store.Draft) {
	if d.Err() == nil && d.Size() >= stall.MinRate && d.Size() < ref.Size {
		d = s.add(ref, d)
	}
	if d != nil {
		d.Discard()
	}
}

// add returns the draft that it has rejected or replaced, or nil.
func (s *partials) add(ref artifact.Ref, d *store.Draft) (spare *store.Draft) {
	s.mu.Lock()
	defer s.mu.Unlock()

	switch old := s.kept[ref]; {
	case old == nil && len(s.kept) >= maxPartials, old != nil && old.draft.Size() >= d.Size():
		return d
	case old != nil:
		old.expiry.Stop()
		spare = old.draft
	}

	s.kept[ref] = &partial{draft: d, expiry: time.AfterFunc(reviewEvery, func() { s.review(ref) })}
	return spare
}

// review discards the beginning of a blob if the blob is stored by now, or if no pull wants it.
func (s *partials) review(ref artifact.Ref) {
	if !s.extend(ref) || s.store.Has(ref) {
		s.discard(ref)
	}
}

// extend schedules the next review, and reports whether a pull still wants the blob.
func (s *partials) extend(ref artifact.Ref) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	p := s.kept[ref]
	if p == nil || time.Since(p.wantedAt) >= keepPartialFor {
		return false
	}
	p.expiry.Reset(reviewEvery)
	return true
}

// take hands over the beginning of a blob, or returns nil.
func (s *partials) take(ref artifact.Ref) *store.Draft {
	s.mu.Lock()
	defer s.mu.Unlock()

	p := s.kept[ref]
	if p == nil {
		return nil
	}
	p.expiry.Stop()
	delete(s.kept, ref)
	return p.draft
}

func (s *partials) discard(ref artifact.Ref) {
	if d := s.take(ref); d != nil {
		d.Discard()
	}
}

// TakenOverError means that another node has published a zip while this node was downloading it, and
// that a pull gets the rest.
type TakenOverError struct{ ref artifact.Ref }

func (e *TakenOverError) Error() string { return fmt.Sprintf("another node has published %v", e.ref) }

// TakeOver stops a download of the manifest's zip that began before another node published it, and
// keeps its bytes. A pull calls it first, so that the zip does not cross a slow link twice.
func (g *Gate) TakeOver(ctx context.Context, man artifact.Manifest) {
	g.partials.mu.Lock()
	running := g.partials.downloads[man.Module]
	g.partials.mu.Unlock()

	if running != nil {
		running.cancel(&TakenOverError{ref: man.Zip})
		task.Await(ctx, running.done)
	}
}

// beginDownload returns a context that [Gate.TakeOver] can cancel, until end is called.
func (s *partials) beginDownload(ctx context.Context, mv module.Version) (_ context.Context, end func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	running := &runningDownload{cancel: cancel, done: make(chan struct{})}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.downloads[mv] = running

	return ctx, func() {
		cancel(nil)
		close(running.done)

		s.mu.Lock()
		defer s.mu.Unlock()
		if s.downloads[mv] == running {
			delete(s.downloads, mv)
		}
	}
}
