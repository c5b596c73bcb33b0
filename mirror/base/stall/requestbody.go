package stall

import (
	"errors"
	"io"
	"net/http"
	"os"
	"time"
)

// RequestBody is the body of a client's request. It fails with an [*Error] when the client stalls.
type RequestBody struct {
	io.ReadCloser
	control *http.ResponseController
	meter   Meter
}

// NewRequestBody wraps the body of r. Each Read replaces the request's read deadline.
func NewRequestBody(w http.ResponseWriter, r *http.Request, silence time.Duration) *RequestBody {
	return &RequestBody{ReadCloser: r.Body, control: http.NewResponseController(w), meter: Meter{Silence: silence}}
}

// SetSilence changes how long the client may be silent.
func (b *RequestBody) SetSilence(d time.Duration) { b.meter.Silence = d }

func (b *RequestBody) Read(p []byte) (int, error) {
	// After a stall, the deadline stays, so that the server does not wait for the rest of the body.
	start, timeout := time.Now(), b.meter.Timeout()
	_ = b.control.SetReadDeadline(start.Add(timeout)) // not every writer has deadlines
	if timeout <= 0 {
		return 0, b.meter.Err()
	}

	n, err := b.ReadCloser.Read(p)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return n, b.meter.Err()
	}

	_ = b.control.SetReadDeadline(time.Time{}) // its expiry would cancel the request
	b.meter.Add(int64(n), time.Since(start))
	return n, err
}
