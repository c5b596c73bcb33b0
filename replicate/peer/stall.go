package peer

import (
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/base/stall"
)

// watchedBody is a request body that fails if the transfer stalls.
// watchedWriter does the same for the response. Any limit on the total time is up to the handler.
type watchedBody struct {
	io.ReadCloser
	rc    *http.ResponseController
	meter stall.Meter

	mu    sync.Mutex
	ended bool // guarded by mu; true once the handler has returned
	// reading is closed when the Read in progress returns, and is nil if there is none. It is
	// guarded by mu.
	reading chan struct{}
}

func (b *watchedBody) Read(p []byte) (int, error) {
	start := time.Now()
	done, err := b.begin(start)
	if err != nil {
		return 0, err
	}
	defer done()

	n, err := b.ReadCloser.Read(p)
	b.meter.Add(int64(n), time.Since(start))
	return n, err
}

// begin registers a Read and sets its deadline. The caller must call the returned function when the
// Read is over.
func (b *watchedBody) begin(at time.Time) (done func(), err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ended {
		return nil, http.ErrBodyReadAfterClose
	}

	b.rc.SetReadDeadline(at.Add(b.meter.Timeout()))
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
func (b *watchedBody) end() {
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

type watchedWriter struct {
	http.ResponseWriter
	rc    *http.ResponseController
	meter stall.Meter
}

// maxWrite is about what a peer at the minimum rate reads within stallTimeout.
const maxWrite = 32 << 10

func (w *watchedWriter) Write(p []byte) (written int, _ error) {
	for piece := range slices.Chunk(p, maxWrite) {
		begin := time.Now()
		w.rc.SetWriteDeadline(begin.Add(w.meter.Timeout()))
		n, err := w.ResponseWriter.Write(piece)
		w.meter.Add(int64(n), time.Since(begin))

		written += n
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// Unwrap lets http.ResponseController reach the underlying writer.
func (w *watchedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
