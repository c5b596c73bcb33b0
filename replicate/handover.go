package replicate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/replicate/raftadapter"
)

// Handover moves the leadership to another voter.
//
// raft refuses writes during a leadership transfer, and has a bug that can keep a transfer from
// ever finishing (hashicorp/raft#696). A transfer to an unresponsive voter leaves a request in the
// queue of that voter's replication goroutine. A second transfer then waits for space in the queue,
// and waits forever if the goroutine exits first. From then on, raft refuses all writes whenever
// this node is the leader.
//
// To avoid this, a transfer starts only after the voter has confirmed the last entry of the log.
// Before a retry, the voter must confirm an entry that was appended after the previous attempt,
// which proves that its replication goroutine is running again. If raft gets stuck anyway,
// [Handover.watch] asks another voter to take over.
type Handover struct {
	core *raftCore
	log  *slog.Logger
	lock task.Semaphore // held during a handover

	// lastAttemptTerm and lastAttemptIndex are the term and the last log index at the end of the
	// previous transfer attempt. They are guarded by lock.
	lastAttemptTerm, lastAttemptIndex uint64

	wonTerm atomic.Uint64 // the last term in which this node was the leader

	mu     sync.Mutex
	closed bool // guarded by mu
	// calls tracks requests to other nodes. They cannot be canceled, so close waits for them.
	calls sync.WaitGroup
}

// Transfer hands the leadership to the voter with the given id. If id is empty, it picks the first
// voter to confirm that its log is up to date. If the voter is unresponsive or lagging, Transfer
// fails without interrupting writes. It works even if the disk is full.
func (h *Handover) Transfer(ctx context.Context, id string) error {
	if err := h.core.checkLeader(); err != nil {
		return err
	}

	err := h.transfer(ctx, raft.ServerID(id))
	switch {
	case err == nil:
		return nil
	case id == "":
		return fmt.Errorf("transfer leadership: %w: %w", err, artifact.ErrUnavailable)
	}
	return fmt.Errorf("transfer leadership to %s: %w: %w", id, err, artifact.ErrUnavailable)
}

func (h *Handover) transfer(ctx context.Context, id raft.ServerID) error {
	core := h.core
	if !h.lock.Acquire(ctx) {
		return ctx.Err()
	}
	defer h.lock.Release()

	term := core.raft.CurrentTerm()
	if term == h.lastAttemptTerm {
		if err := h.appendAfter(ctx, h.lastAttemptIndex); err != nil {
			return err
		}
	}

	to, err := h.findNextLeader(ctx, id)
	if err != nil {
		return err
	}
	err = core.wait(ctx, func() raft.Future { return core.raft.LeadershipTransferToServer(to.ID, to.Address) })
	h.lastAttemptTerm = term
	h.lastAttemptIndex = core.raft.LastIndex()
	return err
}

