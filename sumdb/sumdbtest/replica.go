package sumdbtest

import (
	"context"
	"fmt"
	"iter"
	"sync"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// Replica is one node's lagging copy of a Catalog. It catches up only when Apply or Sync is called,
// or when it commits a change itself. It implements sumdb.Catalog and sumdb.Changes.
type Replica struct {
	shared *Catalog

	mu          sync.Mutex
	local       *Catalog
	applied     int           // guarded by mu; number of entries applied from shared.entries
	wake        chan struct{} // closed and replaced whenever entries are applied; guarded by mu
	partitioned bool          // guarded by mu; simulates a network partition
}

// NewReplica returns a replica of c that has not applied any entries yet.
func (c *Catalog) NewReplica() *Replica {
	local := NewCatalog()
	local.verifiers = c.verifiers
	for name := range c.verifiers {
		local.heads[name] = make(map[int64]committedHead)
		local.records[name] = make(map[module.Version]artifact.Record)
	}
	return &Replica{shared: c, local: local, wake: make(chan struct{})}
}

// Cut starts or ends a simulated network partition between this replica and the shared catalog.
func (r *Replica) Cut(cut bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.partitioned = cut
}

// allEntries is an argument for Apply that exceeds the length of any test's log.
const allEntries = 1 << 30

// Apply applies up to n more entries, and returns the number that remain.
func (r *Replica) Apply(n int) int {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.partitioned {
		n = 0
	}

	r.shared.mu.Lock()
	entries := r.shared.entries[r.applied:]
	r.shared.mu.Unlock()

	n = min(n, len(entries))
	r.local.mu.Lock()
	for _, f := range entries[:n] {
		f(r.local)
	}
	r.local.mu.Unlock()

	if n > 0 {
		r.applied += n
		close(r.wake)
		r.wake = make(chan struct{})
	}
	return len(entries) - n
}

// Sync applies all entries.
func (r *Replica) Sync(ctx context.Context) error {
	if err := r.checkReachable(); err != nil {
		return err
	}
	r.Apply(allEntries)
	return ctx.Err()
}

func (r *Replica) checkReachable() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.partitioned {
		return fmt.Errorf("there is no leader: %w: %w", artifact.ErrNoQuorum, artifact.ErrUnavailable)
	}
	return nil
}

// Publish calls [Catalog.Publish] on the shared catalog, and then catches up.
func (r *Replica) Publish(m module.Version, rec artifact.Record) error {
	if err := r.checkReachable(); err != nil {
		return err
	}
	err := r.shared.Publish(m, rec)
	r.Apply(allEntries)
	return err
}

// Record calls [Catalog.Record] on the local copy.
func (r *Replica) Record(ctx context.Context, db string, m module.Version) (artifact.Record, error) {
	return r.local.Record(ctx, db, m)
}

// TreeHead calls [Catalog.TreeHead] on the local copy.
func (r *Replica) TreeHead(ctx context.Context, db string, below int64) ([]byte, error) {
	return r.local.TreeHead(ctx, db, below)
}

// CommitTreeHead calls [Catalog.CommitTreeHead] on the shared catalog. The replica catches up only
// on success, so it still lags after losing a race.
func (r *Replica) CommitTreeHead(ctx context.Context, db string, note []byte, base int64, proof tlog.TreeProof) error {
	if err := r.checkReachable(); err != nil {
		return err
	}
	err := r.shared.CommitTreeHead(ctx, db, note, base, proof)
	if err == nil {
		r.Apply(allEntries)
	}
	return err
}

// CommitFork calls [Catalog.CommitFork] on the shared catalog, and then catches up.
func (r *Replica) CommitFork(ctx context.Context, f artifact.Fork) error {
	if err := r.checkReachable(); err != nil {
		return err
	}
	err := r.shared.CommitFork(ctx, f)
	r.Apply(allEntries)
	return err
}

// Fork calls [Catalog.Fork] on the local copy.
func (r *Replica) Fork(ctx context.Context, db string) (artifact.Fork, error) {
	return r.local.Fork(ctx, db)
}

// Records yields the published records of this copy with Seq >= from.
func (r *Replica) Records(ctx context.Context, db string, from int64) iter.Seq2[artifact.Change, error] {
	return func(yield func(artifact.Change, error) bool) {
		r.local.mu.Lock()
		changes := r.local.changes
		r.local.mu.Unlock()

		for seq := max(from, 0); seq < int64(len(changes)); seq++ {
			m := changes[seq]
			rec, err := r.local.Record(ctx, db, m)
			if err != nil {
				yield(artifact.Change{}, err)
				return
			}
			if !yield(artifact.Change{Seq: seq, Manifest: artifact.Manifest{Module: m, Record: rec}}, nil) {
				return
			}
		}
	}
}

// Next returns the number of published records in this copy.
func (r *Replica) Next(context.Context) (int64, error) {
	r.local.mu.Lock()
	defer r.local.mu.Unlock()
	return int64(len(r.local.changes)), nil
}

// Wake returns a channel that is closed when the next entry is applied.
func (r *Replica) Wake() <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.wake
}
