// Package httplog gives the messages of an HTTP server their log levels.
//
// net/http reports its own faults and those of its clients to one logger. Operators must see panics
// and failed accepts. Any port scanner causes the others, such as failed TLS handshakes.
package httplog

import (
	"log"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// After a burst of lines for one kind of fault, one more is logged in each interval.
const (
	burst    = 5
	interval = time.Minute
)

// New returns the ErrorLog for an [net/http.Server].
func New(to *slog.Logger) *log.Logger {
	return log.New(&writer{
		to:      to,
		panics:  newFault("a request caused a panic; report this bug"),
		accepts: newFault("cannot accept a connection; check the limit of open files"),
	}, "", 0)
}

type writer struct {
	to              *slog.Logger
	panics, accepts *fault
}

func (w *writer) Write(p []byte) (int, error) {
	switch text := strings.TrimSpace(string(p)); {
	case strings.HasPrefix(text, "http: panic serving"), strings.HasPrefix(text, "http2: panic serving"):
		w.panics.log(w.to, text)
	case strings.HasPrefix(text, "http: Accept error"):
		w.accepts.log(w.to, text)
	default:
		w.to.Debug(text)
	}
	return len(p), nil
}

// fault logs one kind of fault at a bounded rate.
type fault struct {
	message string
	limit   *rate.Limiter
	count   atomic.Int64 // includes those that were not logged
}

func newFault(message string) *fault {
	return &fault{message: message, limit: rate.NewLimiter(rate.Every(interval), burst)}
}

func (f *fault) log(to *slog.Logger, text string) {
	count := f.count.Add(1)
	if f.limit.Allow() {
		to.Error(f.message, "count", count, "err", text)
	}
}
