package replicate

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/trace"
	"modmirror/replicate/catalog"
)

// Reader reads the catalog of a running node.
type Reader struct {
	*catalog.Reader
	db *catalog.DB
	// applied notifies waiters whenever log entries or a snapshot have been applied to the catalog.
	applied *broadcast
}

// viewValue returns the value that f reads from the catalog.
func viewValue[T any](db *catalog.DB, f func(catalog.Tx) T) (v T, err error) {
	err = db.View(func(s catalog.Tx) error {
		v = f(s)
		return nil
	})
	return v, err
}

// appliedIndex returns the index of the last entry that was applied, for use with [viewValue].
func appliedIndex(s catalog.Tx) uint64 {
	index, _ := s.Applied()
	return index
}

// Applied returns the index of the last log entry that was applied to the catalog.
func (r Reader) Applied(ctx context.Context) (index uint64, err error) {
	err = r.db.Read(ctx, func(s catalog.Tx) error {
		index, _ = s.Applied()
		return nil
	})
	return index, err
}

// Wake returns a channel that is closed when the next entries are applied. Call it before
// reading, so that no change is missed.
func (r Reader) Wake() <-chan struct{} { return r.applied.wait() }

// Progress reports how far the log is committed, and waits until this node has applied it.
//
// Besides commands and configuration changes, the log contains barriers and no-ops, which are empty
// entries for raft's own use. raft does not pass them to the catalog, so the applied index can stay
// below the commit index on a node that is up to date. For example, if entry 7 is a command and
// entry 8 is a barrier, the commit index reaches 8 while the applied index stays at 7.
type Progress struct {
	catalog Reader
	core    *raftCore
}

// DiskSteps returns a trace that has the step [trace.Store] while this node writes its Raft log or its
// catalog. A request that waits for a commit follows it.
func (p *Progress) DiskSteps() *trace.Trace { return p.core.guard.steps }

// AwaitApplied waits until this node's catalog has the effects of all entries up to index, and no
// cache hides them. So a command sees its own change at any node.
//
// It also returns if the only remaining entries are barriers and no-ops (see [Progress]). This
// matters when index is another node's applied index, because taking a snapshot advances that index
// past such entries. This node would catch up only with the next command, which may never come.
func (p *Progress) AwaitApplied(ctx context.Context, index uint64) error {
	errText := fmt.Sprintf("entry %d is committed, but not applied on this node yet", index)
	begin := time.Now()
	defer trace.Follow(ctx, p.DiskSteps()).End()

	return p.awaitCatalog(ctx, errText, func(s catalog.Tx) (bool, error) {
		applied, _ := s.Applied()
		if first := p.core.applying.Load(); first > 0 {
			applied = min(applied, first-1)
		}
		if applied >= index {
			return true, nil
		}

		// The checks below read the log. Skip them at first, because most waits end within one
		// heartbeat timeout.
		if time.Since(begin) < p.core.timing.heartbeatTimeout() {
			return false, nil
		}
		if p.core.raft.CommitIndex() >= index {
			return p.onlyBarriers(applied, index), nil
		}

		// Give up if this call has waited without a leader for longer than an election takes.
		if time.Since(begin) > p.core.electionTime() && p.core.remainingElectionTime(time.Now()) <= 0 {
			return false, fmt.Errorf("%s, and no leader reaches it: %w", errText, artifact.ErrNoQuorum)
		}
		return false, nil
	})
}

// Covered returns an index up to which this node's catalog reflects all entries. That is the
// applied index, or the commit index if only Raft's own empty entries (barriers and no-ops) lie
// between the two. Use it when comparing with another node's applied index; [Progress.AwaitApplied]
// explains why.
func (p *Progress) Covered(ctx context.Context) (uint64, error) {
	applied, err := p.catalog.Applied(ctx)
	if err != nil {
		return applied, err
	}

	if commit := p.core.raft.CommitIndex(); commit > applied && p.onlyBarriers(applied, commit) {
		return commit, nil
	}
	return applied, nil
}

// onlyBarriers reports whether all entries in the range (applied, commit] are barriers or no-ops,
// which are never applied to the catalog. It returns false if a snapshot has just removed one of
// them from the log.
func (p *Progress) onlyBarriers(applied, commit uint64) bool {
	last, err := p.lastCatalogEntry(applied, commit)
	return err == nil && last == applied
}

// awaitCatalog waits until the catalog satisfies the predicate ok. If ctx is done, or the disk is
// full or hanging, it returns an error that starts with errText.
func (p *Progress) awaitCatalog(ctx context.Context, errText string, ok func(s catalog.Tx) (bool, error)) error {
	for {
		next := p.catalog.Wake()
		writing := p.core.guard.Writing()

		done := false
		err := p.catalog.db.View(func(s catalog.Tx) (err error) {
			done, err = ok(s)
			return err
		})
		if err != nil || done {
			return err
		}

		select {
		case <-next:
		case <-time.After(p.core.timing.heartbeatTimeout()): // also poll, because a barrier does not trigger Wake
		case <-p.core.closing:
			return errClosed
		case <-p.core.refusal.done:
			return p.core.refusal.err()
		case <-writing.Done():
			if err := p.core.guard.Failed(); err != nil {
				return err
			}
			return fmt.Errorf("%s: %w", errText, context.Cause(writing))
		case <-ctx.Done():
			return fmt.Errorf("%s: %w: %w", errText, ctx.Err(), artifact.ErrUnavailable)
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
	ctx, cancel := context.WithTimeout(ctx, 3*p.core.timing.heartbeatTimeout())
	defer cancel()
	// A newly elected leader does not know the commit index until it has committed an entry of its
	// own, which SettledIndex does.
	if !p.core.activeLeader.Load() {
		return p.SettledIndex(ctx)
	}

	// A follower may have applied any entry of the log, even if this node has not learned of the
	// commit yet; see [raftadapter].
	last := p.core.raft.LastIndex()
	if err := p.core.wait(ctx, p.core.raft.VerifyLeader); err != nil {
		return 0, fmt.Errorf("verify the leadership: %w: %w", err, artifact.ErrUnavailable)
	}

	applied, err := p.catalog.Applied(ctx)
	if err != nil {
		return 0, err
	}

	index, err := p.lastCatalogEntry(applied, last)
	if err == nil && index > p.core.raft.CommitIndex() {
		err = p.AwaitApplied(ctx, index)
	}
	return index, err
}

// SettledIndex is like [Progress.CommittedIndex], but also accounts for entries that are still
// being replicated. Any command that was in a node's log before the call is either committed at or
// below the returned index, or will never be committed. On a follower the error matches
// [artifact.ErrUnavailable].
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

// lastCatalogEntry returns the index of the last entry in the range (applied, commit] that affects
// the catalog, which barriers and no-ops do not. If there is none, it returns the applied index.
func (p *Progress) lastCatalogEntry(applied, commit uint64) (uint64, error) {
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
