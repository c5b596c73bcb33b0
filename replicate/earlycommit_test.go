package replicate

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
)

// A follower may apply an entry as soon as it has stored it, if it and the leader are a quorum. The
// tests in this file check the two conditions that make this early commit safe, and that the leader
// allows for a follower that is ahead of it.

// stallingDisk counts a node's writes to its log and catalog, and can keep them from starting.
type stallingDisk struct {
	writes  atomic.Int64
	resumed atomic.Pointer[chan struct{}] // writes wait until it is closed; may be nil
}

func (d *stallingDisk) beforeWrite(string) error {
	d.writes.Add(1)
	if resumed := d.resumed.Load(); resumed != nil {
		<-*resumed
	}
	return nil
}

// stallingCluster is an idle cluster on stalling disks. Node 0 leads, and the nonvoters come last.
type stallingCluster struct {
	*cluster
	disks []stallingDisk
}

func newStallingCluster(t *testing.T, voters, nonvoters int) stallingCluster {
	disks := make([]stallingDisk, voters+nonvoters)
	c := &cluster{t: t, net: newNetwork(t)}
	c.config = func(i int, conf *Config) { conf.BeforeWrite = disks[i].beforeWrite }
	c.grow(voters)
	for range nonvoters {
		c.join(c.add(), false)
	}

	time.Sleep(10 * time.Second) // simulated time
	if !c.nodes[0].IsActiveLeader() {
		t.Fatal("node 0 does not lead")
	}
	return stallingCluster{cluster: c, disks: disks}
}

const stalledModule = "example.com/stalled"

// proposeWhileStalled proposes an entry on the leader while the given nodes cannot write. It calls
// check once the entry has got as far as it can. Then the disks resume, and all nodes must apply it.
func (c stallingCluster) proposeWhileStalled(stalled []int, check func()) {
	resumed := make(chan struct{})
	for i := range c.disks {
		c.disks[i].writes.Store(0)
	}
	for _, i := range stalled {
		c.disks[i].resumed.Store(&resumed)
	}

	var proposing sync.WaitGroup
	proposing.Go(func() {
		l := artifact.Listing{Path: stalledModule, Listed: time.Now().UTC().Truncate(time.Second)}
		if err := c.nodes[0].Publisher.PublishListing(c.t.Context(), l); err != nil {
			c.t.Errorf("PublishListing: %v", err)
		}
	})
	time.Sleep(2 * time.Second) // simulated time
	check()

	close(resumed)
	proposing.Wait()
	for i := range c.nodes {
		poll.WaitFor(c.t, fmt.Sprintf("the entry on node %d", i), func() bool { return c.hasApplied(i) })
	}
}

func (c stallingCluster) hasApplied(i int) bool {
	l, err := c.nodes[i].Catalog.Listing(c.t.Context(), stalledModule)
	if err != nil && !artifact.IsAbsent(err) {
		c.t.Errorf("read the catalog of node %d: %v", i, err)
	}
	return !l.Listed.IsZero()
}

// The Raft algorithm lets a leader send an entry while it writes it. If a release of raft does
// that, the early commit must go: a follower would apply an entry that only its own disk has.
func TestLeaderStoresEntryBeforeSendingIt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newStallingCluster(t, 3, 0)

		c.proposeWhileStalled([]int{0}, func() {
			if c.disks[0].writes.Load() == 0 {
				t.Error("the leader has not begun to write the entry")
			}
			for _, i := range []int{1, 2} {
				if writes := c.disks[i].writes.Load(); writes > 0 || c.hasApplied(i) {
					t.Errorf("before the leader's fsync, node %d has made %d writes, and applied the entry: %v; want neither",
						i, writes, c.hasApplied(i))
				}
			}
		})
	})
}

// Only the leader and the last node can store the entry, and they are no quorum.
func TestNoNodeAppliesEntryBeforeQuorumHasIt(t *testing.T) {
	for _, test := range []struct {
		name              string
		voters, nonvoters int
		stalled           []int
	}{
		{"a nonvoter", 3, 1, []int{1, 2}},
		{"a follower among four voters", 4, 0, []int{1, 2}},
		{"a follower among five voters", 5, 0, []int{1, 2, 3}},
	} {
		t.Run(test.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c := newStallingCluster(t, test.voters, test.nonvoters)
				last := len(c.nodes) - 1

				c.proposeWhileStalled(test.stalled, func() {
					if c.disks[last].writes.Load() == 0 {
						t.Errorf("node %d has not received the entry", last)
					}
					for i := range c.nodes {
						if c.hasApplied(i) {
							t.Errorf("node %d has applied an entry that only nodes 0 and %d have stored", i, last)
						}
					}
				})
			})
		})
	}
}

// restartAheadOfLeader restarts the last node of three with support for the newest feature level,
// which the others have already. From then on their catalogs are slow, so the returned node applies
// its registration and the new level before the leader does. The publication has the others' acks.
func restartAheadOfLeader(t *testing.T) (ahead *Node, p artifact.Publication) {
	var slow atomic.Bool
	delayCatalog := func(what string) error {
		if slow.Load() && what == "write the catalog" {
			time.Sleep(200 * time.Millisecond) // simulated time
		}
		return nil
	}

	level := 1
	c := &cluster{t: t, net: newNetwork(t)}
	c.config = func(i int, conf *Config) {
		conf.level = level
		if i < 2 {
			conf.BeforeWrite = delayCatalog
		}
	}
	c.grow(3)

	level = catalog.NewestLevel
	for i := range 2 {
		c.close(i)
		c.open(i)
		c.registered(i)
	}
	c.close(2)
	p = c.prepared(1)[0]

	slow.Store(true)
	ahead = c.open(2)
	poll.WaitFor(t, "the registration", func() bool { return knows(t, ahead, ahead.Registration.Self()) })
	return ahead, p
}

func TestLeaderAcceptsCommandOfLevelThatItHasNotApplied(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ahead, _ := restartAheadOfLeader(t)

		if err := ahead.Proposer.Audit(t.Context(), someAudit()); err != nil {
			t.Errorf("Audit: %v", err)
		}
	})
}

func TestLeaderAcceptsAckOfStartThatItHasNotApplied(t *testing.T) {
	simulate(t, func(t *testing.T) {
		ahead, p := restartAheadOfLeader(t)

		p.Acks = p.Acks[:1] // a quorum only together with the ack of the restarted node
		if _, err := ahead.Publisher.ProposeManifest(t.Context(), p); err != nil {
			t.Errorf("Publish: %v", err)
		}
	})
}
