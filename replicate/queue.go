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
	"modmirror/replicate/catalog"
)

// maxQueue is the capacity of the proposal queue. Callers block while it is full.
const maxQueue = 1024

// Size limits for a log entry. raft recommends at most 512 KiB (SuggestedMaxDataSize), and sends up
// to 64 entries in one RPC.
const (
	maxBatch = 256 << 10 // commands are batched into one entry up to this size
	// maxCommand is the maximum size of one command. A command larger than maxBatch gets an entry
	// to itself.
	maxCommand = 512 << 10
)

// proposal is a command that waits in the leader's queue.
type proposal struct {
	ctx    context.Context
	cmd    []byte              // the command, encoded by catalog.AppendCommand
	result chan catalog.Result // buffered, so that sending the result never blocks

	// members is the Raft configuration at the time the command's acks were checked. If it changes
	// while the command is queued, they are checked again.
	members []raft.Server
	// recount checks that a quorum of the current voters has stored the command's blobs. It is nil
	// for commands that publish nothing.
	recount func() error
}

func (p *proposal) done(r catalog.Result) { p.result <- r }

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

// proposalQueue batches the leader's proposals into log entries.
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
		core: core, catalog: db, metrics: m, now: now,
		announcer: announcer{core: core, sending: map[raft.ServerID]bool{}},
		waiting:   make(chan *proposal, maxQueue), done: make(chan struct{}),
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
	writing := guard.Writing()
	select {
	case q.waiting <- p:
	case <-q.core.closing:
		return catalog.Result{}, errClosed
	case <-writing.Done():
		return catalog.Result{}, cmp.Or(guard.Failed(), context.Cause(writing))
	case <-p.ctx.Done():
		return catalog.Result{}, fmt.Errorf("wait for the full queue of proposals: %w", p.ctx.Err())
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
		batch, next = q.gather(next)
		if len(batch) > 0 {
			q.flush(batch)
		}
	}
}

