package replicate

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/peer"
)

func TestRaftLog(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	l := newRaftLogger(slog.New(slog.NewTextHandler(&b, &slog.HandlerOptions{Level: slog.LevelInfo})))
	l.Trace("trace")
	l.Debug("debug")
	l.Info("info")
	l.Warn("warn", "n", hclog.Fmt("%d of %d", 1, 2))
	l.With("peer", "p").Error("error", "err", errors.New("broken"))
	got := b.String()
	for _, want := range []string{`level=INFO msg="raft: warn" n="1 of 2"`, `level=ERROR msg="raft: error" peer=p err=broken`} {
		if !strings.Contains(got, want) {
			t.Errorf("log is\n%swant %s", got, want)
		}
	}
	if n := strings.Count(got, "\n"); n != 2 {
		t.Errorf("%d lines, want 2:\n%s", n, got)
	}
}

// A connection that ends is no error. Another cause with the same message is one.
func TestRaftLogOfConnections(t *testing.T) {
	reset := &net.OpError{Op: "read", Err: syscall.ECONNRESET}
	for _, tt := range []struct {
		msg  string
		err  error
		want slog.Level
	}{
		{"failed to heartbeat to", fmt.Errorf("raft stream: %w", reset), slog.LevelDebug},
		{"failed to heartbeat to", errors.New(raft.ErrTransportShutdown.Error()), slog.LevelDebug},
		{"failed to heartbeat to", peer.RefuseStarting(peer.Hello{}), slog.LevelDebug},
		{"failed to heartbeat to", peer.RefuseRemoved(peer.Hello{}), slog.LevelError},
		{"failed to decode incoming command", errors.New("unknown rpc type 9"), slog.LevelError},
		{"failed to copy snapshot", io.ErrUnexpectedEOF, slog.LevelInfo},
		{"failed to copy snapshot", syscall.EIO, slog.LevelError},
		{"failed to get log", io.EOF, slog.LevelError},
	} {
		if got := levelOf(hclog.Error, tt.msg, []any{"error", tt.err}); got != tt.want {
			t.Errorf("levelOf(%q, %v) = %v, want %v", tt.msg, tt.err, got, tt.want)
		}
	}
}

// The steps of a normal start are logged at Debug. A lost leader or quorum stays visible.
func TestRaftLogOfElections(t *testing.T) {
	const election = "heartbeat timeout reached, starting election"
	for _, tt := range []struct {
		msg  string
		args []any
		want slog.Level
	}{
		{election, []any{"last-leader-id", raft.ServerID("")}, slog.LevelDebug},
		{"no known peers, aborting election", nil, slog.LevelDebug},
		{election, []any{"last-leader-id", raft.ServerID("a")}, slog.LevelInfo},
		{"Election timeout reached, restarting election", nil, slog.LevelInfo},
		{"failed to contact quorum of nodes, stepping down", nil, slog.LevelInfo},
	} {
		if got := levelOf(hclog.Warn, tt.msg, tt.args); got != tt.want {
			t.Errorf("levelOf(%q, %v) = %v, want %v", tt.msg, tt.args, got, tt.want)
		}
	}
}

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

// A repeated error of raft is logged once per interval, with the number of repetitions.
func TestRaftLogRepeats(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var b bytes.Buffer
		l := newRaftLogger(slog.New(slog.NewTextHandler(&b, nil)))
		for range 100 {
			l.With("peer", "p").Error("failed to commit logs")
		}
		l.Error("another")
		time.Sleep(repeatInterval) // simulated time
		l.Error("failed to commit logs")
		if got := b.String(); strings.Count(got, "\n") != 3 || !strings.Contains(got, "missed=99") {
			t.Errorf("log is\n%s", got)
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
	n.core.guard.fail(errDisk)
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
