package raftadapter

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// raftLogger passes raft's log messages to slog. raft's warning and info messages describe routine
// elections and snapshots, so they are logged one level lower. The node writes its own messages
// for the events that matter to operators.
//
// raft retries failures many times a second and logs each one, so errors are rate limited.
type raftLogger struct {
	hclog.Logger // a null logger, which supplies the methods that raft does not call
	log          *slog.Logger
	limiter      *messageLimiter
}

// NewLogger returns a logger for raft that writes to l.
func NewLogger(l *slog.Logger) hclog.Logger {
	return &raftLogger{
		Logger:  hclog.NewNullLogger(),
		log:     l,
		limiter: &messageLimiter{last: map[string]messageHistory{}},
	}
}

func (r *raftLogger) With(args ...any) hclog.Logger {
	return &raftLogger{Logger: r.Logger, log: r.log.With(args...), limiter: r.limiter}
}

// messageLimiter counts the suppressed repetitions of each message.
type messageLimiter struct {
	mu   sync.Mutex
	last map[string]messageHistory // guarded by mu; stays small, as raft has only a few dozen messages
}

type messageHistory struct {
	lastLogged time.Time
	suppressed int
}

// repeatInterval is the minimum interval between identical log messages.
const repeatInterval = 10 * time.Second

// allow reports whether to log msg now, and how many times it has been suppressed since it was last
// logged.
func (r *messageLimiter) allow(msg string) (suppressed int, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	m := r.last[msg]
	if time.Since(m.lastLogged) < repeatInterval {
		r.last[msg] = messageHistory{lastLogged: m.lastLogged, suppressed: m.suppressed + 1}
		return 0, false
	}
	r.last[msg] = messageHistory{lastLogged: time.Now()}
	return m.suppressed, true
}

// levelTrace is the level of raft's debug and trace messages.
const levelTrace = slog.LevelDebug - 4

func slogLevel(l hclog.Level) slog.Level {
	switch l {
	case hclog.Error:
		return slog.LevelError
	case hclog.Warn:
		return slog.LevelInfo
	case hclog.Info:
		return slog.LevelDebug
	}
	return levelTrace
}

// levelOf is like slogLevel, but lowers the level of harmless messages. For example, a broken
// connection is not an error, because raft reconnects. If a peer stays unreachable, package cluster
// logs that.
func levelOf(l hclog.Level, msg string, args []any) slog.Level {
	var err error
	for _, a := range args {
		if e, ok := a.(error); ok {
			err = e
		}
	}

	switch msg {
	case "heartbeat timeout reached, starting election":
		// The last leader's id is empty after a start. Otherwise the node has lost its leader.
		if slices.Contains(args, any(raft.ServerID(""))) {
			return slog.LevelDebug
		}
	case "no known peers, aborting election", "appendEntries rejected, sending older logs",
		"rejecting pre-vote request since our last term is greater",
		"rejecting pre-vote request since our last index is greater":
		// These are the normal steps of a node that joins, or that is behind after a restart.
		return slog.LevelDebug
	case "failed to get previous log":
		// The previous entry is often missing for a harmless reason: requests arrived out of order,
		// or this node was offline.
		if errors.Is(err, raft.ErrLogNotFound) {
			return slog.LevelDebug
		}
	case "peer has newer term, stopping replication":
		return slog.LevelInfo
	case "failed to heartbeat to", "failed to appendEntries to", "failed to pipeline appendEntries",
		"failed to start pipeline replication to", "failed to make requestVote RPC",
		"failed to decode incoming command", "failed to flush response", "failed to accept connection":
		if isDisconnect(err) || isStarting(err) || errors.Is(err, errDeposed) {
			return slog.LevelDebug
		}
	case "failed to send snapshot to", "failed to install snapshot", "failed to copy snapshot":
		// Log this disconnect at info level, because it forces a long snapshot transfer to start
		// over.
		if isDisconnect(err) {
			return slog.LevelInfo
		}
	}
	return slogLevel(l)
}

// isStarting reports whether [Streams.Dial] failed because one of the two nodes is starting.
func isStarting(err error) bool {
	var refusal interface{ Starting() bool }
	return errors.As(err, &refusal) && refusal.Starting()
}

// isDisconnect reports whether err means that a connection was lost or could not be opened.
func isDisconnect(err error) bool {
	if decoding, ok := err.(interface{ Cause() error }); ok { // msgpack's errors have no Unwrap
		err = decoding.Cause()
	}
	if err == nil {
		return false
	}

	_, isNet := errors.AsType[*net.OpError](err)
	disconnectErrs := []error{
		io.EOF, io.ErrUnexpectedEOF, net.ErrClosed, os.ErrDeadlineExceeded, context.DeadlineExceeded,
		raft.ErrPipelineShutdown, raft.ErrTransportShutdown,
	}
	return isNet || slices.ContainsFunc(disconnectErrs, func(target error) bool {
		return errors.Is(err, target) || err.Error() == target.Error() // raft sends a peer's error as text
	})
}

func (r *raftLogger) Log(l hclog.Level, msg string, args ...any) {
	ctx := context.Background()
	level := levelOf(l, msg, args)
	if !r.log.Enabled(ctx, level) {
		return
	}

	suppressed := 0
	if l == hclog.Error {
		var allowed bool
		suppressed, allowed = r.limiter.allow(level.String() + msg)
		if !allowed {
			return
		}
	}

	out := make([]any, 0, len(args)+2)
	for _, a := range args {
		if f, ok := a.(hclog.Format); ok && len(f) > 0 {
			if format, ok := f[0].(string); ok {
				a = fmt.Sprintf(format, f[1:]...)
			}
		}
		out = append(out, a)
	}
	if suppressed > 0 {
		out = append(out, "missed", suppressed)
	}
	r.log.Log(ctx, level, "raft: "+msg, out...)
}

func (r *raftLogger) Debug(msg string, args ...any) { r.Log(hclog.Debug, msg, args...) }
func (r *raftLogger) Info(msg string, args ...any)  { r.Log(hclog.Info, msg, args...) }
func (r *raftLogger) Warn(msg string, args ...any)  { r.Log(hclog.Warn, msg, args...) }
func (r *raftLogger) Error(msg string, args ...any) { r.Log(hclog.Error, msg, args...) }