// gather dequeues as many proposals as fit into one entry. It also returns the first proposal that
// did not fit, if any.
func (q *proposalQueue) gather(first *proposal) (batch []*proposal, rest *proposal) {
	size := 0
	for p := first; ; {
		if err := q.recheck(p); err != nil {
			p.done(catalog.Result{Err: err})
		} else if len(batch) > 0 && size+len(p.cmd) > maxBatch {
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
	if err := p.ctx.Err(); err != nil || p.recount == nil || slices.Equal(q.core.servers(), p.members) {
		return err
	}
	return p.recount()
}

// flush commits the batch as one log entry, and delivers a result to each of its proposals.
func (q *proposalQueue) flush(batch []*proposal) {
	clock, err := q.clockCommand(batch)
	entry := append([]byte{catalog.EntryFormat}, clock...)
	for _, p := range batch {
		entry = append(entry, p.cmd...)
	}
	q.metrics.proposed(len(batch), len(entry))

	var results []catalog.Result
	var index uint64
	if err == nil {
		fault.Point(fault.ProposeBegin)
		results, index, err = q.commit(entry)
	}
	if err == nil {
		fault.Point(fault.ProposeDone)
	}

	if len(clock) > 0 && len(results) > 0 {
		results = results[1:] // the first result belongs to the clock command
	}
	if err == nil && len(results) != len(batch) {
		err = fmt.Errorf("%d results for %d commands: %w", len(results), len(batch), artifact.ErrUnavailable)
	}

	// Tell the followers about the commit. That is unnecessary if more proposals are waiting,
	// because the next entry carries the commit index.
	if err == nil && len(q.waiting) == 0 {
		q.announcer.announce(index)
	}
	for i, p := range batch {
		if err != nil {
			p.done(catalog.Result{Err: err})
		} else {
			results[i].Index = index
			p.done(results[i])
		}
	}
}

// commit appends entry and waits until it is applied or raft ends.
func (q *proposalQueue) commit(entry []byte) ([]catalog.Result, uint64, error) {
	future, answer := track(&q.core.futures, func() raft.ApplyFuture { return q.core.raft.Apply(entry, 0) })
	select {
	case err := <-answer:
		if err != nil {
			q.core.noteBlocked(err)
			return nil, 0, q.unavailable(err)
		}
	case <-q.core.ended:
		return nil, 0, q.unavailable(raft.ErrRaftShutdown)
	}

	switch r := future.Response().(type) {
	case []catalog.Result:
		return r, future.Index(), nil
	case error:
		return nil, 0, r
	}
	return nil, 0, fmt.Errorf("entry was not applied: %w", artifact.ErrUnavailable)
}

// unavailable converts a raft error into the error that a proposal returns. The result matches
// errMoved if the caller should retry with the next leader.
func (q *proposalQueue) unavailable(err error) error {
	if fault := q.core.guard.Failed(); fault != nil {
		return fault
	}
	if errors.Is(err, errFull) {
		return err
	}

	switch {
	case errors.Is(err, raft.ErrLeadershipLost):
		return fmt.Errorf("commit: %w, the outcome is not known: %w", err, errMoved)
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("commit: %w: %w", err, errMoved)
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

// announcer tells the followers of a commit at once. raft does so only with the next entry or
// after CommitTimeout, which would delay a follower that waits to apply its own proposal.
//
// It sends the same request that raft would send, so a late or lost announcement is harmless. If an
// announcement overtakes the entry that it refers to, the follower simply rejects it.
type announcer struct {
	core *raftCore

	mu      sync.Mutex
	latest  *raft.AppendEntriesRequest // the newest announcement; guarded by mu
	sending map[raft.ServerID]bool     // followers for which a send goroutine is running; guarded by mu
	wg      sync.WaitGroup             // tracks the send goroutines; only the proposal queue starts them
}

// announce sends the commit index to all followers in the background. This node must have proposed
// and committed the entry at that index. The request carries that entry's term, in which this node
// was the leader, so it is valid even if the node has since lost the leadership.
func (a *announcer) announce(index uint64) {
	others := a.core.otherServers()
	if len(others) == 0 {
		return
	}

	var entry raft.Log
	if err := a.core.store.GetLog(index, &entry); err != nil {
		// Skipping the announcement only causes a delay, since raft also tells the followers about
		// the commit.
		return
	}
	req := &raft.AppendEntriesRequest{
		RPCHeader: a.core.rpcHeader(),
		Term:      entry.Term, PrevLogEntry: index, PrevLogTerm: entry.Term, LeaderCommitIndex: index,
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	a.latest = req
	for _, s := range others {
		if !a.sending[s.ID] {
			a.sending[s.ID] = true
			a.wg.Go(func() { a.send(s, req) })
		}
	}
}

// send sends req to one follower, and then any newer request. If the follower lacks the entry,
// send retries a few times, because raft is about to deliver it.
func (a *announcer) send(to raft.Server, req *raft.AppendEntriesRequest) {
	const maxTries = 5

	for try := 0; ; try++ {
		// The response only decides whether to retry. If the follower is far behind or in a later
		// term, raft's own replication deals with that.
		var resp raft.AppendEntriesResponse
		err := a.core.transport.AppendEntries(to.ID, to.Address, req, &resp)
		lacksEntry := err == nil && !resp.Success && resp.Term <= req.Term
		if lacksEntry && try < maxTries {
			select {
			case <-time.After(backoff(try)):
			case <-a.core.closing:
				try = maxTries
			}
			a.mu.Lock()
			req = a.latest
			a.mu.Unlock()
			continue
		}

		try = 0
		a.mu.Lock()
		if err != nil || a.latest == req {
			delete(a.sending, to.ID)
			a.mu.Unlock()
			return
		}
		req = a.latest
		a.mu.Unlock()
	}
}
