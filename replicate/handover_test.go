package replicate

import (
	"errors"
	"reflect"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/replicatetest"
)

// stallFollower makes the leader's replication goroutine for node 1 wait for 20 s.
func stallFollower(c *cluster, logs *[3]slowLog) {
	logs[1].delay.Store(int64(20 * time.Second))
	for range 5 { // more entries than a pipeline holds
		c.leader()
		time.Sleep(10 * time.Millisecond)
	}
	logs[1].delay.Store(0)
}

// leadAgain makes node 0 lose its lease, and then win the next election.
func leadAgain(c *cluster) {
	c.host(0).partition(true)
	time.Sleep(30 * time.Second)
	c.host(0).partition(false)
	time.Sleep(30 * time.Second)
	if lead := c.leader(); lead != c.nodes[0] {
		if err := lead.Handover.Transfer(c.t.Context(), c.nodes[0].ID()); err != nil {
			c.t.Fatal(err)
		}
	}
	poll.WaitFor(c.t, "leadership of node 0", func() bool { return c.nodes[0].core.raft.State() == raft.Leader })
}

// Handovers to a voter that does not keep up fail, and never stop writes.
func TestHandoverToStalledVoter(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, logs := slowCluster(t)
		lead := c.nodes[0]
		stallFollower(c, logs)
		for range 3 {
			if err := lead.Handover.Transfer(t.Context(), c.nodes[1].ID()); !errors.Is(err, artifact.ErrUnavailable) {
				t.Fatalf("TransferLeadershipTo() = %v, want ErrUnavailable", err)
			}
			time.Sleep(10 * time.Millisecond)
			if err := lead.core.barrier(t.Context()); err != nil {
				t.Errorf("a write after the handover: %v", err)
			}
		}
		leadAgain(c)
		if err := lead.core.barrier(t.Context()); err != nil {
			t.Errorf("a write in a later term: %v", err)
		}
	})
}

// A second transfer in one term starts only when the voter has a newer entry than at the first.
func TestRepeatedHandoverNeedsNewEntry(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, _ := slowCluster(t)
		lead, h := c.nodes[0], c.nodes[0].Handover
		h.lastAttemptTerm, h.lastAttemptIndex = lead.core.raft.CurrentTerm(), lead.core.raft.LastIndex()
		term, index := h.lastAttemptTerm, h.lastAttemptIndex
		if err := lead.Handover.Transfer(t.Context(), c.nodes[1].ID()); err != nil {
			t.Fatal(err)
		}
		var entry raft.Log
		if err := c.leader().dir.store.GetLog(index+1, &entry); err != nil || entry.Term != term {
			t.Errorf("entry %d is of term %d, %v; want term %d", index+1, entry.Term, err, term)
		}
	})
}

// A node whose raft is stuck in a transfer gives the leadership away by itself.
func TestStuckTransfer(t *testing.T) {
	t.Parallel()
	for _, when := range []string{"while it leads", "before it is elected"} {
		t.Run(when, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c, _ := slowCluster(t)
				stuck := c.nodes[0]
				// The real fault leaves goroutines that never end, so this sets only the flag that they hold.
				flag := reflect.ValueOf(stuck.core.raft).Elem().FieldByName("leaderState").FieldByName("leadershipTransferInProgress")
				atomic.StoreInt32((*int32)(flag.Addr().UnsafePointer()), 1)
				if when == "before it is elected" {
					leadAgain(c)
					time.Sleep(5 * time.Second)
					if stuck.core.raft.State() == raft.Leader {
						t.Error("the stuck node leads for as long as no client writes")
					}
				}
				begin := time.Now()
				if err := stuck.SumDBs.TrustDatabase(t.Context(), replicatetest.NewDatabase(t, "a.example.org").Key); err != nil {
					t.Errorf("a write, after %v: %v", time.Since(begin), err)
				}
			})
		})
	}
}

// A leader whose raft is blocked can call one election. It calls no second one, although it has
// not learned of the first one's result.
func TestCallElectionOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, logs := slowCluster(t)
		c.same()
		former := c.nodes[0]
		logs[0].delay.Store(int64(20 * time.Second))
		defer logs[0].delay.Store(0)
		former.core.raft.Barrier(0)
		synctest.Wait() // raft is in the slow write
		if err := former.Handover.requestElection(t.Context()); err != nil {
			t.Fatal(err)
		}
		poll.WaitFor(t, "another leader", func() bool { return c.nodes[1].IsActiveLeader() || c.nodes[2].IsActiveLeader() })
		if _, won := former.Handover.term(); !won {
			t.Fatal("the former leader has learned of the election")
		}
		if err := former.Handover.requestElection(t.Context()); !errors.Is(err, raft.ErrNotLeader) {
			t.Errorf("the second call: %v, want ErrNotLeader", err)
		}
	})
}
