package peer

import (
	"io"
	"net/http"
	"sync"
	"time"
)

// pacedBody and pacedWriter end a transfer that stalls or is slower than minRate. Only the handler
// limits its total time.
type pacedBody struct {
	io.ReadCloser
	rc *http.ResponseController
	pace

	mu      sync.Mutex
	ended   bool          // guarded by mu; the handler has returned
	reading chan struct{} // guarded by mu; closed when the current Read returns; nil: none
}

func (b *pacedBody) Read(p []byte) (int, error) {
	start := time.Now()
	done, err := b.begin(start)
	if err != nil {
		return 0, err
	}
	defer done()

	n, err := b.ReadCloser.Read(p)
	b.moved(n, time.Since(start))
	return n, err
}

// begin registers a Read and sets its deadline. The caller calls done when the Read returns.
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

// end cancels a Read that the handler abandoned because the sender was too slow. net/http reads
// the body before it sends the response, and would wait for that Read.
func (b *pacedBody) end() {
	b.mu.Lock()
	b.ended = true
	reading := b.reading
	if reading != nil {
		b.rc.SetReadDeadline(time.Unix(1, 0))
	}
	b.mu.Unlock()

	if reading == nil {
		return
	}
	<-reading
	b.ReadCloser.Close() // so that net/http does not drain it, but closes the connection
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
	w.moved(n, time.Since(begin))
	return n, err
}

// pace measures a transfer, without the time that the handler spent on other work.
type pace struct {
	spent time.Duration
	n     int64 // bytes
}

func (p *pace) moved(n int, in time.Duration) {
	p.spent += in
	p.n += int64(n)
}

// timeout returns how long the next bytes may take. Without a minimum rate, a byte every few
// seconds would hold a handler and its memory for days.
func (p *pace) timeout() time.Duration {
	return min(stallTime, stallTime+time.Duration(p.n/minRate)*time.Second-p.spent)
}

// Unwrap is for http.ResponseController.
func (w *pacedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
