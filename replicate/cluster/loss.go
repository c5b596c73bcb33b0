package cluster

import (
	"slices"
	"time"

	"modmirror/replicate/peer"
)

// QuorumLoss describes why a node can commit nothing. The zero value means that it knows of no
// obstacle. A commit can still fail then, because a node needs a few seconds to notice a loss.
type QuorumLoss struct {
	// Since is when the node noticed that it hears no leader, or cannot reach the leader or a
	// majority of the voters.
	Since time.Time

	// Own is true if the fault seems to be this node's own, and the rest of the cluster works. The
	// evidence is a peer that can commit, or that no peer's machine is reachable at all. A peer that
	// has stopped or hangs is no evidence.
	Own bool
}

// QuorumLoss reports whether this node can commit. It answers from memory, and never waits.
func (c *Cluster) QuorumLoss() QuorumLoss {
	replica := c.config.Replica
	return c.config.Members.quorumLoss(replica.LeaderLost(), replica.ElectionTime())
}

// quorumLoss combines Raft's knowledge with the statuses. leaderLost is zero if there is a leader.
func (m *Members) quorumLoss(leaderLost time.Time, election time.Duration) QuorumLoss {
	since := leaderLost
	if since.IsZero() {
		// A dead leader is silent too, before Raft notices. So only a one-way link counts.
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

// isAlone reports whether the machines of all other members are unreachable. One broken link is then
// more likely than the loss of all those machines. With only one other member, the two causes are
// equally likely, so isAlone reports false.
func (m *Members) isAlone() bool {
	others := m.all()
	return len(others) > 1 && !slices.ContainsFunc(others, func(s peer.Seen) bool { return !s.NoRoute })
}

// majorityLost returns since when too many voters have been silent to store a blob, or zero.
func (m *Members) majorityLost() time.Time {
	var voters int
	var silent []time.Time
	for _, p := range m.peers() {
		if !p.Voter {
			continue
		}
		voters++
		if s, ok := m.Seen(p.ID); ok && s.Asked && !s.Healthy {
			silent = append(silent, s.Since)
		}
	}

	spare := Quorum{Voters: voters, Alive: voters}.Spare()
	if voters == 0 || len(silent) <= spare {
		return time.Time{}
	}
	slices.SortFunc(silent, time.Time.Compare)
	return silent[spare]
}

// othersCommit reports whether a reachable peer can commit, although this node has been unable to
// since the given time. The peer must say so for longer than an election: its status may predate
// the loss, and after a partition it may answer before the leader has connected again.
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
