// Package accesslog writes one line of JSON for each request to the client port:
//
//	{"time":"2026-03-01T12:00:00.123Z","client":"token ci","address":"192.0.2.7","method":"GET",
//	"path":"/example.com/m/@v/v1.0.0.zip","module":"example.com/m","version":"v1.0.0",
//	"class":"zip","status":200,"outcome":"hit","bytes":5120,"seconds":0.0004,"id":"K3J9QZ2A7M-17"}
//
// Promises:
//
//   - A request never waits for the log. If the file is too slow, lines are dropped and counted.
//   - A line has no credential, query or header, except for a valid request id and traceparent.
//     The URL path is logged only if it refers to a module. Otherwise only the route is logged.
//   - A line names a private module only with [Config.ShowPrivate].
//   - If the file is renamed, deleted or truncated, the next line goes to the configured name.
package accesslog

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/report/logqueue"
	"modmirror/mirror/base/report/trace"
)

const (
	maxQueued = 8192 // capacity of the queue, in lines; maxPath limits each line's size
	// closeWait is how long Close waits for the queued lines to be written.
	closeWait = 2 * time.Second
)

// Config configures a Log.
type Config struct {
	File        string   // the file name, or "-" for standard output
	ShowPrivate bool     // write the names of private modules
	Routes      []string // the known routes; one that ends in a slash matches a whole subtree

	// Private holds the module patterns that the configuration declares private.
	Private *private.List

	// IsUnlisted reports whether a module is private even though no configured pattern matches it.
	// It may read from disk.
	IsUnlisted func(modulePath string) bool

	// Proxies are the load balancers that are trusted to report a client's address.
	Proxies fairshare.Proxies

	// Identify calls done with the client's name, possibly asynchronously. It must not block.
	Identify func(r *http.Request, at time.Time, done func(client string))

	Log    *slog.Logger
	Health *logqueue.Health // tracks the writes, and counts dropped lines
}

// Log is an open access log.
type Log struct {
	config  Config
	queue   chan *line
	closing chan struct{}
	closed  chan struct{}
}

// Open opens or creates the file. The caller must call Close.
func Open(c Config) (*Log, error) {
	out, err := openOutput(c.File)
	if err != nil {
		return nil, err
	}
	return start(c, out), nil
}

func start(c Config, out io.WriteCloser) *Log {
	l := &Log{
		config:  c,
		queue:   make(chan *line, maxQueued),
		closing: make(chan struct{}),
		closed:  make(chan struct{}),
	}
	go l.run(out)
	return l
}

// Close flushes the queued lines. If a write hangs, it gives up after closeWait.
func (l *Log) Close() {
	close(l.closing)
	select {
	case <-l.closed:
	case <-time.After(closeWait):
	}
}

// Handler wraps next so that each request is written to the access log.
func (l *Log) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		start := time.Now()
		w := &recorder{ResponseWriter: out, line: newLine(r, start)}
		defer l.finish(w.line, r, start) // deferred, because the handler may abort with a panic

		var wrapped http.ResponseWriter = w
		if readerFrom, ok := out.(io.ReaderFrom); ok {
			wrapped = fileRecorder{recorder: w, readerFrom: readerFrom}
		}
		next.ServeHTTP(wrapped, r.WithContext(context.WithValue(r.Context(), lineKey{}, w.line)))

		if r.Context().Err() == nil {
			w.noteStatus(http.StatusOK) // net/http sends 200 if the handler wrote nothing
		}
	})
}

// finish fills in the remaining fields of ln after the handler returns, and queues it for writing.
func (l *Log) finish(ln *line, r *http.Request, start time.Time) {
	ln.Seconds = float64(time.Since(start).Microseconds()) / 1e6
	ln.Address = l.config.Proxies.Addr(r).String()

	l.config.Identify(r, start, func(client string) {
		ln.Client = client
		select {
		case l.queue <- ln:
		default:
			l.config.Health.Drop(1)
		}
	})
}

type lineKey struct{}

// Note adds the ID, class, outcome and steps of a request to its log line. It must be called before
// the handler returns.
func Note(r *http.Request, id, class, outcome string, steps []trace.Step) {
	// A handler may build internal requests that share the client's context. They must not
	// overwrite the client's log line, and we recognize them by their empty RequestURI.
	if ln, ok := r.Context().Value(lineKey{}).(*line); ok && r.RequestURI != "" {
		ln.ID = id
		ln.Class = class
		ln.Outcome = outcome
		ln.Steps = secondsOf(steps)
	}
}

// recorder is a ResponseWriter that records the status and size of the response.
type recorder struct {
	http.ResponseWriter
	line *line
}

// noteStatus records the status, unless it is informational (1xx) or one is recorded already.
func (w *recorder) noteStatus(status int) {
	if w.line.Status == 0 && status >= http.StatusOK {
		w.line.Status = status
	}
}

// noteWrite counts bytes, and marks a response that was cut off. [Note] may replace that outcome.
func (w *recorder) noteWrite(n int64, err error) {
	w.line.Bytes += n
	if err != nil && w.line.Outcome == "" {
		w.line.Outcome = artifact.OutcomeGone.String()
	}
}

func (w *recorder) WriteHeader(status int) {
	w.noteStatus(status)
	w.ResponseWriter.WriteHeader(status)
}

func (w *recorder) Write(p []byte) (int, error) {
	w.noteStatus(http.StatusOK)
	n, err := w.ResponseWriter.Write(p)
	w.noteWrite(int64(n), err)
	return n, err
}

// Unwrap lets http.ResponseController find the connection.
func (w *recorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// fileRecorder is a recorder with ReadFrom, which keeps sendfile working. It is a separate type
// because an HTTP/2 ResponseWriter has no ReadFrom, and its wrapper must not add one. The mirror
// checks for the method, and copies with larger buffers if it is missing.
type fileRecorder struct {
	*recorder
	readerFrom io.ReaderFrom
}

func (w fileRecorder) ReadFrom(src io.Reader) (int64, error) {
	w.noteStatus(http.StatusOK)
	n, err := w.readerFrom.ReadFrom(src)
	w.noteWrite(n, err)
	return n, err
}
