package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/replicate/catalog"
)

// maxQueue is the capacity of the proposal queue. Callers block while it is full.
const maxQueue = 1024

// Size limits for a log entry. raft recommends at most 512 KiB (SuggestedMaxDataSize), and sends up
// to 64 entries in one RPC.
const (
	maxBatchBytes = 256 << 10 // commands are batched into one entry up to this size
	// maxCommandBytes is the maximum size of one command. A command larger than maxBatchBytes gets
	// an entry to itself.
	maxCommandBytes = 512 << 10
)

// proposal is a command that waits in the leader's queue.
type proposal struct {
	ctx    context.Context
	cmd    []byte              // the command, encoded by catalog.AppendCommand
	result chan catalog.Result // buffered, so that sending the result never blocks

	// members is the Raft configuration at the time the command's acks were checked. If it changes
	// while the command is queued, the acks are checked again.
	members []raft.Server
	// checkAcks checks that a quorum of the current voters has stored the command's blobs. It is
	// nil for commands that publish nothing.
	checkAcks func() error
}

func (p *proposal) finish(r catalog.Result) { p.result <- r }

// resultOr returns the result if it has arrived, and otherwise err.
func (p *proposal) resultOr(err error) (catalog.Result, error) {
	select {
	case r := <-p.result:
		return r, r.Err
	default:
		return catalog.Result{}, err
	}
}

var errClosed = fmt.Errorf("node is closed: %w", artifact.ErrUnavailable)

// proposalQueue batches the leader's proposals into log entries. Callers add proposals with submit.
// A single goroutine, [proposalQueue.run], commits them and sends each caller its result.
type proposalQueue struct {
	core      *raftCore
	catalog   *catalog.DB
	metrics   *metrics
	now       func() time.Time
	announcer announcer
	waiting   chan *proposal
	done      chan struct{} // closed when run returns
}

func newProposalQueue(core *raftCore, db *catalog.DB, m *metrics, now func() time.Time) *proposalQueue {
	return &proposalQueue{
		core:      core,
		catalog:   db,
		metrics:   m,
		now:       now,
		announcer: announcer{core: core, sending: map[raft.ServerID]bool{}},
		waiting:   make(chan *proposal, maxQueue),
		done:      make(chan struct{}),
	}
}

// wait blocks until [proposalQueue.run] has returned and all commit announcements have finished.
func (q *proposalQueue) wait() {
	<-q.done
	q.announcer.wg.Wait()
}

// submit queues p and waits for its result.
func (q *proposalQueue) submit(p *proposal) (catalog.Result, error) {
	guard := q.core.guard
	writing := guard.Writing() // canceled when the disk can no longer be written
	select {
	case q.waiting <- p:
	case <-q.core.closing:
		return catalog.Result{}, errClosed
	case <-writing.Done():
		return catalog.Result{}, cmp.Or(guard.Failed(), context.Cause(writing))
	case <-p.ctx.Done():
		return catalog.Result{}, fmt.Errorf("wait for space in the proposal queue: %w", p.ctx.Err())
	}

	paused := writing.Done()
	for {
		select {
		case r := <-p.result:
			return r, r.Err
		case <-q.done:
			return p.resultOr(errClosed)
		case <-paused:
			if context.Cause(writing) != guard.Failed() {
				// The disk is full or hanging, which may last indefinitely.
				return p.resultOr(fmt.Errorf("%w, the outcome is not known", context.Cause(writing)))
			}
			// Writes have stopped permanently because of a disk fault. Keep waiting, because raft
			// will either complete the pending proposals or shut down.
			paused = nil
		case <-p.ctx.Done():
			return catalog.Result{}, fmt.Errorf("wait for the log: %w", p.ctx.Err())
		}
	}
}

// run submits log entries to raft, one at a time. Proposals that arrive in the meantime are batched
// into the next entry, because an entry costs one fsync no matter how many commands it contains.
func (q *proposalQueue) run() {
	defer close(q.done)

	var next *proposal
	for {
		if next == nil {
			select {
			case next = <-q.waiting:
			case <-q.core.closing:
				return
			}
		}

		var batch []*proposal
		batch, next = q.nextBatch(next)
		if len(batch) > 0 {
			q.flush(batch)
		}
	}
}

// nextBatch dequeues as many proposals as fit into one entry. It also returns the first proposal
// that did not fit, if any.
func (q *proposalQueue) nextBatch(first *proposal) (batch []*proposal, leftover *proposal) {
	size := 0
	for p := first; ; {
		if err := q.recheck(p); err != nil {
			p.finish(catalog.Result{Err: err})
		} else if len(batch) > 0 && size+len(p.cmd) > maxBatchBytes {
			return batch, p
		} else {
			batch = append(batch, p)
			size += len(p.cmd)
		}

		select {
		case p = <-q.waiting:
		default:
			return batch, nil
		}
	}
}

