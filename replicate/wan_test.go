package replicate

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/replicatetest"
)

// way returns a one-way delay between datacenters: 40 ms, plus up to 200 ms of jitter. All
// connections have the same jitter for a quarter of a second, as on a shared line. One message in
// fifty is lost and resent.
func way() time.Duration {
	jitter := rand.New(rand.NewPCG(1, uint64(time.Now().UnixMilli()/250)))
	d := 40*time.Millisecond + time.Duration(jitter.Int64N(int64(200*time.Millisecond)))
	for rand.N(50) == 0 {
		d += 500 * time.Millisecond
	}
	return d
}

// newDistantCluster returns a cluster without nodes.
func newDistantCluster(t *testing.T) *cluster {
	c := &cluster{t: t, net: newNetwork(t)}
	c.net.way = way
	return c
}

// distantCluster is three voters in three zones.
func distantCluster(t *testing.T, profile string, trip func(string) (time.Duration, bool)) *cluster {
	c := newDistantCluster(t)
	c.config = func(i int, conf *Config) {
		conf.Profile, conf.Monitor = profile, fakeMonitor{trip: trip}
		conf.HeartbeatTimeout, conf.CommitTimeout, conf.reconcileInterval = time.Second, 250*time.Millisecond, time.Second
		conf.Self.Zone = fmt.Sprint("zone", i)
	}
	c.grow(3)
	return c
}

// elections writes for a while, and returns by how much the term rose.
func (c *cluster) elections(for_ time.Duration) uint64 {
	c.t.Helper()
	before := c.leader().core.raft.CurrentTerm()
	for i, end := 0, time.Now().Add(for_); time.Now().Before(end); i++ {
		key := replicatetest.NewDatabase(c.t, fmt.Sprintf("db%d-%d.example.org", before, i)).Key
		if err := c.nodes[i%3].SumDBs.TrustDatabase(c.t.Context(), key); err != nil {
			c.t.Logf("write %d: %v", i, err)
		}
		time.Sleep(5 * time.Second) // simulated time
	}
	return c.leader().core.raft.CurrentTerm() - before
}

// On such a network there is no election for ten minutes under wan. The same holds under auto once
// it has adapted, before and after a restart. Under lan there are elections.
func TestDistantVoters(t *testing.T) {
	t.Parallel()
	far := func(string) (time.Duration, bool) { return 80 * time.Millisecond, true }
	t.Run(ProfileWAN, func(t *testing.T) {
		simulate(t, func(t *testing.T) {
			if n := distantCluster(t, ProfileWAN, nil).elections(10 * time.Minute); n > 0 {
				t.Errorf("%d elections in ten minutes", n)
			}
		})
	})
	t.Run(ProfileLAN, func(t *testing.T) {
		simulate(t, func(t *testing.T) {
			n := distantCluster(t, ProfileLAN, nil).elections(10 * time.Minute)
			if t.Logf("%d elections", n); n == 0 {
				t.Error("no election in ten minutes: this network is too good to show anything")
			}
		})
	})
	t.Run(ProfileAuto, func(t *testing.T) {
		simulate(t, func(t *testing.T) {
			c := distantCluster(t, ProfileAuto, far)
			adapted := func() bool {
				for _, n := range c.nodes {
					if n.core.timing.profile() != ProfileWAN {
						return false
					}
				}
				return true
			}
			poll.WaitFor(t, "a change of the profile", adapted)
			if n := c.elections(10 * time.Minute); n > 0 {
				t.Errorf("%d elections in ten minutes with the lease of lan", n)
			}
			for i, n := range c.nodes {
				if n.core.timing.lease != time.Second {
					t.Errorf("node %d has the lease %v", i, n.core.timing.lease)
				}
				c.close(i)
				n := c.open(i)
				if n.core.timing.profile() != ProfileWAN || n.core.timing.lease != 2500*time.Millisecond {
					t.Errorf("node %d starts again with %s and the lease %v", i, n.core.timing.profile(), n.core.timing.lease)
				}
				c.registered(i)
			}
			if n := c.elections(10 * time.Minute); n > 0 {
				t.Errorf("%d elections in ten minutes after a restart", n)
			}
		})
	})
}

// A lan follower of a wan leader may start a pre-vote, but never raises the term.
func TestMixedProfiles(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	simulate(t, func(t *testing.T) {
		c := newDistantCluster(t)
		c.config = func(i int, conf *Config) {
			conf.Profile = []string{ProfileWAN, ProfileWAN, ProfileLAN}[i]
			conf.HeartbeatTimeout, conf.CommitTimeout, conf.reconcileInterval = time.Second, 3*time.Second, time.Second // the followers receive only heartbeats
		}
		c.grow(3)
		c.lead("a leader with wan", func(lead *Node) error {
			if lead != c.nodes[0] {
				return lead.Handover.Transfer(t.Context(), c.nodes[0].ID())
			}
			return nil
		})
		if n := c.elections(10 * time.Minute); n > 0 {
			t.Errorf("%d elections in ten minutes", n)
		}
	})
}

