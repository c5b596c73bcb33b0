package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
)

// maxQueue is the capacity of the proposal queue. Callers block while it is full.
const maxQueue = 1024

// A commit waits for six fsyncs and a round trip. If that takes longer than entryInterval, the next
// entry starts meanwhile. At most maxInFlight entries are uncommitted or unapplied.
const (
	entryInterval = 10 * time.Millisecond
	maxInFlight   = 24
)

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
// A single goroutine, [proposalQueue.run], appends them to the log in order.
type proposalQueue struct {
	core    *raftCore
	catalog *catalog.DB
	metrics *metrics
	now     func() (time.Time, bool) // see [Config.Now]
	waiting chan *proposal
	slots   task.Semaphore // one for each entry in flight
	done    chan struct{}  // closed when run returns
}

func newProposalQueue(core *raftCore, db *catalog.DB, m *metrics, c *Config) *proposalQueue {
	return &proposalQueue{
		core:    core,
		catalog: db,
		metrics: m,
		now:     c.Now,
		waiting: make(chan *proposal, maxQueue),
		slots:   make(task.Semaphore, maxInFlight),
		done:    make(chan struct{}),
	}
}

// wait blocks until [proposalQueue.run] has returned and all commit announcements have finished.
func (q *proposalQueue) wait() {
	<-q.done
	if peers := q.core.peers; peers != nil {
		peers.WaitAnnouncements()
	}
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

// run submits log entries to raft. Proposals that arrive between two entries are batched, because
// an entry costs one fsync no matter how many commands it contains.
func (q *proposalQueue) run() {
	defer close(q.done)

	var inFlight sync.WaitGroup
	defer inFlight.Wait()

	var next *proposal
	for {
		if next == nil {
			select {
			case next = <-q.waiting:
			case <-q.core.closing:
				return
			}
		}

		q.slots <- struct{}{}
		var batch []*proposal
		batch, next = q.nextBatch(next)
		if len(batch) == 0 {
			q.slots.Release()
			continue
		}

		entry := q.appendBatch(batch)
		finished := make(chan struct{})
		inFlight.Go(func() {
			defer close(finished)
			defer q.slots.Release()
			q.finish(entry)
		})

		select {
		case <-finished:
		case <-time.After(entryInterval):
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

// pendingEntry is a batch of proposals whose outcome is not known yet.
type pendingEntry struct {
	batch    []*proposal
	hasClock bool  // a clock command precedes the batch
	err      error // why the entry was not passed to raft; if set, the fields below are nil

	future raft.ApplyFuture
	answer <-chan error // receives the future's error
}

// appendBatch encodes the batch as one log entry, and passes it to raft.
func (q *proposalQueue) appendBatch(batch []*proposal) pendingEntry {
	clock, err := q.clockCommand(batch)
	data := append([]byte{catalog.EntryFormat}, clock...)
	for _, p := range batch {
		data = append(data, p.cmd...)
	}
	q.metrics.observeEntry(len(batch), len(data)) // failed batches are counted too
	if err != nil {
		return pendingEntry{batch: batch, err: err}
	}

	fault.Point(fault.ProposeBegin)
	future, answer := raftadapter.Track(&q.core.futures, func() raft.ApplyFuture {
		return q.core.raft.Apply(data, noTimeout)
	})
	return pendingEntry{batch: batch, hasClock: len(clock) > 0, future: future, answer: answer}
}

// finish waits for the outcome of an entry, and delivers a result to each of its proposals.
func (q *proposalQueue) finish(e pendingEntry) {
	results, err := q.awaitResults(e)
	if err != nil {
		for _, p := range e.batch {
			p.finish(catalog.Result{Err: err})
		}
		return
	}

	// Tell the followers about the commit. That is unnecessary if more proposals are waiting,
	// because the next entry carries the commit index.
	index := e.future.Index()
	if len(q.waiting) == 0 {
		q.core.announce(index)
	}
	for i, p := range e.batch {
		results[i].Index = index
		p.finish(results[i])
	}
}

// awaitResults waits until an entry is applied or raft shuts down. It returns one result for each
// proposal.
func (q *proposalQueue) awaitResults(e pendingEntry) ([]catalog.Result, error) {
	if e.err != nil {
		return nil, e.err
	}

	select {
	case err := <-e.answer:
		if err != nil {
			q.core.notifyIfTransferBlocks(err)
			return nil, q.proposalError(err)
		}
	case <-q.core.shutdown:
		return nil, q.proposalError(raft.ErrRaftShutdown)
	}

	if err, failed := e.future.Response().(error); failed {
		return nil, err
	}
	results, ok := e.future.Response().([]catalog.Result)
	if !ok {
		return nil, fmt.Errorf("entry was not applied: %w", artifact.ErrUnavailable)
	}
	fault.Point(fault.ProposeDone)

	if e.hasClock && len(results) > 0 {
		results = results[1:]
	}
	if len(results) != len(e.batch) {
		return nil, fmt.Errorf("%d results for %d commands: %w", len(results), len(e.batch), artifact.ErrUnavailable)
	}
	return results, nil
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

// clockCommand returns the encoded command that records the cluster time, which must come
// first in the entry. It is empty if no command in the batch needs a timestamp, if the time is not
// confirmed, or if the feature level is too low for clock commands.
func (q *proposalQueue) clockCommand(batch []*proposal) (cmd []byte, err error) {
	now, ok := q.now()
	if !ok {
		return nil, nil
	}

	err = q.catalog.View(func(s catalog.Tx) (err error) {
		if slices.ContainsFunc(batch, func(p *proposal) bool { return s.NeedsClock(p.cmd) }) {
			cmd, err = s.EncodeClock(now)
		}
		return err
	})
	return cmd, err
}
