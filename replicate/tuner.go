package replicate

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// tuner changes raft's settings at run time. Its main job is to switch between two profiles of
// timeouts: "lan" for nearby voters, and "wan" for distant voters. See [timing].
type tuner struct {
	core   *raftCore
	config *Config

	mu       sync.Mutex // held while raft's settings are read, changed and written back
	isLeader bool       // whether this node is the leader; guarded by mu
}

// timeoutPadding is added to raft's timeouts so that [tuner.electNow] has room to shorten them.
// Shortening the timeouts makes raft check immediately whether an election is due.
const timeoutPadding = time.Millisecond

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

// electNow makes the voter of a single-node cluster elect itself at once, instead of after one or
// two heartbeat timeouts. It does so by shortening the timeouts slightly. That makes raft check its
// timer, find that it has never heard from a leader, and become a candidate. Starting with very
// short timeouts is not an option. The leader lease must not exceed them, and raft could not
// lengthen the lease when a second node joins.
func (t *tuner) electNow() error {
	return t.tune(func(rc *raft.ReloadableConfig) {
		rc.HeartbeatTimeout = t.core.timing.heartbeatTimeout()
		rc.ElectionTimeout = t.core.timing.heartbeatTimeout()
	})
}

func (t *tuner) setLeader(isLeader bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.isLeader = isLeader
	t.updateTimeouts()
}

func (t *tuner) setProfile(profile string) {
	t.mu.Lock()
	defer t.mu.Unlock()

	timing := t.core.timing
	timing.wan.Store(profile == ProfileWAN)
	timing.timeout.Store(int64(t.config.heartbeatOf(profile)))
	setLease(t.core.raft, min(timing.lease, timing.heartbeatTimeout()))
	t.updateTimeouts()
}

// updateTimeouts sets raft's heartbeat and election timeouts to those of the current profile, "lan"
// or "wan". The caller holds mu.
func (t *tuner) updateTimeouts() {
	if t.config.Profile != ProfileAuto {
		// The timeouts of a fixed profile never change. Setting them again would only add back the
		// padding that electNow has removed.
		return
	}

	election := t.core.timing.heartbeatTimeout()
	heartbeat := election
	// raft derives the interval between a leader's heartbeats from the heartbeat timeout. After a
	// switch from lan to wan, that interval would be too long to renew the leader's lease, whose
	// length cannot grow until the node restarts.
	if lease := t.core.timing.lease; t.isLeader && lease < heartbeat/2 {
		heartbeat = lease
	}

	err := t.tuneLocked(func(rc *raft.ReloadableConfig) {
		rc.HeartbeatTimeout = heartbeat + timeoutPadding
		rc.ElectionTimeout = election + timeoutPadding
	})
	if err != nil {
		t.config.Log.Error("change raft's timeouts", "heartbeat", heartbeat+timeoutPadding, "err", err)
	}
}

// adapt chooses between the "lan" and "wan" profiles of Raft timeouts once a second, based on the
// round-trip times to the other voters. It returns when ctx is done.
func (t *tuner) adapt(ctx context.Context) {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()

	config := t.config
	timing := t.core.timing
	chooser := profileChooser{wan: timing.wan.Load()}
	saved, fileErr := readProfile(config.Dir)

	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}

		trips := t.roundTrips()
		changed := chooser.update(time.Now(), trips)
		profile := profileOf(chooser.wan)
		if changed {
			t.setProfile(profile)
			config.Log.Info("the Raft profile changes, because the round trips to the other voters have changed",
				"profile", profile, "trips", trips,
				"heartbeat", timing.heartbeatTimeout(), "lease", timing.lease,
				"lease_of_next_start", config.leaseOf(profile))
		}

		// Save the profile for the next start. A failed write is retried on the next tick.
		unsaved := fileErr != nil || saved != profile
		if unsaved && len(trips) > 0 && t.core.guard.Failed() == nil {
			if fileErr = writeProfile(config.Dir, profile); fileErr != nil {
				config.Log.Debug("save the Raft profile", "err", fileErr)
			}
			saved = profile
		}
	}
}

// roundTrips returns the round-trip times to the other voters. The time is 0, meaning unknown, for
// an unresponsive voter. Its last measurement is not used, because a failing node can be slow even
// if it is nearby.
func (t *tuner) roundTrips() (all []time.Duration) {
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
