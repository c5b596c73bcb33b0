package replicate

import (
	"fmt"
	"math/rand/v2"
	"strings"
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

// A link that stalls for more than a second causes elections under lan, but not under wan.
func TestStallingLink(t *testing.T) {
	t.Parallel()
	for profile, wantElections := range map[string]bool{ProfileLAN: true, ProfileWAN: false} {
		t.Run(profile, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := newDistantCluster(t)
				c.net.way = func() time.Duration {
					const stall = 1200 * time.Millisecond // in the middle of each minute
					if into := time.Since(time.Now().Truncate(time.Minute)) - 30*time.Second; into >= 0 && into < stall {
						return stall - into + way()
					}
					return way()
				}
				c.config = func(_ int, conf *Config) {
					conf.Profile = profile
					conf.HeartbeatTimeout, conf.CommitTimeout, conf.reconcileInterval = time.Second, 250*time.Millisecond, time.Second
				}
				c.grow(3)

				if n := c.elections(10 * time.Minute); (n > 0) != wantElections {
					t.Errorf("got %d elections in ten minutes, want any: %t", n, wantElections)
				}
			})
		})
	}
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

// A wan leader that is cut off stays in office beside the next, lan leader, but for less than one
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

func TestTimeoutsOfProfiles(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		configured, reported string
		timeout, lease       time.Duration
	}{
		{ProfileAuto, ProfileLAN, time.Second, time.Second},
		{ProfileLAN, ProfileLAN, time.Second, time.Second},
		{ProfileWAN, ProfileWAN, 5 * time.Second, 2500 * time.Millisecond},
	} {
		t.Run(test.configured, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				// Earlier releases saved the profile that they had chosen.
				dir := t.TempDir()
				if err := openNode(t, Config{Dir: dir}).Close(); err != nil {
					t.Fatal(err)
				}
				if err := writeFile(dir+"/profile.json", []byte(`{"format":1,"profile":"wan"}`)); err != nil {
					t.Fatal(err)
				}

				n, err := Open(t.Context(), Config{Dir: dir, Profile: test.configured})
				if err != nil {
					t.Fatal(err)
				}
				defer n.Close()

				if st, err := n.Status(t.Context()); err != nil || st.Profile != test.reported {
					t.Errorf("the status has the profile %q, %v; want %q", st.Profile, err, test.reported)
				}
				got := n.core.raft.ReloadableConfig()
				if got.HeartbeatTimeout != test.timeout || got.ElectionTimeout != test.timeout || n.Lease() != test.lease {
					t.Errorf("heartbeat timeout %v, election timeout %v, lease %v; want %v, the same, %v",
						got.HeartbeatTimeout, got.ElectionTimeout, n.Lease(), test.timeout, test.lease)
				}
			})
		})
	}
}

// A rolling upgrade passes through these mixtures, because earlier releases chose wan by themselves.
func TestMixedProfilesKeepAndReplaceTheLeader(t *testing.T) {
	t.Parallel()
	for _, profiles := range [][]string{ // the leader's is the first
		{ProfileWAN, ProfileWAN, ProfileAuto},
		{ProfileWAN, ProfileAuto, ProfileAuto},
		{ProfileAuto, ProfileWAN, ProfileWAN},
		{ProfileAuto, ProfileAuto, ProfileWAN},
	} {
		t.Run(strings.Join(profiles, ","), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := newDistantCluster(t)
				c.net.way = func() time.Duration { return 100 * time.Millisecond }
				c.config = func(i int, conf *Config) {
					conf.Profile = profiles[i]
					conf.HeartbeatTimeout, conf.CommitTimeout, conf.reconcileInterval = 0, 0, 0 // the defaults
				}
				c.grow(3)
				if c.leader() != c.nodes[0] {
					t.Fatal("the founder does not lead")
				}

				if n := c.elections(5 * time.Minute); n > 0 {
					t.Errorf("got %d elections in five minutes, want none", n)
				}

				c.close(0)
				c.publish("example.com/after", "v1.0.0")
			})
		})
	}
}

func TestOnlyAFailoverIsReported(t *testing.T) {
	simulate(t, func(t *testing.T) {
		reported := make(chan string, 10)
		c := &cluster{t: t, net: newNetwork(t)}
		c.config = func(_ int, conf *Config) { conf.OnFailover = func(id string) { reported <- id } }
		c.grow(3)

		c.lead("a handover", func(lead *Node) error { return lead.Handover.Transfer(t.Context(), c.nodes[1].ID()) })
		c.publishAt(2, "example.com/handed", "v1.0.0")
		c.host(2).partition(true)
		time.Sleep(10 * time.Second) // simulated time
		c.host(2).partition(false)
		c.publishAt(2, "example.com/back", "v1.0.0")
		if len(reported) > 0 {
			t.Fatalf("%s is reported after a handover and a follower's partition, want no report", <-reported)
		}

		old := c.nodes[1].ID()
		c.close(1)
		for range 2 {
			select {
			case got := <-reported:
				if got != old {
					t.Errorf("%s is reported, want %s", got, old)
				}
			case <-time.After(longEnough):
				t.Fatal("a follower does not report the failover")
			}
		}
	})
}