// appendAfter ensures that the log extends beyond index, appending a barrier entry if necessary. It
// does not wait for the entry to be applied, because that would block on a full disk.
func (h *Handover) appendAfter(ctx context.Context, index uint64) error {
	core := h.core
	if core.raft.LastIndex() > index {
		return nil
	}

	_, applied := raftadapter.Track(&core.futures, func() raft.Future {
		return core.raft.Barrier(core.timing.heartbeatTimeout())
	})
	for try := 0; core.raft.LastIndex() <= index; try++ {
		select {
		case err := <-applied:
			return err
		case <-time.After(backoff(try)):
		case <-core.shutdown:
			return raft.ErrRaftShutdown
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// anyVoter is passed instead of a node id if any voter may become the next leader.
const anyVoter = ""

// findNextLeader returns the first voter to confirm that it has this node's last log entry. It asks
// only the voter with the given id, unless id is anyVoter.
func (h *Handover) findNextLeader(ctx context.Context, id raft.ServerID) (raft.Server, error) {
	core := h.core
	voters := slices.DeleteFunc(core.otherServers(), func(s raft.Server) bool {
		return s.Suffrage != raft.Voter || (id != anyVoter && s.ID != id)
	})
	if len(voters) == 0 {
		return raft.Server{}, errors.New("the leadership can only go to another voter")
	}
	isUnresponsive := func(s raft.Server) bool { return !core.liveness.isResponsive(string(s.ID)) }
	if responsive := slices.DeleteFunc(slices.Clone(voters), isUnresponsive); len(responsive) > 0 {
		// Skip unresponsive voters. Requests cannot be canceled, so Node.Close would have to wait
		// until the requests to those voters time out.
		voters = responsive
	}

	probe, err := h.newProbe()
	if err != nil {
		return raft.Server{}, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	type answer struct {
		from raft.Server
		err  error
	}
	answers := make(chan answer, len(voters))
	for _, s := range voters {
		h.goCall(func() { answers <- answer{from: s, err: h.probeUntilAccepted(ctx, s, probe)} })
	}

	timeout := 2 * core.timing.heartbeatTimeout()
	select {
	case a := <-answers:
		return a.from, a.err
	case <-time.After(timeout):
		return raft.Server{}, fmt.Errorf("entry %d was not confirmed within %v; check that the voter runs and keeps up",
			probe.PrevLogEntry, timeout)
	case <-core.shutdown:
		return raft.Server{}, raft.ErrRaftShutdown
	case <-ctx.Done():
		return raft.Server{}, ctx.Err()
	}
}

// newProbe builds an empty AppendEntries request for testing whether a follower is up to date. The
// follower accepts it only if its log contains this node's last entry.
func (h *Handover) newProbe() (*raft.AppendEntriesRequest, error) {
	c := h.core
	term, won := h.term()
	var last raft.Log
	err := c.store.GetLog(c.raft.LastIndex(), &last)
	// Followers treat the sender of this request as the leader, so build it only if this node won
	// the election for the current term.
	if !won || c.raft.CurrentTerm() != term {
		return nil, raft.ErrNotLeader
	}

	return &raft.AppendEntriesRequest{
		RPCHeader:    c.rpcHeader(),
		Term:         term,
		PrevLogEntry: last.Index,
		PrevLogTerm:  last.Term,
	}, err
}

// term returns the current term, and whether this node was elected leader in that term. It records
// a won election, so that later calls still report it after the node has stepped down.
func (h *Handover) term() (term uint64, won bool) {
	c := h.core
	term = c.raft.CurrentTerm()
	// raft leaves the leader state before it raises the term. So if the term is unchanged after
	// isLeader returns true, this node is the leader of that term.
	if c.isLeader() && c.raft.CurrentTerm() == term {
		h.wonTerm.Store(term)
	}
	return term, term != 0 && h.wonTerm.Load() == term
}

// probeUntilAccepted resends the probe until the voter accepts it or ctx is done. It returns
// [raft.ErrNotLeader] if the voter is in a later term.
func (h *Handover) probeUntilAccepted(ctx context.Context, s raft.Server, probe *raft.AppendEntriesRequest) error {
	for try := 0; ; try++ {
		var resp raft.AppendEntriesResponse
		err := h.core.transport.AppendEntries(s.ID, s.Address, probe, &resp)
		if err == nil && resp.Success {
			return nil
		}
		if err == nil && resp.Term > probe.Term {
			return raft.ErrNotLeader
		}

		if !task.Sleep(ctx, backoff(min(try, 1))) {
			return ctx.Err()
		}
	}
}

// watch asks another voter to take over if a leadership transfer gets stuck and blocks writes. It
// runs for as long as this node is the leader.
func (h *Handover) watch(ctx context.Context) {
	// Record now that this node is the leader of the term. stepDown needs to know this after a disk
	// fault, when raft may already have left the leader state.
	h.term()

	for task.Await(ctx, h.core.transferBlocked) {
		if !h.transferIsStuck(ctx) {
			continue
		}

		h.log.Error("a leadership transfer is stuck and blocks writes: another voter is asked to lead; " +
			"restart this node if this repeats")
		if err := h.requestElection(ctx); err != nil && ctx.Err() == nil {
			h.log.Warn("the leadership was not handed over", "err", err)
		}
	}
}

// requestElection asks a voter whose log is up to date to start an election immediately. Unlike a
// leadership transfer, it works even if the local raft instance is blocked or has stepped down.
func (h *Handover) requestElection(ctx context.Context) error {
	result := make(chan error, 1)
	// Use a separate goroutine, because findNextLeader reads the log and the disk may hang.
	h.goCall(func() {
		to, err := h.findNextLeader(ctx, anyVoter)
		if err == nil {
			err = h.timeoutNow(to.ID, to.Address)
		}
		result <- err
	})

	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// transferIsStuck reports whether a leadership transfer is still blocking writes after three
// election timeouts, and waits up to that long to find out. A normal transfer takes at most two
// timeouts.
func (h *Handover) transferIsStuck(ctx context.Context) bool {
	for range 3 {
		if !task.Sleep(ctx, h.core.timing.heartbeatTimeout()) {
			return false
		}
		if !errors.Is(h.core.barrier(ctx), raft.ErrLeadershipTransferInProgress) {
			return false
		}
	}
	return true
}

// goCall runs f in a new goroutine, which [Handover.close] waits for. It does nothing once the
// Handover is closed.
func (h *Handover) goCall(f func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.closed {
		h.calls.Go(f)
	}
}

func (h *Handover) close() {
	h.mu.Lock()
	h.closed = true
	h.mu.Unlock()
	h.calls.Wait()
}

// timeoutNow tells a voter to start an election immediately. raft sends the same request as the
// last step of a leadership transfer.
func (h *Handover) timeoutNow(id raft.ServerID, addr raft.ServerAddress) error {
	h.core.maybeDeposedAt.Store(new(time.Now())) // another node may become the leader at any moment
	req := &raft.TimeoutNowRequest{RPCHeader: h.core.rpcHeader()}
	return h.core.transport.TimeoutNow(id, addr, req, &raft.TimeoutNowResponse{})
}

// StepAside makes the given voter the leader while this node's raft is blocked in a slow log write.
// An ordinary transfer would start only after that write. StepAside keeps this node's Raft
// connections closed until the write has finished, and then returns.
func (h *Handover) StepAside(ctx context.Context, id string) error {
	c := h.core
	if err := h.timeoutNow(raft.ServerID(id), raft.ServerAddress(c.addresses.lookup(id))); err != nil {
		return fmt.Errorf("ask %s to lead: %w: %w", id, err, artifact.ErrUnavailable)
	}

	c.conns.Pause()
	defer h.endHang()
	// Wait until raft is unblocked. The barrier is expected to fail when raft learns of the new
	// leader.
	_ = c.barrier(ctx)
	return nil
}

// beginHang is called when a disk write hangs. It gives up the leadership and closes this node's
// Raft connections. Otherwise raft would keep sending heartbeats, which need no disk access, and
// the peers would never replace a leader that cannot commit anything.
func (h *Handover) beginHang() {
	h.log.Error("the disk hangs: this node cannot lead until it recovers; stored modules are served",
		"err", h.core.guard.Paused())
	if h.core.started.Load() != nil {
		h.stepDown()
	}
	h.core.conns.Pause()
}

// endHang allows Raft connections again after a hanging write has finished.
func (h *Handover) endHang() {
	h.core.maybeDeposedAt.Store(new(time.Now()))
	h.core.conns.Resume()
	h.log.Info("the disk no longer hangs: writes resume")
}

// stepDown hands over the leadership after a failed write, so that the cluster need not wait for an
// election timeout. raft steps down by itself when a log write fails, but does not notify the
// peers. stepDown gives up after one heartbeat timeout, because by then the peers start an election
// anyway.
func (h *Handover) stepDown() {
	ctx, cancel := context.WithTimeout(context.Background(), h.core.timing.heartbeatTimeout())
	defer cancel()
	// Take the lock, because a concurrent handover could choose a different voter, and two
	// candidates would split the vote.
	if !h.lock.Acquire(ctx) {
		return
	}
	defer h.lock.Release()

	if _, won := h.term(); !won || h.core.isOnlyVoter() {
		return
	}

	// ErrNotLeader is harmless here, since it means that another node has already taken over. The
	// check above can miss that if the disk fault kept this node from storing the new term.
	if err := h.requestElection(ctx); err != nil && !errors.Is(err, raft.ErrNotLeader) {
		h.log.Warn("the leadership was not handed over; the others elect a new leader", "err", err)
	}
}
