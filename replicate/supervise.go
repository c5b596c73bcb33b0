package replicate

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/replicate/catalog"
)

// superviseRaft starts and stops the tasks that run only on the leader, and trims the log. It ends
// raft when the node closes, is refused, or has a disk fault.
func (n *Node) superviseRaft(leading <-chan bool) {
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()

	stopLeading := func() {}
	defer func() {
		n.endRaft()
		stopLeading()
	}()

	for {
		select {
		case leads := <-leading:
			n.tuner.setLeads(leads)
			stopLeading()
			stopLeading = func() {}
			if leads {
				ctx, cancel := context.WithCancel(context.Background())
				var duties sync.WaitGroup
				duties.Go(func() { n.lead(ctx) })
				duties.Go(func() { n.Handover.watch(ctx) })
				stopLeading = func() { cancel(); duties.Wait() }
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

// endRaft shuts raft down. It waits only for a limited time, because one of raft's goroutines may
// be stuck in disk I/O.
func (n *Node) endRaft() {
	c := n.core
	if !c.futures.drain(c.timing.heartbeat()) {
		n.log.Warn("raft shuts down with unanswered requests")
	}

	future := c.raft.Shutdown()
	close(c.ended)
	if c.guard.Failed() != nil {
		c.conns.end()
	}
	n.dir.catalog.EndStreams() // abort outgoing snapshots, which would block raft's shutdown
	if t, ok := c.transport.(*netTransport); ok {
		t.end()
	}

	done := make(chan struct{})
	go func() { defer close(done); future.Error() }()
	select {
	case <-done:
	case <-time.After(closeWait / 2):
		n.log.Error("raft does not shut down, because the disk hangs")
	}
}

// observeRaft starts a goroutine that handles raft's observations until the node closes.
func (n *Node) observeRaft() {
	c := n.core
	events := make(chan raft.Observation, 256)
	c.raft.RegisterObserver(raft.NewObserver(events, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.RaftState, raft.FailedHeartbeatObservation, raft.ResumedHeartbeatObservation:
			return true
		}
		return false
	}))

	c.liveness.noteLeader(c.hasLeader())
	_, id := c.raft.LeaderWithID()
	c.liveness.countLeader(id)

	n.background.Go(func() {
		for {
			select {
			case o := <-events:
				n.observe(o)
			case <-c.closing:
				return
			}
		}
	})
}

func (n *Node) observe(o raft.Observation) {
	c := n.core
	switch d := o.Data.(type) {
	case raft.FailedHeartbeatObservation:
		c.liveness.noteHeartbeat(string(d.PeerID), false)
		return
	case raft.ResumedHeartbeatObservation:
		c.liveness.noteHeartbeat(string(d.PeerID), true)
		return
	case raft.LeaderObservation:
		c.liveness.countLeader(d.LeaderID)
	case raft.RaftState:
		if d == raft.Leader {
			c.liveness.forgetHeartbeats()
		}
		// raft shuts itself down when the leader is removed from the cluster, so treat an
		// unexpected shutdown as a removal.
		if d == raft.Shutdown && !c.stopping() {
			c.refusal.refuse(catalog.ErrRemoved)
		}
	}

	c.liveness.noteLeader(c.hasLeader())
	c.liveness.moved.wake()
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

	want, budget := n.config.TrailingLogs, n.config.LogBudget
	if used > budget {
		want = min(want, max(minTrailing, uint64(float64(entries)*float64(budget)/float64(used))))
	}
	if err := n.tuner.tune(func(rc *raft.ReloadableConfig) { rc.TrailingLogs = want }); err != nil {
		n.log.Warn("set the number of trailing log entries", "err", err)
	}

	if used > budget && entries > want {
		n.background.Go(func() { n.core.raft.Snapshot() }) // compacts the log; raft logs the result
	}
}
