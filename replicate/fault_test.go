package replicate

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/replicatetest"
)

// A leader that cannot write hands the leadership over at once, and does not get it back. The
// cluster accepts new entries, and the stopped node still serves reads.
func TestLeaderThatCannotWrite(t *testing.T) {
	t.Parallel()
	// Without a handover there would be no other leader in the time of this test.
	const heartbeat = 2 * longEnough
	for name, fail := range map[string]func(n *Node, f *faulty){
		"another part's disk": func(n *Node, _ *faulty) { n.core.guard.StopWrites(errDisk) },
		"the log's fsync": func(n *Node, f *faulty) {
			f.fail.Store(true)
			go n.core.raft.Barrier(0) // the next write
		},
		"raft steps down first": func(n *Node, f *faulty) {
			n.Handover.lock <- struct{}{} // holds the handover back
			f.fail.Store(true)
			n.core.raft.Barrier(0).Error()
			synctest.Wait()
			<-n.Handover.lock
		},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				var logs [3]faulty
				c := &cluster{t: t, net: newNetwork(t)}
				c.config = func(i int, conf *Config) {
					conf.wrapLog, conf.hungLimit, conf.HeartbeatTimeout = withFaults(&logs[i]), 500*time.Millisecond, heartbeat
				}
				c.grow(3)
				want := c.publish("example.com/a", "v1.0.0")
				c.same()
				lead := c.leader()
				at := 0
				for i, n := range c.nodes {
					if n == lead {
						at = i
					}
				}
				fail(lead, &logs[at])
				poll.WaitFor(t, "fault", func() bool { return lead.core.guard.Failed() != nil })
				next := lead
				poll.WaitFor(t, "another leader", func() bool {
					for _, n := range c.nodes {
						if n != lead && n.core.raft.State() == raft.Leader {
							next = n
						}
					}
					return next != lead
				})
				c.nodes[at] = nil
				c.publish("example.com/b", "v1.0.0")
				if got, err := lead.Catalog.Manifest(t.Context(), want.Module); err != nil || !sameParts(got, want) {
					t.Errorf("Manifest() of the node that stopped = %+v, %v", got, err)
				}
				if st, err := lead.Status(t.Context()); err != nil || st.Fault == "" || st.Role != "shutdown" {
					t.Errorf("Status() of the node that stopped = %+v, %v", st, err)
				}
				if st, _ := next.Status(t.Context()); st.Role != "leader" && c.leader() == lead {
					t.Errorf("the node that stopped leads again: %+v", st)
				}
				if err := lead.SumDBs.TrustDatabase(t.Context(), replicatetest.NewDatabase(t, "other.example.org").Key); !errors.Is(err, artifact.ErrUnavailable) {
					t.Errorf("a write at the node that stopped: %v, want ErrUnavailable", err)
				}
			})
		})
	}
}

// A leader whose log hangs is replaced, and catches up as a follower when the disk recovers. Three
// nodes that share a hanging disk recover too.
func TestHangPasses(t *testing.T) {
	t.Parallel()
	for _, hang := range []int{1, 3} {
		t.Run(fmt.Sprintf("%d of 3", hang), func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				var logs [3]faulty
				c := &cluster{t: t, net: newNetwork(t)}
				c.config = func(i int, conf *Config) {
					conf.wrapLog, conf.hungLimit, conf.HeartbeatTimeout = withFaults(&logs[i]), 500*time.Millisecond, time.Second
					conf.Health = disk.NewHealth()
					conf.Health.OnFailure(func(err error) { t.Errorf("a disk that hangs counts as failed: %v", err) })
				}
				c.grow(3)
				c.publish("example.com/a", "v1.0.0")
				c.same()
				lead, gate := c.leader(), make(chan struct{})
				for i, n := range c.nodes {
					if n == lead || hang == 3 {
						logs[i].mu.Lock()
						logs[i].gate = gate
						logs[i].mu.Unlock()
					}
				}
				key := replicatetest.NewDatabase(t, "other.example.org").Key
				for _, n := range c.nodes { // another one may lead by now
					go n.SumDBs.TrustDatabase(t.Context(), key) // the result does not matter
				}
				poll.WaitFor(t, "a node notices", func() bool {
					i := slices.IndexFunc(c.nodes, func(n *Node) bool { return n.core.conns.Paused() })
					if i >= 0 {
						lead = c.nodes[i]
					}
					return i >= 0
				})
				if lead.IsActiveLeader() {
					t.Error("a node whose disk hangs believes that it leads")
				}
				if hang == 1 {
					poll.WaitFor(t, "another leader", func() bool {
						return slices.ContainsFunc(c.nodes, func(n *Node) bool { return n != lead && n.core.raft.State() == raft.Leader })
					})
				}
				if err := lead.SumDBs.TrustDatabase(t.Context(), key); !errors.Is(err, artifact.ErrUnavailable) {
					t.Errorf("a write while the disk hangs: %v, want ErrUnavailable", err)
				}
				close(gate)
				c.publish("example.com/b", "v1.0.0")
				c.same()
			})
		})
	}
}

// If a write to the leader's log is slow, another node takes over before the write ends.
func TestStepAside(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var logs [3]faulty
		c := &cluster{t: t, net: newNetwork(t)}
		c.config = func(i int, conf *Config) { conf.wrapLog = withFaults(&logs[i]) }
		c.grow(3)
		c.publish("example.com/a", "v1.0.0")
		c.same()
		lead, gate := c.leader(), make(chan struct{})
		at := slices.Index(c.nodes, lead)
		next := c.nodes[(at+1)%3]
		before := logs[at].written()
		logs[at].mu.Lock()
		logs[at].gate = gate
		logs[at].mu.Unlock()
		go lead.SumDBs.TrustDatabase(t.Context(), replicatetest.NewDatabase(t, "other.example.org").Key) // the result does not matter
		poll.WaitFor(t, "the write", func() bool { return logs[at].written() > before })
		aside := make(chan error, 1)
		go func() { aside <- lead.Handover.StepAside(t.Context(), next.dir.id.Node) }()
		poll.WaitFor(t, "another leader", next.IsActiveLeader)
		if lead.IsActiveLeader() {
			t.Error("the node that stepped aside believes that it leads")
		}
		close(gate)
		if err := <-aside; err != nil {
			t.Error(err)
		}
		c.publish("example.com/b", "v1.0.0")
		c.same()
	})
}
