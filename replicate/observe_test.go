package replicate

import (
	"io"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"modmirror/mirror/mirrortest/poll"
)

// A follower counts as silent from a failed heartbeat until a successful one. If that report is
// lost, the silence expires.
func TestPulseForgetsSilence(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var p liveness
		p.heartbeatFailed("a")
		if p.isResponsive("a") || !p.isResponsive("b") {
			t.Error("who failed answers, or who did not does not")
		}
		for range 10 {
			time.Sleep(unresponsiveFor)
			if p.isResponsive("a") {
				t.Fatal("who fails again and again answers")
			}
			p.heartbeatFailed("a")
		}
		time.Sleep(unresponsiveFor + 1)
		if !p.isResponsive("a") {
			t.Error("who has not failed for long is silent")
		}
		p.heartbeatFailed("a")
		p.heartbeatResumed("a")
		if !p.isResponsive("a") {
			t.Error("who succeeded is silent")
		}
	})
}

func TestMetrics(t *testing.T) {
	t.Parallel()
	reg := prometheus.NewRegistry()
	dir := t.TempDir()
	for range 2 { // a second node may register again once the first is closed
		n := openNode(t, Config{Dir: dir, Metrics: reg})
		if have, _ := n.Status(t.Context()); have.Manifests == 0 {
			publish(t, n, trusting(t, n), "example.com/a", "v1.0.0")
		}
		if err := testutil.GatherAndCompare(reg, strings.NewReader(`
# HELP modmirror_replicate_fault 1 after a disk fault has stopped this node's writes, and while a write to the disk hangs.
# TYPE modmirror_replicate_fault gauge
modmirror_replicate_fault 0
# HELP modmirror_replicate_leader 1 if this node is the leader.
# TYPE modmirror_replicate_leader gauge
modmirror_replicate_leader 1
# HELP modmirror_replicate_manifests Module versions in the catalog.
# TYPE modmirror_replicate_manifests gauge
modmirror_replicate_manifests 1
`), "modmirror_replicate_fault", "modmirror_replicate_leader", "modmirror_replicate_manifests"); err != nil {
			t.Error(err)
		}
		if problems, err := testutil.GatherAndLint(reg); err != nil || len(problems) > 0 {
			t.Errorf("lint: %v, %v", problems, err)
		}
		if _, err := Open(t.Context(), Config{Dir: t.TempDir(), Metrics: reg}); err == nil {
			t.Error("two nodes share a registry")
		}
		n.Close()
	}
	if got, err := reg.Gather(); err != nil || len(got) > 0 {
		t.Errorf("after Close %d metrics are left (%v)", len(got), err)
	}
}

func TestTrim(t *testing.T) {
	t.Parallel()
	n := openNode(t, Config{Dir: t.TempDir(), LogBudget: 1, TrailingLogs: 5000})
	n.trimLog()
	if got := n.core.raft.ReloadableConfig().TrailingLogs; got != minTrailing {
		t.Errorf("above its budget the log keeps %d entries, want %d", got, minTrailing)
	}
	n.config.LogBudget = 1 << 40
	n.trimLog()
	if got := n.core.raft.ReloadableConfig().TrailingLogs; got != 5000 {
		t.Errorf("below its budget the log keeps %d entries, want 5000", got)
	}
}

// A peer that does not read must not keep a node from closing.
func TestCloseWhileSending(t *testing.T) {
	t.Parallel()
	n := openNode(t, Config{Dir: t.TempDir()})
	_, r, err := n.dir.catalog.Stream(func() {})
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Error(err)
	}
	if _, err := io.ReadAll(r); err == nil {
		t.Error("the stream of a closed node ends as if it were whole")
	}
}

// A peer that does not read must not delay the end of raft after a disk fault either.
func TestFaultWhileSending(t *testing.T) {
	t.Parallel()
	n := openNode(t, Config{Dir: t.TempDir()})
	ended := make(chan struct{})
	if _, _, err := n.dir.catalog.Stream(func() { close(ended) }); err != nil {
		t.Fatal(err)
	}
	n.core.guard.StopWrites(errDisk)
	select {
	case <-ended:
	case <-time.After(longEnough):
		t.Error("a stream goes on after a fault")
	}
}

// Each node counts the changes of leader since Open, and signals them. The first leader is not a
// change.
func TestLeaderChanges(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		first := c.leader()
		before := map[*Node]int64{}
		for _, n := range c.nodes {
			poll.WaitFor(t, "leader", func() bool { id, _, _ := n.Leader(); return id == first.ID() })
			_, before[n], _ = n.Leader()
		}
		_, _, moved := first.Leader()
		if err := first.Handover.Transfer(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		<-moved
		poll.WaitFor(t, "other leader", func() bool { return c.leader() != first })
		for _, n := range c.nodes {
			poll.WaitFor(t, "count of a change", func() bool { _, changes, _ := n.Leader(); return changes > before[n] })
		}
		for _, n := range c.nodes {
			poll.WaitFor(t, "who is in office", func() bool { return n.IsActiveLeader() == (n == c.leader()) })
		}
		lone := openNode(t, Config{Dir: t.TempDir()})
		if id, changes, _ := lone.Leader(); id != lone.ID() || changes != 0 {
			t.Errorf("a lone node: %q leads after %d changes", id, changes)
		}
	})
}
