package replicate

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/replicate/raftadapter"
)

// liveness collects raft's observations about the leader and the followers.
type liveness struct {
	// leaderChanged notifies waiters whenever the leader or this node's role may have changed.
	leaderChanged broadcast
	changes       atomic.Int64 // number of leader changes

	mu              sync.Mutex // guards the fields below
	leaderlessSince time.Time  // when the leader was lost; zero while there is one
	// failedAt maps each unresponsive follower to the time of its last failed heartbeat in the
	// current term.
	failedAt   map[string]time.Time
	lastLeader string // id of the most recent leader; empty if none was seen yet
}

// unresponsiveFor is how long a follower counts as unresponsive after a failed heartbeat. The state
// expires because raft reports a recovery only once, and that report may be lost. A follower that
// is really down fails again within this time: dialing and sending take at most one RPCTimeout
// each, and the pause between attempts is shorter than that.
const unresponsiveFor = 3 * raftadapter.RPCTimeout

// noteLeader records whether a leader is currently known. It returns the time since which there has
// been no leader, or the zero time if there is one.
func (l *liveness) noteLeader(known bool) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	if known {
		l.leaderlessSince = time.Time{}
	} else if l.leaderlessSince.IsZero() {
		l.leaderlessSince = time.Now()
	}
	return l.leaderlessSince
}

// countLeader records the current leader, and counts a change if it differs from the previous one.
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

// forgetHeartbeats marks all followers as responsive. It is called when this node is elected.
func (l *liveness) forgetHeartbeats() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failedAt = nil
}

// heartbeatResumed records that a follower is answering heartbeats again.
func (l *liveness) heartbeatResumed(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.failedAt, id)
}

// heartbeatFailed records that a heartbeat to a follower has failed.
func (l *liveness) heartbeatFailed(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.failedAt == nil {
		l.failedAt = map[string]time.Time{}
	}
	l.failedAt[id] = time.Now()
}

// isResponsive reports whether a follower is presumed to be answering heartbeats.
func (l *liveness) isResponsive(id string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	failed, ok := l.failedAt[id]
	return !ok || time.Since(failed) > unresponsiveFor
}
