package replicate

import "time"

// A profile is a set of Raft timeouts. It is fixed while the node runs.
const (
	ProfileAuto = "auto" // the same as ProfileLAN
	ProfileLAN  = "lan"  // replaces a failed leader within a few seconds, also between datacenters
	ProfileWAN  = "wan"  // timeouts are wanFactor times as long, for links that stall for seconds
)

const wanFactor = 5

// timing holds the timeouts of a node's profile.
//
// Nodes may have different profiles, because raft is safe with any timing. A follower with a
// shorter timeout cannot depose a working leader either. It must win a pre-vote before it starts an
// election, and nodes that are in contact with the leader reject pre-votes.
type timing struct {
	profile    string        // ProfileLAN or ProfileWAN
	lanTimeout time.Duration // the heartbeat timeout under the lan profile

	// lease is how long a leader may go without hearing from a quorum before it steps down. Under
	// lan it is a whole heartbeat timeout, the most that raft allows. With less, one retransmitted
	// packet to each distant follower would cause an election.
	lease time.Duration
}

func newTiming(c *Config) *timing {
	if c.Profile == ProfileWAN {
		return &timing{profile: ProfileWAN, lanTimeout: c.HeartbeatTimeout, lease: wanFactor * c.HeartbeatTimeout / 2}
	}
	return &timing{profile: ProfileLAN, lanTimeout: c.HeartbeatTimeout, lease: c.HeartbeatTimeout}
}

// heartbeatTimeout returns how long a follower waits for the leader before it starts an election.
func (t *timing) heartbeatTimeout() time.Duration {
	if t.profile == ProfileWAN {
		return wanFactor * t.lanTimeout
	}
	return t.lanTimeout
}
