package cluster

import (
	"slices"
	"time"

	"modmirror/replicate/peer"
)

// QuorumLoss describes why a node cannot commit. The zero value means that no problem is known. A
// commit can still fail, because a node needs a few seconds to notice that the quorum is lost.
type QuorumLoss struct {
	// Since is when the node noticed that it has no leader, or that it cannot reach the leader or a
	// majority of the voters.
	Since time.Time

	// Own is true if the fault appears to be local to this node, while the rest of the cluster
	// works. That is assumed if a peer reports that it can commit, or if no peer's host is
	// reachable at all. It is not assumed merely because peer processes have stopped or hang.
	Own bool
}

// QuorumLoss returns the reason why this node cannot commit, or the zero value if no problem is
// known. It uses only in-memory state and does not block.
func (c *Cluster) QuorumLoss() QuorumLoss {
	replica := c.config.Replica
	return c.config.Members.quorumLoss(replica.LeaderLost(), replica.ElectionTime())
}

// quorumLoss derives the QuorumLoss from Raft's state and the peers' statuses. leaderLost is the
// zero time if there is a leader.
func (m *Members) quorumLoss(leaderLost time.Time, election time.Duration) QuorumLoss {
	since := leaderLost
	if since.IsZero() {
		// According to Raft there is a leader, but this node may be unable to reach it. If the
		// leader's polls still arrive here, the leader is running and the fault is in this node's
		// connection. Otherwise the leader may simply have died.
		lead, _ := m.Leader()
		if s, _ := m.Seen(lead.ID); s.OneWay {
			return QuorumLoss{Since: s.Since, Own: true}
		}
		since = m.majorityLost()
	}

	if since.IsZero() {
		return QuorumLoss{}
	}
	return QuorumLoss{Since: since, Own: m.othersCommit(since, election) || m.isAlone()}
}

// isAlone reports whether this node appears to be cut off from the network, because the hosts of
// all other members are unreachable. A local network fault is then more likely than the failure of
// all those hosts. With only one other member, the two causes are equally likely, so isAlone
// reports false.
func (m *Members) isAlone() bool {
	others := m.all()
	return len(others) > 1 && !slices.ContainsFunc(others, func(s peer.Seen) bool { return !s.NoRoute })
}

// majorityLost returns the time at which the responding voters stopped being a majority, or zero if
// they still are one.
func (m *Members) majorityLost() time.Time {
	var voters int
	var failureTimes []time.Time
	for _, p := range m.peers() {
		if !p.Voter {
			continue
		}
		voters++
		if s, ok := m.Seen(p.ID); ok && s.Asked && !s.Healthy {
			failureTimes = append(failureTimes, s.Since)
		}
	}

	spare := Quorum{Voters: voters, Alive: voters}.Spare()
	if voters == 0 || len(failureTimes) <= spare {
		return time.Time{}
	}
	// The cluster tolerates as many failed voters as spare says, so the next failure after those
	// ended the majority.
	slices.SortFunc(failureTimes, time.Time.Compare)
	return failureTimes[spare]
}

// othersCommit reports whether a reachable peer can commit, although this node has been unable to
// since the given time. A peer's status counts only if, when it arrived, this node had been unable
// to commit for longer than an election takes, and the peer had been reachable for that long too.
// An earlier status may predate the loss of quorum, or may have arrived after a partition healed
// but before the leader reconnected.
func (m *Members) othersCommit(since time.Time, election time.Duration) bool {
	for _, entry := range m.all() {
		s, seen, ok := m.LastStatus(entry.ID)
		canCommit := s.ActiveLeader || s.Writes == "ok"
		if !ok || !seen.Healthy || !canCommit {
			continue
		}
		if seen.At.Sub(since) > election && seen.At.Sub(seen.Since) > election {
			return true
		}
	}
	return false
}
