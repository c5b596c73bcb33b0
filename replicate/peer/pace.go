package peer

import (
	"io"
	"net/http"
	"sync"
	"time"
)

// pacedBody is a request body that fails if the transfer stalls or is slower than minRate.
// pacedWriter does the same for the response. Any limit on the total time is up to the handler.
type pacedBody struct {
	io.ReadCloser
	rc *http.ResponseController
	pace

	mu    sync.Mutex
	ended bool // guarded by mu; true once the handler has returned
	// reading is closed when the Read in progress returns, and is nil if there is none. It is
	// guarded by mu.
	reading chan struct{}
}

func (b *pacedBody) Read(p []byte) (int, error) {
	start := time.Now()
	done, err := b.begin(start)
	if err != nil {
		return 0, err
	}
	defer done()

	n, err := b.ReadCloser.Read(p)
	b.record(n, time.Since(start))
	return n, err
}

// begin registers a Read and sets its deadline. The caller must call the returned function when the
// Read is over.
func (b *pacedBody) begin(at time.Time) (done func(), err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended {
		return nil, http.ErrBodyReadAfterClose
	}

	b.rc.SetReadDeadline(at.Add(b.timeout()))
	reading := make(chan struct{})
	b.reading = reading
	return func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.reading = nil
		close(reading)
	}, nil
}

// expiredDeadline is a time in the past. Setting it as a deadline interrupts blocked I/O at once.
var expiredDeadline = time.Unix(1, 0)

// end is called when the handler returns. It interrupts any Read that the handler abandoned because
// the sender was too slow. net/http drains the body before it sends the response, and would
// otherwise block behind that Read.
func (b *pacedBody) end() {
	b.mu.Lock()
	b.ended = true
	reading := b.reading
	if reading != nil {
		b.rc.SetReadDeadline(expiredDeadline)
	}
	b.mu.Unlock()

	if reading == nil {
		return
	}
	<-reading
	// Close the body, so that net/http closes the connection instead of reading the rest of the
	// request.
	b.ReadCloser.Close()
}

type pacedWriter struct {
	http.ResponseWriter
	rc *http.ResponseController
	pace
}

func (w *pacedWriter) Write(p []byte) (int, error) {
	begin := time.Now()
	w.rc.SetWriteDeadline(begin.Add(w.timeout()))
	n, err := w.ResponseWriter.Write(p)
	w.record(n, time.Since(begin))
	return n, err
}

// pace measures the speed of a transfer. It counts only the time spent in Read or Write, not the
// handler's other work.
type pace struct {
	spent time.Duration
	bytes int64 // bytes transferred so far
}

func (p *pace) record(n int, elapsed time.Duration) {
	p.spent += elapsed
	p.bytes += int64(n)
}

// timeout returns how long the next Read or Write may take. It shrinks when the average rate is
// below minRate. Otherwise a peer that sent one byte every few seconds could tie up a handler and
// its memory for days.
func (p *pace) timeout() time.Duration {
	return min(stallTimeout, stallTimeout+time.Duration(p.bytes/minRate)*time.Second-p.spent)
}

// Unwrap lets http.ResponseController reach the underlying writer.
func (w *pacedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