// A wan leader that is cut off stays in office beside its lan successor, but for less than one
// lease.
func TestOfficesOverlapByALease(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newDistantCluster(t)
		c.net.way = func() time.Duration { return time.Millisecond }
		c.config = func(i int, conf *Config) {
			conf.Profile = []string{ProfileWAN, ProfileLAN, ProfileLAN}[i]
			conf.HeartbeatTimeout, conf.CommitTimeout, conf.reconcileInterval = time.Second, 250*time.Millisecond, time.Second
		}
		c.grow(3)
		old, beside := c.nodes[0], time.Duration(0)
		for try := 0; beside <= 0; try++ { // after a split vote, the election may outlast the lease
			if try == 5 {
				t.Fatal("they are never in office beside each other: this shows nothing")
			}
			c.host(0).partition(false)
			c.lead("a leader with wan", func(lead *Node) error {
				if lead != old {
					return lead.Handover.Transfer(t.Context(), old.ID())
				}
				return nil
			})
			poll.WaitFor(t, "office", func() bool {
				return old.IsActiveLeader() && !c.nodes[1].IsActiveLeader() && !c.nodes[2].IsActiveLeader()
			})
			c.host(0).partition(true)
			var next, last time.Time
			for begin := time.Now(); time.Since(begin) < time.Minute; time.Sleep(time.Millisecond) {
				if next.IsZero() && (c.nodes[1].IsActiveLeader() || c.nodes[2].IsActiveLeader()) {
					next = time.Now()
				}
				if old.IsActiveLeader() {
					last = time.Now()
				}
			}
			if beside = last.Sub(next); next.IsZero() || beside >= old.Lease() {
				t.Errorf("one is in office until %v, and the next from %v on, with a lease of %v", last, next, old.Lease())
			}
		}
		c.host(0).partition(false)
	})
}

func TestChooser(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	begin := time.Now()
	for _, test := range []struct {
		name  string
		far   bool
		looks []time.Duration // round trips to one voter, one per second; the other voter takes 1 ms
		want  bool            // the expected value of far at the end
	}{
		{"near", false, looksOf(100, ms), false},
		{"far", false, looksOf(6, 31*ms), true},
		{"far for too short", false, looksOf(5, 31*ms), false},
		{"far, and not for one look", false, append(append(looksOf(5, 31*ms), 30*ms), looksOf(5, 31*ms)...), false},
		{"neither", false, looksOf(100, 30*ms), false},
		{"far, and near again", true, looksOf(61, 25*ms), false},
		{"near for too short", true, looksOf(60, 25*ms), true},
		{"near, and not for one look", true, append(append(looksOf(60, 25*ms), 26*ms), looksOf(60, 25*ms)...), true},
		{"far, and not so far", true, looksOf(200, 29*ms), true},
		{"silent", true, looksOf(200, 0), true},
		{"silent and near before", false, looksOf(200, 0), false},
	} {
		c := profileChooser{wan: test.far}
		for i, d := range test.looks {
			c.update(begin.Add(time.Duration(i)*time.Second), []time.Duration{ms, d})
		}
		if c.wan != test.want {
			t.Errorf("%s: far is %v", test.name, c.wan)
		}
	}
	c := profileChooser{wan: true}
	for i := range 200 {
		if c.update(begin.Add(time.Duration(i)*time.Second), nil) {
			t.Error("a node without other voters changes its profile")
		}
	}
}

func looksOf(n int, d time.Duration) (all []time.Duration) {
	for range n {
		all = append(all, d)
	}
	return all
}

