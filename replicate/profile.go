package replicate

import (
	"context"
	"fmt"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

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
	farFrom   = 30 * time.Millisecond // switch to wan if any voter's round trip exceeds this
	nearUpTo  = 15 * time.Millisecond // switch to lan if no voter's round trip exceeds this
	farAfter  = 5 * time.Second
	nearAfter = time.Minute
)

func profileOf(far bool) string {
	if far {
		return ProfileWAN
	}
	return ProfileLAN
}

// profileChooser decides between the lan and wan profiles for [ProfileAuto].
type profileChooser struct {
	far   bool
	since time.Time // when the round trips began to favor the other profile; zero if they do not
}

// update takes the round-trip times to all other voters, and reports whether the chosen profile
// changed. A time of 0 means unknown and favors neither profile, so a node that is cut off keeps
// the current one.
func (c *profileChooser) update(now time.Time, trips []time.Duration) (changed bool) {
	anyFar, allNear := false, len(trips) > 0
	for _, t := range trips {
		anyFar = anyFar || t > farFrom
		allNear = allNear && t > 0 && t <= nearUpTo
	}

	wantsOther, after := anyFar, farAfter
	if c.far {
		wantsOther, after = allNear, nearAfter
	}
	if !wantsOther {
		c.since = time.Time{}
		return false
	}

	if c.since.IsZero() {
		c.since = now
	}
	if now.Sub(c.since) < after {
		return false
	}

	c.far = !c.far
	c.since = time.Time{}
	return true
}

// profileFile stores the profile that ProfileAuto chose last, so that the next boot can start with
// it: {"format":1,"profile":"wan"}. The file is only an optimization, so it is ignored if it is
// damaged or has a newer format.
const profileFile = "profile.json"

type profileRecord struct {
	Format  int    `json:"format"`
	Profile string `json:"profile"`
}

// readProfile returns the name of the timeout profile saved in dir, or "" if there is none.
func readProfile(dir string) (string, error) {
	var r profileRecord
	found, err := disk.ReadJSON(filepath.Join(dir, profileFile), &r)
	valid := r.Format == 1 && (r.Profile == ProfileLAN || r.Profile == ProfileWAN)
	if found && err == nil && !valid {
		err = fmt.Errorf("format %d, profile %.20q", r.Format, r.Profile)
	}
	if err != nil {
		return "", fmt.Errorf("read %s: %w", profileFile, err)
	}
	return r.Profile, nil
}

func writeProfile(dir, profile string) error {
	return disk.ReplaceJSON(filepath.Join(dir, profileFile), profileRecord{1, profile})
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
	return profileOf(c.FirstTrip > farFrom)
}

func (c *Config) heartbeatOf(profile string) time.Duration {
	if profile == ProfileWAN {
		return wanFactor * c.HeartbeatTimeout
	}
	return c.HeartbeatTimeout
}

// leaseOf returns the leader lease for a node that starts with the given profile. Normally it is
// half the heartbeat timeout. raft sends heartbeats at intervals of 10% to 20% of that timeout.
//
// The lease cannot change while raft runs (see [timing]). So if the node may later switch from lan
// to wan, the lease is the whole heartbeat timeout, the most that raft allows. A leader then
// tolerates round trips of half a second. If it is cut off, it still steps down by the time the
// others elect a new leader.
func (c *Config) leaseOf(profile string) time.Duration {
	lease := c.heartbeatOf(profile)
	if c.Profile == ProfileAuto && profile != ProfileWAN {
		return lease
	}
	return lease / 2
}

// timing is the node's current Raft profile. raft cannot change the leader's lease while it runs,
// and the lease must not exceed the heartbeat timeout. So a change of profile is only partial
// until the next boot:
//
//   - From lan to wan: a follower uses the longer timeout at once, which avoids needless elections.
//     A leader keeps sending heartbeats at the lan rate. At the wan rate, one every 0.5 to 1 s, its
//     short lease would expire.
//   - From wan to lan: the heartbeat timeout falls only to the lease, which is half its old value.
//
// Nodes may have different profiles, because raft is safe with any timing. A follower with a
// shorter timeout cannot depose the leader either: nodes that hear the leader reject its pre-vote.
type timing struct {
	base  time.Duration // the heartbeat timeout under the lan profile
	lease time.Duration // the leader lease, which is fixed at startup

	timeout atomic.Int64 // the heartbeat timeout, as a time.Duration
	wan     atomic.Bool
}

