package replicate

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/replicate/replicatetest"
)

// slowLog is a log on a slow disk, in a bubble of synctest.
type slowLog struct {
	logBackend
	delay atomic.Int64 // of each append, as a time.Duration
	fails atomic.Bool  // appends find the disk full, after the delay
}

func (s *slowLog) StoreLogs(ls []*raft.Log) error {
	time.Sleep(time.Duration(s.delay.Load()))
	if s.fails.Load() {
		return errNoSpace
	}
	return s.logBackend.StoreLogs(ls)
}

// slowCluster returns three voters on a fast network with the default timing. Node 0 leads.
func slowCluster(t *testing.T) (*cluster, *[3]slowLog) {
	c, logs := newDistantCluster(t), new([3]slowLog)
	c.net.way = func() time.Duration { return time.Millisecond }
	c.config = func(i int, conf *Config) {
		conf.HeartbeatTimeout, conf.CommitTimeout, conf.reconcileInterval = time.Second, 500*time.Millisecond, time.Second
		conf.TrailingLogs = 0
		conf.wrapLog = func(b logBackend) logBackend { logs[i].logBackend = b; return &logs[i] }
	}
	c.grow(3)
	if c.leader() != c.nodes[0] {
		t.Fatal("the founder does not lead")
	}
	return c, logs
}

// countCampaigns counts how often the nodes become candidates.
func countCampaigns(nodes []*Node) *atomic.Int64 {
	count := new(atomic.Int64)
	for _, n := range nodes {
		n.core.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
			if o.Data == raft.Candidate {
				count.Add(1)
			}
			return false
		}))
	}
	return count
}

// Followers whose appends take longer than the election timeout cause no election.
func TestSlowFollowers(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name       string
		slow, down []int
		delay      time.Duration
		fails      bool
	}{
		{name: "one", slow: []int{1}, delay: 3 * time.Second},
		{name: "both", slow: []int{1, 2}, delay: 3 * time.Second},
		{name: "both, a little", slow: []int{1, 2}, delay: 700 * time.Millisecond},
		{name: "one, and the other is down", slow: []int{1}, down: []int{2}, delay: 3 * time.Second},
		{name: "both, and their appends fail", slow: []int{1, 2}, delay: 3 * time.Second, fails: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c, logs := slowCluster(t)
				for _, i := range test.down {
					c.close(i)
				}
				lead := c.nodes[0]
				term, campaigns := lead.core.raft.CurrentTerm(), countCampaigns(c.nodes[:3-len(test.down)])
				for _, i := range test.slow {
					logs[i].delay.Store(int64(test.delay))
					logs[i].fails.Store(test.fails)
				}
				for range 12 {
					for _, n := range c.nodes {
						if n != nil && n.core.raft.State() == raft.Leader {
							n.core.raft.Barrier(0)
						}
					}
					time.Sleep(5 * time.Second)
				}
				// A failed append does not reset raft's timer, so a follower can be a candidate until it
				// takes the next heartbeat.
				elections := lead.core.raft.CurrentTerm() - term
				t.Logf("%d elections, %d campaigns", elections, campaigns.Load())
				if elections > 0 || campaigns.Load() > 0 && !test.fails {
					t.Error("want none")
				}
				for i := range logs {
					logs[i].delay.Store(0)
					logs[i].fails.Store(false)
				}
				time.Sleep(test.delay)
				if err := c.leader().SumDBs.TrustDatabase(t.Context(), replicatetest.NewDatabase(t, "a.example.org").Key); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A follower that is stuck in an append reports a leader that was elected meanwhile.
func TestBusyFollowerKnowsNewLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, logs := slowCluster(t)
		logs[2].delay.Store(int64(8 * time.Second))
		c.leader() // appends an entry
		time.Sleep(time.Second)
		logs[2].delay.Store(0)
		if err := c.nodes[0].Handover.Transfer(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if id, _, _ := c.nodes[2].Leader(); id != c.nodes[1].ID() {
			t.Errorf("Leader() = %q, want %q", id, c.nodes[1].ID())
		}
		time.Sleep(8 * time.Second)
	})
}
