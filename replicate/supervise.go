package replicate

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
)

// superviseRaft starts and stops the tasks that run only on the leader, and trims the log. It shuts
// raft down when the node is closed, is rejected by the cluster, or has a disk fault.
func (n *Node) superviseRaft(leading <-chan bool) {
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()

	stopLeading := func() {}
	defer func() {
		n.shutDownRaft()
		stopLeading()
	}()

	for {
		select {
		case isLeader := <-leading:
			stopLeading()
			stopLeading = func() {}
			if isLeader {
				stopLeading = n.startLeaderTasks()
			}
		case <-tick.C:
			n.trimLog()
		case <-n.core.guard.Done():
			n.log.Error("writes have stopped, reads continue", "err", n.core.guard.Failed())
			n.Handover.stepDown()
			return
		case <-n.core.refusal.done:
			return
		case <-n.core.closing:
			return
		}
	}
}

// startLeaderTasks starts the goroutines that run only on the leader. The returned function cancels
// them and waits for them to exit.
func (n *Node) startLeaderTasks() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { n.lead(ctx) })
	wg.Go(func() { n.Handover.watch(ctx) })

	return func() {
		cancel()
		wg.Wait()
	}
}

// shutDownRaft shuts raft down. It waits only for a limited time, because one of raft's goroutines
// may be stuck in disk I/O.
func (n *Node) shutDownRaft() {
	core := n.core
	if !core.futures.Drain(core.timing.heartbeatTimeout()) {
		n.log.Warn("raft shuts down with unanswered requests")
	}

	future := core.raft.Shutdown()
	close(core.shutdown)
	if core.guard.Failed() != nil {
		core.conns.Close()
	}
	n.dir.catalog.EndStreams() // abort outgoing snapshots, which would block raft's shutdown
	if core.peers != nil {
		core.peers.Stop()
	}

	done := make(chan struct{})
	go func() {
		defer close(done)
		future.Error()
	}()
	select {
	case <-done:
	case <-time.After(closeTimeout / 2):
		n.log.Error("raft does not shut down, because the disk hangs")
	}
}

// observeRaft starts a goroutine that handles raft's observations until the node closes.
func (n *Node) observeRaft() {
	core := n.core
	failover := &failoverWatch{core: core, onFailover: n.config.OnFailover}
	events := make(chan raft.Observation, 256)
	const blocking = false // raft drops events while the channel is full
	core.raft.RegisterObserver(raft.NewObserver(events, blocking, func(o *raft.Observation) bool {
		if change, ok := o.Data.(raft.LeaderObservation); ok && change.LeaderID == "" {
			failover.noteLoss()
		}
		return isLivenessEvent(o)
	}))

	core.liveness.noteLeader(core.hasLeader())
	_, id := core.raft.LeaderWithID()
	core.liveness.countLeader(id)
	failover.leader = id

	n.background.Go(func() {
		for {
			select {
			case o := <-events:
				if change, ok := o.Data.(raft.LeaderObservation); ok && change.LeaderID != "" {
					failover.observe(change.LeaderID)
				}
				n.observe(o)
			case <-core.closing:
				return
			}
		}
	})
}

// isLivenessEvent reports whether o is one of the events that [Node.observe] handles.
func isLivenessEvent(o *raft.Observation) bool {
	switch o.Data.(type) {
	case raft.LeaderObservation, raft.RaftState, raft.FailedHeartbeatObservation, raft.ResumedHeartbeatObservation:
		return true
	}
	return false
}

// observe records a change of leader, of this node's role, or of a follower's responsiveness.
func (n *Node) observe(o raft.Observation) {
	core := n.core
	switch d := o.Data.(type) {
	case raft.FailedHeartbeatObservation:
		core.liveness.heartbeatFailed(string(d.PeerID))
		return
	case raft.ResumedHeartbeatObservation:
		core.liveness.heartbeatResumed(string(d.PeerID))
		return
	case raft.LeaderObservation:
		core.liveness.countLeader(d.LeaderID)
		n.Proposer.commits.reset()
	case raft.RaftState:
		if d == raft.Leader {
			core.liveness.forgetHeartbeats()
		}
		// raft shuts itself down when the leader is removed from the cluster, so treat an
		// unexpected shutdown as a removal.
		if d == raft.Shutdown && !core.stopping() {
			core.refusal.refuse(catalog.ErrRemoved)
		}
	}

	core.liveness.noteLeader(core.hasLeader())
	core.liveness.leaderChanged.wake()
}

// noteAppend keeps this node out of elections while its log has no room for an entry. It runs on
// raft's main goroutine. The node can be elected again once an append succeeds, or, with the
// default timeouts, 25 s after the last failed one.
func (n *Node) noteAppend(hadRoom bool) {
	peers := n.core.peers
	if peers == nil {
		return
	}
	if hadRoom {
		peers.ResumeCandidacy()
		return
	}

	// The peers may have the wan profile, whichever this node has.
	slowestElection := 5 * wanFactor * n.config.HeartbeatTimeout
	peers.SuspendCandidacy(slowestElection)

	// raft is about to step down without telling the peers, who would wait for their timeouts.
	if n.core.started.Load() != nil && n.core.isLeader() {
		n.Handover.term() // records that this node won the term
		n.Handover.goCall(n.Handover.stepDown)
	}
}

// minTrailing is the minimum number of entries kept when the log is trimmed to its size budget. It
// lets a restarted follower catch up without a snapshot.
const minTrailing = 1024

// trimLog keeps the log within Config.LogBudget. TrailingLogs alone is not enough, because it
// counts entries, whose size ranges from 200 bytes to 256 KiB. During an import, a million of them
// would fill the disk.
func (n *Node) trimLog() {
	used, entries, err := n.dir.logUsage()
	if err != nil {
		n.log.Warn("measure the raft log", "err", err)
		return
	}

	keep := n.config.TrailingLogs
	budget := n.config.LogBudget
	if used > budget {
		entriesInBudget := uint64(float64(entries) * float64(budget) / float64(used))
		keep = min(keep, max(minTrailing, entriesInBudget))
	}
	if err := raftadapter.SetTrailingLogs(n.core.raft, keep); err != nil {
		n.log.Warn("set the number of trailing log entries", "err", err)
	}

	if used > budget && entries > keep {
		n.background.Go(func() { n.core.raft.Snapshot() }) // compacts the log; raft logs the result
	}
}