func newTiming(c *Config) *timing {
	profile := c.initialProfile()
	t := &timing{base: c.HeartbeatTimeout, lease: c.leaseOf(profile)}
	t.wan.Store(profile == ProfileWAN)
	t.timeout.Store(int64(c.heartbeatOf(profile)))
	return t
}

func (t *timing) profile() string { return profileOf(t.wan.Load()) }

// heartbeat returns how long a follower waits for the leader before it starts an election.
func (t *timing) heartbeat() time.Duration { return time.Duration(t.timeout.Load()) }

// slack is added to raft's timeouts so that [tuner.electNow] can trigger an election by removing it
// again.
const slack = time.Millisecond

// tuner changes raft's settings at run time.
type tuner struct {
	core   *raftCore
	config *Config

	mu    sync.Mutex // held while raft's settings are read, changed and written back
	leads bool       // whether this node is the leader; guarded by mu
}

func (t *tuner) tune(change func(rc *raft.ReloadableConfig)) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.tuneLocked(change)
}

func (t *tuner) tuneLocked(change func(rc *raft.ReloadableConfig)) error {
	rc := t.core.raft.ReloadableConfig()
	before := rc
	change(&rc)
	if rc == before {
		return nil
	}
	return t.core.raft.ReloadConfig(rc)
}

// electNow makes the only voter elect itself at once, instead of after one or two heartbeat
// timeouts. It does so by shortening the timeouts slightly. That makes raft check its timer, find
// that it has never heard from a leader, and become a candidate. Simply starting with very short
// timeouts would require a short lease, which could not be raised when a second node joins.
func (t *tuner) electNow() error {
	return t.tune(func(rc *raft.ReloadableConfig) {
		rc.HeartbeatTimeout, rc.ElectionTimeout = t.core.timing.heartbeat(), t.core.timing.heartbeat()
	})
}

func (t *tuner) setLeads(leads bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leads = leads
	t.updateTimeouts()
}

func (t *tuner) setProfile(profile string) {
	t.mu.Lock()
	defer t.mu.Unlock()

	timing := t.core.timing
	timing.wan.Store(profile == ProfileWAN)
	timing.timeout.Store(int64(max(t.config.heartbeatOf(profile), timing.lease)))
	t.updateTimeouts()
}

// updateTimeouts passes the current timing to raft. The caller holds mu.
func (t *tuner) updateTimeouts() {
	if t.config.Profile != ProfileAuto {
		// The timeouts of a fixed profile never change, and setting them again would undo electNow.
		return
	}

	election := t.core.timing.heartbeat()
	heartbeat := election
	if lease := t.core.timing.lease; t.leads && lease < heartbeat/2 {
		heartbeat = lease
	}

	err := t.tuneLocked(func(rc *raft.ReloadableConfig) {
		rc.HeartbeatTimeout, rc.ElectionTimeout = heartbeat+slack, election+slack
	})
	if err != nil {
		t.config.Log.Error("change raft's timeouts", "heartbeat", heartbeat+slack, "err", err)
	}
}

// adapt reconsiders the profile once a second, based on the round-trip times to the other voters.
// It returns when ctx is done.
func (t *tuner) adapt(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()

	c, timing := t.config, t.core.timing
	chooser := profileChooser{far: timing.wan.Load()}
	saved, err := readProfile(c.Dir)

	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		trips := t.trips()
		changed := chooser.update(time.Now(), trips)
		profile := profileOf(chooser.far)
		if changed {
			t.setProfile(profile)
			c.Log.Info("the Raft profile changes, because the round trips to the other voters have changed",
				"profile", profile, "trips", trips,
				"heartbeat", timing.heartbeat(), "lease", timing.lease, "lease_of_next_start", c.leaseOf(profile))
		}

		unsaved := err != nil || saved != profile
		if unsaved && len(trips) > 0 && t.core.guard.Failed() == nil {
			if err = writeProfile(c.Dir, profile); err != nil {
				c.Log.Debug("save the Raft profile", "err", err)
			}
			saved = profile
		}
	}
}

// trips returns the round-trip times to the other voters. It returns 0 for an unresponsive voter,
// whose last responses may have been slow only because it was failing.
func (t *tuner) trips() (all []time.Duration) {
	for _, id := range t.core.voters() {
		if id != t.core.id {
			trip, ok := t.config.Monitor.Trip(id)
			if !ok {
				trip = 0
			}
			all = append(all, trip)
		}
	}
	return all
}
