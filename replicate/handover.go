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
)

// Handover moves the leadership to another voter.
//
// raft refuses writes during a transfer. A transfer to a silent voter leaves a request in the
// queue of that voter's replication goroutine. A second transfer then waits for space in the
// queue, and waits permanently if the goroutine ends first (hashicorp/raft#696). The node refuses
// writes in all its later terms as leader.
//
// To avoid this, a transfer starts only after the voter has confirmed the last entry of the log.
// A repeated transfer needs an entry that is newer than the previous attempt, which shows that the
// goroutine runs again. If raft gets stuck all the same, watch has another voter take over.
type Handover struct {
	core *raftCore
	log  *slog.Logger
	lock task.Semaphore // held during a handover

	triedTerm, triedIndex uint64 // guarded by lock; the term and the end of the log after the last transfer

	wonTerm atomic.Uint64 // the last term in which this node led

	mu     sync.Mutex
	closed bool           // guarded by mu
	calls  sync.WaitGroup // requests to other nodes, which cannot be cancelled
}

// Transfer hands the leadership to the voter id. If id is empty, it takes the first voter that
// confirms the whole log. If the voter is silent or lags behind, Transfer fails without
// interrupting writes. It also works on a full disk.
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
	c := h.core
	if !h.lock.Acquire(ctx) {
		return ctx.Err()
	}
	defer h.lock.Release()

	term := c.raft.CurrentTerm()
	if term == h.triedTerm {
		if err := h.appendAfter(ctx, h.triedIndex); err != nil {
			return err
		}
	}

	to, err := h.successor(ctx, id)
	if err != nil {
		return err
	}
	err = c.wait(ctx, func() raft.Future { return c.raft.LeadershipTransferToServer(to.ID, to.Address) })
	h.triedTerm, h.triedIndex = term, c.raft.LastIndex()
	return err
}

