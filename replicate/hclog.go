package replicate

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

// raftLogger passes raft's messages to slog. Its warnings and infos describe normal elections and
// snapshots, so they are logged one level lower. This package logs the events that matter to
// operators.
//
// raft retries failures many times a second and logs each one, so errors are rate limited.
type raftLogger struct {
	hclog.Logger // a null logger, which supplies the methods that raft does not call
	log          *slog.Logger
	repeats      *repeats
}

func newRaftLogger(l *slog.Logger) *raftLogger {
	return &raftLogger{hclog.NewNullLogger(), l, &repeats{last: map[string]repeat{}}}
}

func (r *raftLogger) With(args ...any) hclog.Logger {
	return &raftLogger{r.Logger, r.log.With(args...), r.repeats}
}

// repeats counts the suppressed repetitions of each message.
type repeats struct {
	mu   sync.Mutex
	last map[string]repeat // guarded by mu; stays small, as raft has only a few dozen messages
}

type repeat struct {
	logged time.Time
	missed int
}

// repeatAfter is the minimum interval between identical log messages.
const repeatAfter = 10 * time.Second

// due reports whether to log msg now, and how many times it has been suppressed since it was last
// logged.
func (r *repeats) due(msg string) (missed int, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()

	m := r.last[msg]
	if time.Since(m.logged) < repeatAfter {
		r.last[msg] = repeat{m.logged, m.missed + 1}
		return 0, false
	}
	r.last[msg] = repeat{logged: time.Now()}
	return m.missed, true
}

func slogLevel(l hclog.Level) slog.Level {
	switch l {
	case hclog.Error:
		return slog.LevelError
	case hclog.Warn:
		return slog.LevelInfo
	case hclog.Info:
		return slog.LevelDebug
	}
	return slog.LevelDebug - 4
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

// isStarting reports whether [Network.Dial] failed because one of the two nodes is starting.
func isStarting(err error) bool {
	var refusal interface{ Starting() bool }
	return errors.As(err, &refusal) && refusal.Starting()
}

// isDisconnect reports whether err says only that a connection has ended, or could not be opened.
func isDisconnect(err error) bool {
	if decoding, ok := err.(interface{ Cause() error }); ok { // msgpack's errors have no Unwrap
		err = decoding.Cause()
	}
	if err == nil {
		return false
	}

	_, isNet := errors.AsType[*net.OpError](err)
	ends := []error{io.EOF, io.ErrUnexpectedEOF, net.ErrClosed, os.ErrDeadlineExceeded, context.DeadlineExceeded,
		raft.ErrPipelineShutdown, raft.ErrTransportShutdown}
	return isNet || slices.ContainsFunc(ends, func(end error) bool {
		return errors.Is(err, end) || err.Error() == end.Error() // raft sends a peer's error as text
	})
}

func (r *raftLogger) Log(l hclog.Level, msg string, args ...any) {
	ctx := context.Background()
	at := levelOf(l, msg, args)
	if !r.log.Enabled(ctx, at) {
		return
	}

	missed := 0
	if l == hclog.Error {
		var due bool
		missed, due = r.repeats.due(at.String() + msg)
		if !due {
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
	if missed > 0 {
		out = append(out, "missed", missed)
	}
	r.log.Log(ctx, at, "raft: "+msg, out...)
}

func (r *raftLogger) Debug(msg string, args ...any) { r.Log(hclog.Debug, msg, args...) }
func (r *raftLogger) Info(msg string, args ...any)  { r.Log(hclog.Info, msg, args...) }
func (r *raftLogger) Warn(msg string, args ...any)  { r.Log(hclog.Warn, msg, args...) }
func (r *raftLogger) Error(msg string, args ...any) { r.Log(hclog.Error, msg, args...) }
