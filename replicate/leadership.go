package replicate

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/base/task"
)

// Leader returns the id of the known leader, or "". It also returns the number of leader changes
// since Open, and a channel that is closed when the leader may have changed again.
func (n *Node) Leader() (id string, changes int64, moved <-chan struct{}) {
	c := n.core
	// Subscribe before reading the leader, so that a change in between is not missed.
	moved = c.liveness.leaderChanged.wait()
	_, server := c.leader()
	if string(server) == c.id && c.conns.Paused() {
		// raft still considers this node the leader, but it has disconnected from the followers.
		server = ""
	}
	return string(server), c.liveness.changes.Load(), moved
}

// ElectionTime returns how long a quorum may need to elect a leader.
func (n *Node) ElectionTime() time.Duration { return n.core.electionTime() }

// IsActiveLeader reports whether this node is the leader and has applied all entries of earlier
// terms. Its catalog can still lack the newest commits: a follower may apply an entry first (see
// [raftadapter]), and another leader may have been elected within the last [Node.Lease]. A
// caller that needs every commit waits for [Progress.CommittedIndex].
func (n *Node) IsActiveLeader() bool {
	c := n.core
	if !c.activeLeader.Load() || !c.isLeader() || c.conns.Paused() {
		return false
	}

	// Another node may have been elected while a disk write hung, or after this node told another
	// voter to start an election. raft can take a full leader lease to notice, so report false
	// until then.
	deposedAt := c.maybeDeposedAt.Load()
	return deposedAt == nil || time.Since(*deposedAt) >= n.Lease()
}

// Lease returns how long this node may remain leader without contact with a quorum. Another node
// may already have been elected during that time.
func (n *Node) Lease() time.Duration { return n.core.timing.lease }

// lead prepares this node's term as leader, and then manages the cluster. The caller cancels ctx
// when the node loses the leadership.
func (n *Node) lead(ctx context.Context) {
	for {
		err := n.beginTerm(ctx)
		if err == nil {
			break
		}
		if ctx.Err() != nil || !n.core.isLeader() {
			return
		}

		n.beginTermErr.Store(&err)
		n.log.Warn("the new leader cannot begin its term yet", "err", err)
		if !task.Sleep(ctx, time.Second) {
			return
		}
	}

	n.core.activeLeader.Store(true)
	defer n.core.activeLeader.Store(false)
	if !isClosed(n.ready) {
		close(n.ready)
	}

	n.manageCluster(ctx)
}

// beginTerm waits until all entries of earlier terms have been applied. It then commits the cluster
// ID if the cluster is new.
func (n *Node) beginTerm(ctx context.Context) error {
	core := n.core
	if err := core.barrier(ctx); err != nil {
		return err
	}

	if err := n.dir.commitClusterID(ctx, n.Proposer.proposeAsLeader); err != nil {
		return err
	}
	if len(core.otherServers()) > 0 {
		return nil
	}

	// A new single node raises the feature level right away, so that all features are available
	// when Open returns.
	if err := n.Levels.raise(ctx, n.Proposer); err != nil {
		return err
	}

	// It may have been created without an address. Later moves change only the node table, because
	// raft refuses an address that its configuration has for another member.
	addr := core.transport.LocalAddr()
	if core.addresses.configured(core.id) == string(addr) {
		return nil
	}
	return core.wait(ctx, func() raft.Future {
		return core.raft.AddVoter(raft.ServerID(core.id), addr, anyConfig, noTimeout)
	})
}

// manageCluster periodically raises the feature level and adjusts the set of voters, as needed.
func (n *Node) manageCluster(ctx context.Context) {
	tick := time.NewTicker(n.config.reconcileInterval)
	defer tick.Stop()

	members := newReconciler(n.Membership, n.config)
	window := windowTimer{levels: n.Levels, proposer: n.Proposer}
	for {
		err := n.Levels.raise(ctx, n.Proposer)
		if err == nil {
			err = errors.Join(window.step(ctx), members.step(ctx))
		}
		if err != nil && ctx.Err() == nil {
			n.log.Warn("check the members of the cluster", "err", err)
		}

		if !task.Await(ctx, tick.C) {
			return
		}
	}
}
