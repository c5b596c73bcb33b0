package replicate

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// Reader reads the catalog of a running node.
type Reader struct {
	*catalog.Reader
	db *catalog.DB
	// applied notifies waiters whenever log entries or a snapshot have been applied to the catalog.
	applied *broadcast
}

// Applied returns the index of the last log entry that was applied to the catalog.
func (r Reader) Applied(ctx context.Context) (index uint64, err error) {
	err = r.db.Read(ctx, func(s catalog.Tx) error { index, _ = s.Applied(); return nil })
	return index, err
}

// Wake returns a channel that is closed when the next entries are applied. Call it before
// reading, so that no change is missed.
func (r Reader) Wake() <-chan struct{} { return r.applied.wait() }

// Progress reports how far the log is committed, and waits until this node has applied it.
type Progress struct {
	catalog Reader
	core    *raftCore
}

// AwaitApplied waits until this node's catalog has the effects of all entries up to index.
//
// The index may belong to a barrier entry, which is never applied to the catalog. This happens if
// it comes from a node that has just taken a snapshot, which advances that node's applied index to
// the last entry of any type. This node's applied index would get there only with the next command,
// which may never come. So AwaitApplied also returns if only barriers remain.
func (p *Progress) AwaitApplied(ctx context.Context, index uint64) error {
	waiting := fmt.Sprintf("entry %d is committed, but not applied on this node yet", index)
	begin := time.Now()

	return p.awaitCatalog(ctx, waiting, func(s catalog.Tx) (bool, error) {
		have, _ := s.Applied()
		if have >= index {
			return true, nil
		}

		// The checks below read the log. Skip them at first, because most waits end within one
		// heartbeat timeout.
		if time.Since(begin) < p.core.timing.heartbeat() {
			return false, nil
		}
		if p.core.raft.CommitIndex() >= index {
			return p.onlyBarriers(have, index), nil
		}

		if time.Since(begin) > p.core.electionTime() && p.core.electionWait(time.Now()) <= 0 {
			return false, fmt.Errorf("%s, and no leader reaches it: %w", waiting, artifact.ErrNoQuorum)
		}
		return false, nil
	})
}

// Covered returns an index up to which this node's catalog reflects all entries. That is the
// applied index, or the commit index if only barriers lie between the two. Use it when comparing
// with another node's applied index; [Progress.AwaitApplied] explains why.
func (p *Progress) Covered(ctx context.Context) (uint64, error) {
	have, err := p.catalog.Applied(ctx)
	if commit := p.core.raft.CommitIndex(); err == nil && commit > have && p.onlyBarriers(have, commit) {
		return commit, nil
	}
	return have, err
}

// onlyBarriers reports whether all entries in the range (applied, commit] are barriers or no-ops,
// which are never applied to the catalog. It returns false if a snapshot has just removed one of
// them from the log.
func (p *Progress) onlyBarriers(applied, commit uint64) bool {
	last, err := p.lastForCatalog(applied, commit)
	return err == nil && last == applied
}

// awaitCatalog waits until the catalog satisfies the predicate ok. If the wait fails, the waiting
// argument is used as the error message.
func (p *Progress) awaitCatalog(ctx context.Context, waiting string, ok func(s catalog.Tx) (bool, error)) error {
	for {
		next := p.catalog.Wake()
		writing := p.core.guard.Writing()

		done := false
		err := p.catalog.db.View(func(s catalog.Tx) (err error) { done, err = ok(s); return err })
		if err != nil || done {
			return err
		}

		select {
		case <-next:
		case <-time.After(p.core.timing.heartbeat()): // also poll, because a barrier does not trigger Wake
		case <-p.core.closing:
			return errClosed
		case <-p.core.refusal.done:
			return p.core.refusal.err()
		case <-writing.Done():
			if err := p.core.guard.Failed(); err != nil {
				return err
			}
			return fmt.Errorf("%s: %w", waiting, context.Cause(writing))
		case <-ctx.Done():
			return fmt.Errorf("%s: %w: %w", waiting, ctx.Err(), artifact.ErrUnavailable)
		}
	}
}

// CommittedIndex returns the index of the last committed entry, ignoring barriers and no-ops. It
// first confirms with a quorum that this node is still the leader. On a follower the error matches
// [artifact.ErrUnavailable].
func (p *Progress) CommittedIndex(ctx context.Context) (uint64, error) {
	if err := p.core.checkWritable(); err != nil {
		return 0, err
	}

	// Use a timeout, because in raft 1.7.3 VerifyLeader may never return if a voter is removed at
	// the same moment.
	ctx, cancel := context.WithTimeout(ctx, 3*p.core.timing.heartbeat())
	defer cancel()
	// A newly elected leader does not know the commit index until it has committed an entry of its
	// own, which SettledIndex does.
	if !p.core.activeLeader.Load() {
		return p.SettledIndex(ctx)
	}

	commit := p.core.raft.CommitIndex()
	if err := p.core.wait(ctx, p.core.raft.VerifyLeader); err != nil {
		return 0, fmt.Errorf("verify the leadership: %w: %w", err, artifact.ErrUnavailable)
	}

	applied, err := p.catalog.Applied(ctx)
	if err != nil {
		return 0, err
	}
	return p.lastForCatalog(applied, commit)
}

// SettledIndex returns an index that covers every entry that was in any node's log before the
// call and will ever be committed. CommittedIndex, in contrast, ignores entries in flight. On a
// follower the error matches [artifact.ErrUnavailable].
//
// It commits a barrier in the current term, and with it all earlier entries of this log (Raft
// paper, section 5.4.2). An entry that exists only on an unreachable node will be overwritten
// there, because every later leader has the barrier (section 5.4, leader completeness).
func (p *Progress) SettledIndex(ctx context.Context) (uint64, error) {
	if err := p.core.checkWritable(); err != nil {
		return 0, err
	}
	if err := p.core.barrier(ctx); err != nil {
		return 0, fmt.Errorf("settle the log: %w: %w", err, artifact.ErrUnavailable)
	}
	return p.catalog.Applied(ctx)
}

// lastForCatalog returns the index of the last entry in the range (applied, commit] that affects
// the catalog, which barriers and no-ops do not. If there is none, it returns the applied index.
func (p *Progress) lastForCatalog(applied, commit uint64) (uint64, error) {
	for i := commit; i > applied; i-- {
		var entry raft.Log
		if err := p.core.store.GetLog(i, &entry); err != nil {
			return 0, fmt.Errorf("read entry %d of the log: %v: %w", i, err, artifact.ErrUnavailable)
		}
		if entry.Type == raft.LogCommand || entry.Type == raft.LogConfiguration {
			return i, nil
		}
	}
	return applied, nil
}
