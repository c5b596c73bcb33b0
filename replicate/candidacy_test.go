package replicate

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/mirrortest/poll"
)

// crampedLog is a log on a disk that can have room for terms and votes, but not for entries.
type crampedLog struct {
	logBackend
	full atomic.Bool
}

func (l *crampedLog) StoreLogs(entries []*raft.Log) error {
	if l.full.Load() {
		return errNoSpace
	}
	return l.logBackend.StoreLogs(entries)
}

// crampedCluster returns three voters. The first leads, and has shorter timeouts than the others.
func crampedCluster(t *testing.T) (*cluster, *[3]crampedLog) {
	logs := new([3]crampedLog)
	c := &cluster{t: t, net: newNetwork(t)}
	c.config = func(i int, conf *Config) {
		conf.Profile = []string{ProfileLAN, ProfileWAN, ProfileWAN}[i]
		conf.HeartbeatTimeout, conf.CommitTimeout = time.Second, 250*time.Millisecond
		conf.reconcileInterval = time.Second
		conf.wrapLog = func(b logBackend) logBackend { logs[i].logBackend = b; return &logs[i] }
	}
	c.grow(3)
	c.same()

	if c.leader() != c.nodes[0] {
		t.Fatal("the founder does not lead")
	}
	return c, logs
}

func TestLeaderThatCannotAppendIsReplaced(t *testing.T) {
	for name, test := range map[string]struct {
		handoverFails bool
		within        time.Duration
	}{
		"by a handover":  {false, time.Second},
		"by an election": {true, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c, logs := crampedCluster(t)
				full := c.nodes[0]
				if test.handoverFails {
					full.Handover.lock.Acquire(t.Context())
					defer full.Handover.lock.Release()
				}

				logs[0].full.Store(true)
				full.core.raft.Barrier(noTimeout)
				time.Sleep(test.within) // simulated time
				if !c.nodes[1].IsActiveLeader() && !c.nodes[2].IsActiveLeader() {
					t.Fatalf("no healthy node leads after %v, in term %d", test.within, full.core.raft.CurrentTerm())
				}

				logs[0].full.Store(false)
				poll.WaitFor(t, "an append", func() bool { return full.WritesPaused() == nil })
				c.same()
				if err := c.leader().Handover.Transfer(t.Context(), full.ID()); err != nil {
					t.Errorf("a transfer to the node that has room again: %v", err)
				}
				poll.WaitFor(t, "the node to lead again", full.IsActiveLeader)
			})
		})
	}
}

func TestLeaderIsElectedAfterAllDisksWereFull(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, logs := crampedCluster(t)
		for i := range logs {
			logs[i].full.Store(true)
		}
		c.nodes[0].core.raft.Barrier(noTimeout)
		time.Sleep(time.Minute) // simulated time
		if term := c.nodes[0].core.raft.CurrentTerm(); term > 20 {
			t.Errorf("the term is %d after a minute, want at most 20", term)
		}

		for i := range logs {
			logs[i].full.Store(false)
		}
		time.Sleep(30 * time.Second)
		if !c.nodes[0].IsActiveLeader() && !c.nodes[1].IsActiveLeader() && !c.nodes[2].IsActiveLeader() {
			t.Error("no node leads 30s after the disks have room again")
		}
	})
}

func TestVoterElectsNodeWhosePromotionItMissed(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 2)
		c.join(c.add(), false)
		leader, promoted := c.nodes[0], c.nodes[2]
		if c.leader() != leader {
			t.Fatal("the founder does not lead")
		}

		c.host(1).partition(true)
		promotion := leader.core.raft.AddVoter(raft.ServerID(promoted.ID()), raft.ServerAddress(c.addr(2)), 0, noTimeout)
		if err := promotion.Error(); err != nil {
			t.Fatal(err)
		}
		c.close(0)
		if got := c.nodes[1].core.voters(); len(got) != 2 {
			t.Fatalf("the partitioned node knows the voters %q, want two", got)
		}

		c.host(1).partition(false)
		c.publish("example.com/later", "v1.0.0")
		c.same()
	})
}
