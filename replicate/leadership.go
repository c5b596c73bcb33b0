package replicate

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
)

// Leader returns the id of the known leader, or "". It also returns the number of leader changes
// since Open, and a channel that is closed when the leader may have changed again.
func (n *Node) Leader() (id string, changes int64, moved <-chan struct{}) {
	c := n.core
	// Subscribe before reading the leader, so that a change in between is not missed.
	moved = c.liveness.moved.wait()
	_, server := c.leader()
	if string(server) == c.id && c.conns.paused() {
		// raft still considers this node the leader, but its disk hangs and it has disconnected
		// from the followers.
		server = ""
	}
	return string(server), c.liveness.changes.Load(), moved
}

// Leaderless returns an error that matches [artifact.ErrNoQuorum] if this node has had no leader
// for a heartbeat timeout.
func (n *Node) Leaderless() error {
	c := n.core
	if since := c.liveness.noteLeader(c.hasLeader()); since.IsZero() || time.Since(since) < c.timing.heartbeat() {
		return nil
	}
	return errLeaderless
}

var errLeaderless = fmt.Errorf("no leader reaches this node: %w", artifact.ErrNoQuorum)

// CutOff is like [Node.Leaderless], but returns nil while an election may still succeed. If it
// returns an error, clients should stop waiting for entries to be committed.
func (n *Node) CutOff() error {
	// raft needs up to three heartbeat timeouts to notice that the leader is gone. Fail sooner if
	// the leader has been quiet for one timeout and too few voters answer status polls.
	c := n.core
	last := c.raft.LastContact()
	quiet := !c.isLeader() && !last.IsZero() && time.Since(last) > c.timing.heartbeat()
	if quiet && n.Proposer.majoritySilent() {
		return errLeaderless
	}

	if !n.Proposer.hopeless(time.Now()) {
		return nil
	}
	return n.Leaderless()
}

// LeaderLost returns the time at which this node lost its leader, or the zero time if it has one.
func (n *Node) LeaderLost() time.Time { return n.core.liveness.noteLeader(n.core.hasLeader()) }

// ElectionTime returns how long a quorum may need to elect a leader.
func (n *Node) ElectionTime() time.Duration { return n.core.electionTime() }

// IsActiveLeader reports whether this node is the leader and has applied all entries of earlier
// terms. If so, its catalog is out of date by at most one [Node.Lease].
func (n *Node) IsActiveLeader() bool {
	c := n.core
	if !c.activeLeader.Load() || !c.isLeader() || c.conns.paused() {
		return false
	}

	// Another node may have been elected while a disk write hung, or after this node asked for an
	// election. raft can take a full leader lease to notice, so report false until then.
	away := c.maybeDeposed.Load()
	return away == nil || time.Since(*away) >= n.Lease()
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
		if !artifact.Sleep(ctx, time.Second) {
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

// beginTerm applies all entries of earlier terms. It then commits the id of a new cluster and
// the current address of this node.
func (n *Node) beginTerm(ctx context.Context) error {
	c := n.core
	if err := c.barrier(ctx); err != nil {
		return err
	}

	if err := n.dir.commitClusterID(ctx, n.Proposer.proposeAsLeader); err != nil {
		return err
	}
	// A single node raises the feature level right away, so that all features are available when
	// Open returns.
	if len(c.otherServers()) == 0 {
		if err := n.Levels.raise(ctx, n.Proposer); err != nil {
			return err
		}
	}

	addr := c.transport.LocalAddr()
	for _, s := range c.servers() {
		if string(s.ID) == c.id && s.Suffrage == raft.Voter && s.Address != addr {
			return c.wait(ctx, func() raft.Future { return c.raft.AddVoter(s.ID, addr, anyConfig, 0) })
		}
	}
	return nil
}

// manageCluster periodically raises the feature level, adjusts the set of voters, and hands over to
// a voter of higher priority, as needed.
func (n *Node) manageCluster(ctx context.Context) {
	tick := time.NewTicker(n.config.reconcileInterval)
	defer tick.Stop()

	votes := newReconciler(n.Membership, n.config)
	n.preference.beginTerm()
	for {
		err := n.Levels.raise(ctx, n.Proposer)
		if err == nil {
			err = votes.step(ctx)
		}
		if err != nil && ctx.Err() == nil {
			n.log.Warn("check the members of the cluster", "err", err)
		}

		if err := n.preference.check(ctx); err != nil && ctx.Err() == nil {
			n.log.Warn("hand the leadership to a voter of higher priority", "err", err)
		}

		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// liveness collects raft's observations about the leader and the followers.
type liveness struct {
	// moved notifies waiters whenever the leader or this node's role may have changed.
	moved   broadcast
	changes atomic.Int64 // number of leader changes

	mu         sync.Mutex // guards the fields below
	leaderless time.Time  // when the leader was lost; zero while there is one
	// failed maps each unresponsive follower to the time of its last failed heartbeat in the
	// current term.
	failed     map[string]time.Time
	lastLeader string // id of the most recent leader; empty if none was seen yet
}

// silentFor is how long a follower counts as unresponsive after a failed heartbeat. The state
// expires because raft reports a recovery only once, and that report may be lost. A follower that
// is really down fails again within this time: dialing and sending take at most one rpcTimeout
// each, and the pause between attempts is shorter than that.
const silentFor = 3 * rpcTimeout

// noteLeader records whether a leader is currently known. It returns the time since which there has
// been no leader, or the zero time if there is one.
func (l *liveness) noteLeader(known bool) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if known {
		l.leaderless = time.Time{}
	} else if l.leaderless.IsZero() {
		l.leaderless = time.Now()
	}
	return l.leaderless
}

func (l *liveness) countLeader(id raft.ServerID) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if id == "" || string(id) == l.lastLeader {
		return
	}
	if l.lastLeader != "" {
		l.changes.Add(1)
	}
	l.lastLeader = string(id)
}

func (l *liveness) forgetHeartbeats() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failed = nil
}

func (l *liveness) noteHeartbeat(id string, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if ok {
		delete(l.failed, id)
		return
	}
	if l.failed == nil {
		l.failed = map[string]time.Time{}
	}
	l.failed[id] = time.Now()
}

func (l *liveness) answers(id string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	failed, ok := l.failed[id]
	return !ok || time.Since(failed) > silentFor
}
