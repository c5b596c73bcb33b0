package cluster

import (
	"slices"
	"time"
)

// QuorumLost returns when this node noticed that it has no leader, or that it cannot reach the
// leader or a majority of the voters. It returns the zero time if no such problem is known. A
// commit can still fail, because noticing takes a few seconds. QuorumLost does not block.
func (c *Cluster) QuorumLost() time.Time {
	return c.config.Members.quorumLost(c.config.Replica.LeaderLost())
}

// quorumLost combines Raft's state with the peers' statuses. leaderLost is the zero time if there
// is a leader.
func (m *Members) quorumLost(leaderLost time.Time) time.Time {
	if !leaderLost.IsZero() {
		return leaderLost
	}

	// Raft is content while the leader's heartbeats arrive, even if no proposal can reach it.
	lead, _ := m.Leader()
	if s, _ := m.Seen(lead.ID); s.OneWay {
		return s.Since
	}
	return m.majorityLost()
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
