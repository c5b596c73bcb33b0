package raftadapter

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
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"modmirror/replicate/peer"
)

func TestRaftLog(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	l := NewLogger(slog.New(slog.NewTextHandler(&b, &slog.HandlerOptions{Level: slog.LevelInfo})))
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

// A repeated error of raft is logged once per interval, with the number of repetitions.
func TestRaftLogRepeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bytes.Buffer
		l := NewLogger(slog.New(slog.NewTextHandler(&b, nil)))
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
