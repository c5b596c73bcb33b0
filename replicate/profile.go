package replicate

import (
	"fmt"
	"path/filepath"
	"sync/atomic"
	"time"

	"modmirror/mirror/base/disk"
)

// A profile is a set of Raft timeouts that suits a type of network.
const (
	ProfileAuto = "auto" // selects lan or wan from the round-trip times to the other voters
	ProfileLAN  = "lan"  // detects a failed leader within 1 to 2 seconds
	ProfileWAN  = "wan"  // timeouts are wanFactor times as long, for distant voters
)

// wanFactor is the multiplier for Raft timeouts when voters are in different datacenters.
// Retransmitting a lost heartbeat takes at least one long round trip, which should not trigger an
// election.
const wanFactor = 5

// Thresholds of ProfileAuto. While the round trips are between the two limits, the profile does not
// change. It changes to wan quickly, because short timeouts cause needless elections. It changes
// back slowly, because long timeouts only delay a failover.
const (
	wanThreshold   = 30 * time.Millisecond // switch to wan if any voter's round trip exceeds this
	lanThreshold   = 25 * time.Millisecond // switch to lan if no voter's round trip exceeds this
	wanSwitchDelay = 5 * time.Second       // how long round trips must stay long before switching to wan
	lanSwitchDelay = time.Minute           // how long round trips must stay short before switching to lan
)

func profileOf(wan bool) string {
	if wan {
		return ProfileWAN
	}
	return ProfileLAN
}

// profileChooser decides between the lan and wan profiles for [ProfileAuto].
type profileChooser struct {
	wan   bool
	since time.Time // when the round trips began to favor the other profile; zero if they do not
}

// update takes the round-trip times to all other voters, and reports whether the chosen profile
// changed. A time of 0 means unknown and favors neither profile, so a node that is cut off keeps
// the current one.
func (c *profileChooser) update(now time.Time, trips []time.Duration) (changed bool) {
	anyFar := false
	allNear := len(trips) > 0
	for _, t := range trips {
		anyFar = anyFar || t > wanThreshold
		allNear = allNear && t > 0 && t <= lanThreshold
	}

	shouldSwitch := anyFar
	switchDelay := wanSwitchDelay
	if c.wan {
		shouldSwitch = allNear
		switchDelay = lanSwitchDelay
	}
	if !shouldSwitch {
		c.since = time.Time{}
		return false
	}

	if c.since.IsZero() {
		c.since = now
	}
	if now.Sub(c.since) < switchDelay {
		return false
	}

	c.wan = !c.wan
	c.since = time.Time{}
	return true
}

// profileFile stores the profile that ProfileAuto chose last, so that the node can reuse it after a
// restart: {"format":1,"profile":"wan"}. The file is only an optimization, so it is ignored if it
// is damaged or has a newer format.
const profileFile = "profile.json"

const profileFormat = 1

type profileRecord struct {
	Format  int    `json:"format"`
	Profile string `json:"profile"`
}

// readProfile returns the name of the timeout profile saved in dir, or "" if there is none.
func readProfile(dir string) (string, error) {
	var r profileRecord
	found, err := disk.ReadJSON(filepath.Join(dir, profileFile), &r)
	valid := r.Format == profileFormat && (r.Profile == ProfileLAN || r.Profile == ProfileWAN)
	if found && err == nil && !valid {
		err = fmt.Errorf("format %d, profile %.20q", r.Format, r.Profile)
	}
	if err != nil {
		return "", fmt.Errorf("read %s: %w", profileFile, err)
	}
	return r.Profile, nil
}

func writeProfile(dir, profile string) error {
	return disk.ReplaceJSON(filepath.Join(dir, profileFile), profileRecord{Format: profileFormat, Profile: profile})
}

// initialProfile returns the profile to start with. For ProfileAuto it returns the saved choice, or
// else decides based on [Config.FirstTrip].
func (c *Config) initialProfile() string {
	if c.Profile != ProfileAuto {
		return profileOf(c.Profile == ProfileWAN)
	}

	last, err := readProfile(c.Dir)
	if err != nil {
		c.Log.Warn("the saved Raft profile is unreadable and is chosen again", "err", err)
	}
	if last != "" {
		return last
	}
	return profileOf(c.FirstTrip > wanThreshold)
}

func (c *Config) heartbeatOf(profile string) time.Duration {
	if profile == ProfileWAN {
		return wanFactor * c.HeartbeatTimeout
	}
	return c.HeartbeatTimeout
}

// leaseOf returns the leader lease for a node that starts with the given profile. The lease is how
// long a leader may go without hearing from a quorum before it steps down. It is normally half the
// heartbeat timeout. raft sends heartbeats at intervals of 10% to 20% of that timeout.
//
// The lease cannot grow while raft is running (see [timing]). A node that may later switch from
// lan to wan therefore gets the longest lease that raft allows, a whole heartbeat timeout. This is
// long enough for round trips of half a second. It is also short enough that a disconnected leader
// steps down by the time the other voters replace it.
func (c *Config) leaseOf(profile string) time.Duration {
	lease := c.heartbeatOf(profile)
	if c.Profile == ProfileAuto && profile != ProfileWAN {
		return lease
	}
	return lease / 2
}

// timing is the node's current Raft profile. The leader's lease must not exceed the heartbeat
// timeout. It also never exceeds its value at startup, on which callers of [Node.Lease] rely.
//
//   - From lan to wan: a follower uses the longer timeout at once, which avoids needless elections.
//     A leader keeps sending heartbeats at the lan rate. At the wan rate, one every 0.5 to 1 s, its
//     short lease would expire.
//   - From wan to lan: the lease falls with the heartbeat timeout; see [setLease].
//
// Nodes may have different profiles, because raft is safe with any timing. A follower with a
// shorter timeout cannot depose a working leader either. It must win a pre-vote before it starts an
// election, and nodes that are in contact with the leader reject pre-votes.
type timing struct {
	lanTimeout time.Duration // the heartbeat timeout under the lan profile
	lease      time.Duration // the leader lease at startup, and its upper bound

	timeout atomic.Int64 // the heartbeat timeout, as a time.Duration
	wan     atomic.Bool
}

func newTiming(c *Config) *timing {
	profile := c.initialProfile()
	t := &timing{lanTimeout: c.HeartbeatTimeout, lease: c.leaseOf(profile)}
	t.wan.Store(profile == ProfileWAN)
	t.timeout.Store(int64(c.heartbeatOf(profile)))
	return t
}

func (t *timing) profile() string { return profileOf(t.wan.Load()) }

// heartbeatTimeout returns how long a follower waits for the leader before it starts an election.
func (t *timing) heartbeatTimeout() time.Duration { return time.Duration(t.timeout.Load()) }
