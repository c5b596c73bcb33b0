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

// Leader returns the id of the known leader, or "". It also returns how often the leader has
// changed since Open, and a channel that is closed at the next possible change.
func (n *Node) Leader() (id string, changes int64, moved <-chan struct{}) {
	c := n.core
	moved = c.liveness.moved.wait() // first, so that no change is missed
	_, server := c.leader()
	if string(server) == c.id && c.conns.paused() {
		server = "" // the disk hangs, and the followers are disconnected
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

// CutOff is [Node.Leaderless], but returns nil while an election may still succeed. After an error,
// a client should no longer wait for an entry.
func (n *Node) CutOff() error {
	// raft needs up to three heartbeat timeouts to notice that the leader is gone. The status polls
	// show it sooner.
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

// LeaderLost returns since when this node has had no leader, or the zero time.
func (n *Node) LeaderLost() time.Time { return n.core.liveness.noteLeader(n.core.hasLeader()) }

// ElectionTime returns how long a quorum may need to elect a leader.
func (n *Node) ElectionTime() time.Duration { return n.core.electionTime() }

// IsActiveLeader reports whether this node leads and has applied all entries of earlier terms. Its
// catalog is then the newest, or was at most one [Node.Lease] ago.
func (n *Node) IsActiveLeader() bool {
	c := n.core
	if !c.activeLeader.Load() || !c.isLeader() || c.conns.paused() {
		return false
	}

	// After a hung write or a call for an election, raft needs up to one lease to notice that another
	// node leads.
	away := c.maybeDeposed.Load()
	return away == nil || time.Since(*away) >= n.Lease()
}

// Lease returns how long this node may keep leading without contact to a quorum. Another node may
// already lead during that time.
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
	if len(c.otherServers()) == 0 { // so that a single node has all features when Open returns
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

// manageCluster periodically checks the feature level, the votes and the leader priorities.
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
	moved   broadcast    // woken when the leader or this node's role may have changed
	changes atomic.Int64 // how often the leader was replaced

	mu         sync.Mutex           // guards the fields below
	leaderless time.Time            // when the leader was lost; zero while there is one
	failed     map[string]time.Time // last failed heartbeat of each silent follower, in this term
	lastLeader string               // empty before the first one
}

// silentFor is how long a failed heartbeat counts. It expires because raft reports a recovery
// only once, and that report may be lost. Failures repeat sooner: dialing and sending take at
// most one rpcTimeout each, and the pause between attempts is shorter.
const silentFor = 3 * rpcTimeout

// noteLeader records whether a leader is known. It returns when the leader was lost, or zero.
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