// recheck rejects a queued proposal if its context is done, or if the voters have changed and its
// acks no longer form a quorum.
func (q *proposalQueue) recheck(p *proposal) error {
	if err := p.ctx.Err(); err != nil {
		return err
	}
	if p.checkAcks == nil || slices.Equal(q.core.servers(), p.members) {
		return nil
	}
	return p.checkAcks()
}

// flush commits the batch as one log entry, and delivers a result to each of its proposals.
func (q *proposalQueue) flush(batch []*proposal) {
	results, index, err := q.commitBatch(batch)
	if err != nil {
		for _, p := range batch {
			p.finish(catalog.Result{Err: err})
		}
		return
	}

	// Tell the followers about the commit. That is unnecessary if more proposals are waiting,
	// because the next entry carries the commit index.
	if len(q.waiting) == 0 {
		q.announcer.announce(index)
	}
	for i, p := range batch {
		results[i].Index = index
		p.finish(results[i])
	}
}

// commitBatch encodes the batch as one log entry and commits it. It returns one result for each
// proposal, and the index of the entry.
func (q *proposalQueue) commitBatch(batch []*proposal) ([]catalog.Result, uint64, error) {
	clock, clockErr := q.clockCommand(batch)
	entry := append([]byte{catalog.EntryFormat}, clock...)
	for _, p := range batch {
		entry = append(entry, p.cmd...)
	}
	q.metrics.observeEntry(len(batch), len(entry)) // failed batches are counted too
	if clockErr != nil {
		return nil, 0, clockErr
	}

	fault.Point(fault.ProposeBegin)
	results, index, err := q.commit(entry)
	if err != nil {
		return nil, 0, err
	}
	fault.Point(fault.ProposeDone)

	if len(clock) > 0 && len(results) > 0 {
		results = results[1:] // the first result belongs to the clock command
	}
	if len(results) != len(batch) {
		return nil, 0, fmt.Errorf("%d results for %d commands: %w", len(results), len(batch), artifact.ErrUnavailable)
	}
	return results, index, nil
}

// commit appends an entry to the log, and waits until the entry is applied or raft shuts down.
func (q *proposalQueue) commit(entry []byte) ([]catalog.Result, uint64, error) {
	future, answer := track(&q.core.futures, func() raft.ApplyFuture { return q.core.raft.Apply(entry, noTimeout) })
	select {
	case err := <-answer:
		if err != nil {
			q.core.notifyIfTransferBlocks(err)
			return nil, 0, q.proposalError(err)
		}
	case <-q.core.shutdown:
		return nil, 0, q.proposalError(raft.ErrRaftShutdown)
	}

	switch r := future.Response().(type) {
	case []catalog.Result:
		return r, future.Index(), nil
	case error:
		return nil, 0, r
	}
	return nil, 0, fmt.Errorf("entry was not applied: %w", artifact.ErrUnavailable)
}

// proposalError converts a raft error into the error that a proposal returns. The result matches
// errLeaderChanged if the caller should retry with the next leader.
func (q *proposalQueue) proposalError(err error) error {
	if diskErr := q.core.guard.Failed(); diskErr != nil {
		return diskErr
	}
	if errors.Is(err, errFull) {
		return err
	}

	switch {
	case errors.Is(err, raft.ErrLeadershipLost):
		return fmt.Errorf("commit: %w, the outcome is not known: %w", err, errLeaderChanged)
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("commit: %w: %w", err, errLeaderChanged)
	case errors.Is(err, raft.ErrRaftShutdown):
		return fmt.Errorf("commit: %w, the outcome is not known: %w", err, artifact.ErrUnavailable)
	}
	return fmt.Errorf("commit: %w: %w", err, artifact.ErrUnavailable)
}

// clockCommand returns the encoded command that records the leader's current time, which must come
// first in the entry. It is empty if no command in the batch needs a timestamp, or if the feature
// level is too low for clock commands.
func (q *proposalQueue) clockCommand(batch []*proposal) (cmd []byte, err error) {
	now := q.now()
	err = q.catalog.View(func(s catalog.Tx) (err error) {
		if slices.ContainsFunc(batch, func(p *proposal) bool { return s.NeedsClock(p.cmd) }) {
			cmd, err = s.EncodeClock(now)
		}
		return err
	})
	return cmd, err
}
