package replicate

import (
	"fmt"
	"slices"
	"time"

	"modmirror/mirror/artifact"
)

// Health is the state of a peer, according to this node's status polls.
type Health struct {
	ID, Name   string
	Responding bool      // the peer has responded recently
	Unknown    bool      // no poll of the peer has finished since this node started
	Since      time.Time // when Responding last changed
	// OneWay means that the peer's polls reach this node, while this node's polls have failed for
	// several seconds.
	OneWay bool
	// CannotWrite means that the peer is of no use for a commit, for example because its disk is full.
	CannotWrite bool
	// PollsFail means that this node's last poll of the peer failed, or that the peer reports that it
	// cannot reach this node.
	PollsFail bool
	// FitToLead means that the peer responds promptly, is ready, stores new blobs, and is not about
	// to stop.
	FitToLead bool
}

// IsDown reports whether the peer has been polled and does not respond.
func (h Health) IsDown() bool { return !h.Responding && !h.Unknown }

// voterHealth is a snapshot of the health of all voters.
type voterHealth []Health

// voterHealth returns the health of the voters in the latest Raft configuration. This node counts
// as responding.
func (c *raftCore) voterHealth(m Monitor) (voters voterHealth) {
	for _, id := range c.voters() {
		h := Health{Responding: true}
		if id != c.id {
			h = m.Health(id)
		}
		h.ID = id
		voters = append(voters, h)
	}
	return voters
}

func (v voterHealth) quorum() (q Quorum) {
	for _, h := range v {
		q.Add(h)
	}
	return q
}

// quorumLostAt returns when the failure of a voter ended the quorum, or the zero time if the quorum
// is not known to be lost.
func (v voterHealth) quorumLostAt() time.Time {
	q := v.quorum()
	if q.Voters == 0 || !q.IsLost() {
		return time.Time{}
	}

	down := slices.DeleteFunc(slices.Clone(v), func(h Health) bool { return !h.IsDown() })
	slices.SortFunc(down, func(a, b Health) int { return a.Since.Compare(b.Since) })
	tolerated := q.Voters - q.Needed()
	return down[tolerated].Since
}

// Quorum counts the voters that respond to this node. It needs no leader.
func (n *Node) Quorum() Quorum { return n.core.voterHealth(n.config.Monitor).quorum() }

// The next four methods report the loss of the leader or the quorum. They differ in how much
// evidence they need, because a false alarm costs their callers more or less:
//
//	LeaderLost   raft knows no leader, as in every election
//	QuorumLost   that, or the polls show that no proposal can succeed; the node is read-only
//	Leaderless   no leader for a heartbeat timeout; the node reports itself as slow
//	CutOff       no election can end soon; callers stop waiting for commits

// LeaderLost returns the time at which this node lost its leader, or the zero time if it has one.
func (n *Node) LeaderLost() time.Time { return n.core.liveness.noteLeader(n.core.hasLeader()) }

// QuorumLost returns when this node noticed that it has no leader, or that it cannot reach the
// leader or a quorum of the voters. It returns the zero time if no such problem is known. A commit
// can still fail, because noticing takes a few seconds. QuorumLost does not block.
func (n *Node) QuorumLost() time.Time {
	if since := n.LeaderLost(); !since.IsZero() {
		return since
	}

	// Raft is content while the leader's heartbeats arrive, even if no proposal can reach it.
	_, leader := n.core.leader()
	if h := n.config.Monitor.Health(string(leader)); h.OneWay {
		return h.Since
	}
	return n.core.voterHealth(n.config.Monitor).quorumLostAt()
}

var errLeaderless = fmt.Errorf("this node has no contact with a leader: %w", artifact.ErrNoQuorum)

// Leaderless returns an error that matches [artifact.ErrNoQuorum] if this node has had no leader
// for a heartbeat timeout.
func (n *Node) Leaderless() error {
	since := n.LeaderLost()
	if since.IsZero() || time.Since(since) < n.core.timing.heartbeatTimeout() {
		return nil
	}
	return errLeaderless
}

// CutOff returns an error if this node has lost its leader and cannot expect a new leader soon.
// Unlike [Node.Leaderless], it returns nil while an election may still succeed. Once it returns an
// error, callers should stop waiting for entries to be committed.
func (n *Node) CutOff() error {
	// Do not wait for an election if the leader has been quiet for one timeout and too few voters
	// answer status polls.
	c := n.core
	last := c.raft.LastContact()
	quiet := !c.isLeader() && !last.IsZero() && time.Since(last) > c.timing.heartbeatTimeout()
	if quiet && n.Quorum().IsLost() {
		return errLeaderless
	}

	if !n.Proposer.shouldStopWaiting(time.Now()) {
		return nil
	}
	return n.Leaderless()
}
