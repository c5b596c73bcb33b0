// Package accesslog writes one line of JSON for each request of the client port:
//
//	{"time":"2026-03-01T12:00:00.123Z","client":"token ci","address":"192.0.2.7","method":"GET",
//	"path":"/example.com/m/@v/v1.0.0.zip","module":"example.com/m","version":"v1.0.0",
//	"class":"zip","status":200,"outcome":"hit","bytes":5120,"seconds":0.0004,"id":"K3J9QZ2A7M-17"}
//
// Promises:
//
//   - A request never waits for the log. If the file is too slow, lines are dropped and counted.
//   - A line has no credential, query or header, except for a valid request id and traceparent.
//     It has a path only if that names a module. Other requests show their route.
//   - A line names a private module only with [Config.ShowPrivate].
//   - If the file is renamed, deleted or truncated, the next line goes to the configured name.
package accesslog

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"time"

	"modmirror/mirror/base/logqueue"
)

const (
	maxQueued = 8192            // lines; each has at most maxPath bytes of a path
	closeWait = 2 * time.Second // for the last lines
)

// Config configures a Log.
type Config struct {
	File        string   // "-": standard output
	ShowPrivate bool     // name private modules
	Routes      []string // the paths of the route table; a final slash includes the paths below

	IsPrivate  func(modulePath string) bool // by the configured entries
	IsUnlisted func(modulePath string) bool // private, although no entry matches it; may read the disk
	Address    func(*http.Request) string
	// Identify calls done with the name of the client, now or later. It must not block.
	Identify func(r *http.Request, at time.Time, done func(client string))

	Log    *slog.Logger
	Health *logqueue.Health // learns of writes and of dropped lines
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
	l := &Log{config: c, queue: make(chan *line, maxQueued), closing: make(chan struct{}), closed: make(chan struct{})}
	go l.run(out)
	return l
}

// Close writes the remaining lines. It does not wait long for a file that hangs.
func (l *Log) Close() {
	close(l.closing)
	select {
	case <-l.closed:
	case <-time.After(closeWait):
	}
}

// Handler logs the requests of next.
func (l *Log) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(out http.ResponseWriter, r *http.Request) {
		start := time.Now()
		w := &recorder{ResponseWriter: out, line: newLine(r, start)}
		defer l.finish(w.line, r, start) // also if the handler aborts the answer
		var to http.ResponseWriter = w
		if from, ok := out.(io.ReaderFrom); ok {
			to = fileRecorder{w, from}
		}
		next.ServeHTTP(to, r.WithContext(context.WithValue(r.Context(), lineKey{}, w.line)))

		if r.Context().Err() == nil {
			w.begin(http.StatusOK) // the server's default
		}
	})
}

func (l *Log) finish(ln *line, r *http.Request, start time.Time) {
	ln.Seconds, ln.Address = float64(time.Since(start).Microseconds())/1e6, l.config.Address(r)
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

// Note adds the mirror's view of a request to its line. The handler must not have returned.
func Note(r *http.Request, id, class, outcome string) {
	if ln, ok := r.Context().Value(lineKey{}).(*line); ok && r.RequestURI != "" { // not a handler's own request
		ln.ID, ln.Class, ln.Outcome = id, class, outcome
	}
}

// recorder notes the status and size of an answer.
type recorder struct {
	http.ResponseWriter
	line *line
}

func (w *recorder) begin(status int) {
	if w.line.Status == 0 && status >= http.StatusOK {
		w.line.Status = status
	}
}

func (w *recorder) WriteHeader(status int) {
	w.begin(status)
	w.ResponseWriter.WriteHeader(status)
}

func (w *recorder) Write(p []byte) (int, error) {
	w.begin(http.StatusOK)
	n, err := w.ResponseWriter.Write(p)
	w.line.Bytes += int64(n)
	return n, err
}

// Unwrap lets http.ResponseController find the connection.
func (w *recorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// fileRecorder keeps sendfile working. HTTP/2 has no ReadFrom, and gets none here, because the
// mirror then copies with larger buffers.
type fileRecorder struct {
	*recorder
	to io.ReaderFrom
}

func (w fileRecorder) ReadFrom(src io.Reader) (int64, error) {
	w.begin(http.StatusOK)
	n, err := w.to.ReadFrom(src)
	w.line.Bytes += n
	return n, err
}