// raft accepts every pair of timeouts that a change of profile can produce.
func TestPace(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, begin := range []string{ProfileLAN, ProfileWAN} {
			for _, then := range []string{ProfileLAN, ProfileWAN} {
				n := openNode(t, Config{Dir: t.TempDir(), Profile: ProfileAuto, FirstTrip: map[string]time.Duration{ProfileWAN: 31 * time.Millisecond}[begin], Network: newNetwork(t).stream("", "host")})
				if n.core.timing.profile() != begin {
					t.Fatalf("the profile is %s", n.core.timing.profile())
				}
				n.tuner.setProfile(then)
				for _, leads := range []bool{false, true} {
					n.tuner.setLeader(leads)
					want := map[string]time.Duration{"lan lan false": 1000, "lan lan true": 1000, "lan wan false": 5000, "lan wan true": 1000,
						"wan wan false": 5000, "wan wan true": 5000, "wan lan false": 1000, "wan lan true": 1000}[fmt.Sprint(begin, " ", then, " ", leads)]
					if got := n.core.raft.ReloadableConfig(); got.HeartbeatTimeout != want*time.Millisecond+timeoutPadding || got.ElectionTimeout != n.core.timing.heartbeatTimeout()+timeoutPadding {
						t.Errorf("from %s to %s, leader %v: heartbeat %v, election %v, want heartbeat %v", begin, then, leads, got.HeartbeatTimeout, got.ElectionTimeout, want*time.Millisecond)
					}
				}
				if got := n.core.timing.profile(); got != then {
					t.Errorf("the profile is %s, want %s", got, then)
				}
			}
		}
	})
}

// The round trip to a silent voter is unknown, because its last answers may have been slow.
func TestTripOfASilentVoter(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var known atomic.Bool
		c := &cluster{t: t, net: newNetwork(t)}
		c.config = func(i int, conf *Config) {
			conf.Monitor = fakeMonitor{trip: func(string) (time.Duration, bool) { return time.Second, known.Load() }}
		}
		c.grow(2)
		for want, ok := range map[time.Duration]bool{0: false, time.Second: true} {
			known.Store(ok)
			if got := c.leader().tuner.roundTrips(); len(got) != 1 || got[0] != want {
				t.Errorf("the round trips are %v, want %v", got, want)
			}
		}
	})
}

func TestInitialProfile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := Config{Dir: dir}
	c.setDefaults()
	check := func(what, profile string, first, lease time.Duration, want string) {
		t.Helper()
		c.Profile, c.FirstTrip = profile, first
		if got := c.initialProfile(); got != want || c.leaseOf(got) != lease {
			t.Errorf("%s: a start begins with %s and the lease %v, want %s and %v", what, got, c.leaseOf(got), want, lease)
		}
	}
	const s = time.Second
	check("not said", "", s, s/2, ProfileLAN)
	check("lan", ProfileLAN, s, s/2, ProfileLAN)
	check("wan", ProfileWAN, 0, 5*s/2, ProfileWAN)
	check("nothing known", ProfileAuto, 0, s, ProfileLAN)
	check("near", ProfileAuto, 30*time.Millisecond, s, ProfileLAN)
	check("far", ProfileAuto, 31*time.Millisecond, 5*s/2, ProfileWAN)
	if err := writeProfile(dir, ProfileWAN); err != nil {
		t.Fatal(err)
	}
	check("was wan", ProfileAuto, time.Millisecond, 5*s/2, ProfileWAN)
	check("was wan, and lan is configured", ProfileLAN, s, s/2, ProfileLAN)
	for _, text := range []string{"", "{", `{"format":2,"profile":"wan"}`, `{"format":1,"profile":"auto"}`} {
		if err := writeFile(dir+"/"+profileFile, []byte(text)); err != nil {
			t.Fatal(err)
		}
		if got, err := readProfile(dir); got != "" || err == nil || !strings.Contains(err.Error(), profileFile) {
			t.Errorf("readProfile of %q = %q, %v", text, got, err)
		}
		check("damaged", ProfileAuto, 0, s, ProfileLAN)
	}
	if got, err := readProfile(t.TempDir()); got != "" || err != nil {
		t.Errorf("readProfile of nothing = %q, %v", got, err)
	}
}

// Nodes that start in a slow moment return to the timeouts of lan without a restart or an election.
func TestSlowStartLeavesNoLongTimeouts(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := &cluster{t: t, net: newNetwork(t)}
		c.config = func(_ int, conf *Config) {
			conf.Profile, conf.FirstTrip = ProfileAuto, time.Second
			conf.Monitor = fakeMonitor{trip: func(string) (time.Duration, bool) { return 20 * time.Millisecond, true }}
			conf.HeartbeatTimeout, conf.CommitTimeout = time.Second, 250*time.Millisecond
			conf.reconcileInterval = time.Second
		}
		c.grow(3)

		if n := c.elections(lanSwitchDelay + 10*time.Second); n > 0 {
			t.Errorf("got %d elections, want none", n)
		}
		for i, n := range c.nodes {
			if got, want := n.core.raft.ReloadableConfig().HeartbeatTimeout, time.Second+timeoutPadding; got != want {
				t.Errorf("node %d has the heartbeat timeout %v, want %v", i, got, want)
			}
		}
	})
}