// appendAfter waits for a log entry after index, but not for Apply, which a full disk blocks.
func (h *Handover) appendAfter(ctx context.Context, index uint64) error {
	c := h.core
	if c.raft.LastIndex() > index {
		return nil
	}

	_, applied := track(&c.futures, func() raft.Future { return c.raft.Barrier(c.timing.heartbeat()) })
	for try := 0; c.raft.LastIndex() <= index; try++ {
		select {
		case err := <-applied:
			return err
		case <-time.After(backoff(try)):
		case <-c.ended:
			return raft.ErrRaftShutdown
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// successor returns the first voter that confirms the last entry. If id is set, it asks only id.
func (h *Handover) successor(ctx context.Context, id raft.ServerID) (raft.Server, error) {
	c := h.core
	voters := slices.DeleteFunc(c.otherServers(), func(s raft.Server) bool {
		return s.Suffrage != raft.Voter || id != "" && s.ID != id
	})
	if len(voters) == 0 {
		return raft.Server{}, errors.New("the leadership can only go to another voter")
	}
	silent := func(s raft.Server) bool { return !c.liveness.answers(string(s.ID)) }
	if answering := slices.DeleteFunc(slices.Clone(voters), silent); len(answering) > 0 {
		voters = answering // Close would wait for the request to a silent voter
	}

	probe, err := h.probe()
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
		h.call(func() { answers <- answer{s, h.confirm(ctx, s, probe)} })
	}

	timeout := 2 * c.timing.heartbeat()
	select {
	case a := <-answers:
		return a.from, a.err
	case <-time.After(timeout):
		return raft.Server{}, fmt.Errorf("entry %d was not confirmed within %v; check that the voter runs and keeps up",
			probe.PrevLogEntry, timeout)
	case <-c.ended:
		return raft.Server{}, raft.ErrRaftShutdown
	case <-ctx.Done():
		return raft.Server{}, ctx.Err()
	}
}

// probe returns a request without entries. A follower accepts it only if its log has this node's
// last entry.
func (h *Handover) probe() (*raft.AppendEntriesRequest, error) {
	c := h.core
	term, won := h.term()
	var last raft.Log
	err := c.store.GetLog(c.raft.LastIndex(), &last)
	if !won || c.raft.CurrentTerm() != term { // the request claims to come from the leader of term
		return nil, raft.ErrNotLeader
	}

	return &raft.AppendEntriesRequest{
		RPCHeader: c.rpcHeader(), Term: term, PrevLogEntry: last.Index, PrevLogTerm: last.Term,
	}, err
}

// term returns the current term, and whether this node won its election. The node may have
// stepped down since.
func (h *Handover) term() (term uint64, won bool) {
	c := h.core
	term = c.raft.CurrentTerm()
	if c.isLeader() && c.raft.CurrentTerm() == term { // raft leaves the leader state before it raises the term
		h.wonTerm.Store(term)
	}
	return term, term != 0 && h.wonTerm.Load() == term
}

// confirm repeats probe until the voter accepts it or ctx ends. It returns [raft.ErrNotLeader] if
// the voter is in a later term.
func (h *Handover) confirm(ctx context.Context, s raft.Server, probe *raft.AppendEntriesRequest) error {
	for try := 0; ; try++ {
		var resp raft.AppendEntriesResponse
		err := h.core.transport.AppendEntries(s.ID, s.Address, probe, &resp)
		switch {
		case err == nil && resp.Success:
			return nil
		case err == nil && resp.Term > probe.Term:
			return raft.ErrNotLeader
		case !artifact.Sleep(ctx, backoff(min(try, 1))):
			return ctx.Err()
		}
	}
}

// watch makes another voter take over if a transfer hangs. It runs while this node leads.
func (h *Handover) watch(ctx context.Context) {
	h.term() // stepDown needs to know that this node won the term

	for {
		select {
		case <-h.core.transferBlocked:
		case <-ctx.Done():
			return
		}
		if !h.stuck(ctx) {
			continue
		}

		h.log.Error("a transfer of the leadership does not end and blocks writes: another voter is asked to lead; " +
			"restart this node if this repeats")
		if err := h.callElection(ctx); err != nil && ctx.Err() == nil {
			h.log.Warn("the leadership is not handed over", "err", err)
		}
	}
}

// callElection asks a voter with the whole log to start an election at once. Unlike a transfer, it
// needs no help from this node's raft, which may be blocked or may have stepped down.
func (h *Handover) callElection(ctx context.Context) error {
	asked := make(chan error, 1)
	h.call(func() { // successor reads the log, which may hang
		to, err := h.successor(ctx, "")
		if err == nil {
			err = h.timeoutNow(to.ID, to.Address)
		}
		asked <- err
	})

	select {
	case err := <-asked:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// stuck reports whether raft refuses writes for three election timeouts. A transfer takes two.
func (h *Handover) stuck(ctx context.Context) bool {
	for range 3 {
		if !artifact.Sleep(ctx, h.core.timing.heartbeat()) {
			return false
		}
		if !errors.Is(h.core.barrier(ctx), raft.ErrLeadershipTransferInProgress) {
			return false
		}
	}
	return true
}

// call runs f on a goroutine for which close waits. After close it does nothing.
func (h *Handover) call(f func()) {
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

// timeoutNow tells a voter to start an election at once, as the last step of raft's transfer does.
func (h *Handover) timeoutNow(id raft.ServerID, addr raft.ServerAddress) error {
	h.core.maybeDeposed.Store(new(time.Now())) // from now on another node may lead
	req := &raft.TimeoutNowRequest{RPCHeader: h.core.rpcHeader()}
	return h.core.transport.TimeoutNow(id, addr, req, &raft.TimeoutNowResponse{})
}

// StepAside makes the voter id the leader while a slow write to the log blocks raft. An ordinary
// transfer would start only after that write. StepAside returns when the write is over, and until
// then this node does not lead.
func (h *Handover) StepAside(ctx context.Context, id string) error {
	c := h.core
	if err := h.timeoutNow(raft.ServerID(id), raft.ServerAddress(c.addresses.lookup(id))); err != nil {
		return fmt.Errorf("ask %s to lead: %w: %w", id, err, artifact.ErrUnavailable)
	}

	c.conns.pause()
	defer h.endHang()
	_ = c.barrier(ctx) // fails when raft learns of the new leader
	return nil
}

// beginHang keeps this node from leading while a write hangs. raft's heartbeats do not need the
// disk, so the peers would otherwise follow a leader that commits nothing.
func (h *Handover) beginHang() {
	h.log.Error("the disk hangs: this node cannot lead until it recovers; stored modules are served",
		"err", h.core.guard.Paused())
	if h.core.started.Load() != nil {
		h.stepDown()
	}
	h.core.conns.pause()
}

func (h *Handover) endHang() {
	h.core.maybeDeposed.Store(new(time.Now()))
	h.core.conns.resume()
	h.log.Info("the disk no longer hangs: writes resume")
}

// stepDown hands the leadership over after a disk fault, which saves the wait for an election.
// raft steps down by itself when a write to the log fails, but the peers do not learn of that.
// stepDown waits only until they would start an election anyway.
func (h *Handover) stepDown() {
	ctx, cancel := context.WithTimeout(context.Background(), h.core.timing.heartbeat())
	defer cancel()
	if !h.lock.Acquire(ctx) { // two candidates would split the vote
		return
	}
	defer h.lock.Release()

	if _, won := h.term(); !won || h.core.onlyVoter() {
		return
	}

	// ErrNotLeader is no failure: another node already leads, and this one could not store the new
	// term.
	if err := h.callElection(ctx); err != nil && !errors.Is(err, raft.ErrNotLeader) {
		h.log.Warn("the leadership is not handed over; the others elect a new leader", "err", err)
	}
}
