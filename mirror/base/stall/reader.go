package stall

import (
	"context"
	"io"
	"time"
)

// Reader fails with an [*Error] when its body stalls. A goroutine reads the body, and may still be
// blocked afterwards. The body's Read must therefore return soon after its context is canceled.
type Reader struct {
	ctx    context.Context
	chunks chan chunk    // data that the goroutine has read
	free   chan []byte   // buffers for the goroutine to fill
	stop   chan struct{} // closed by Close
	meter  Meter
	rest   []byte // the unread part of buf
	buf    []byte // the most recently received chunk
	err    error
}

type chunk struct {
	b   []byte
	err error
}

// The read-ahead buffers of a [Reader].
const (
	numBuffers    = 3
	minBufferSize = 4 << 10
	maxBufferSize = 64 << 10
)

// NewReader starts reading body in the background. Its expected size determines the size of the
// buffers. The caller must call Close.
func NewReader(ctx context.Context, body io.Reader, size int64, silence time.Duration) *Reader {
	r := &Reader{
		ctx:    ctx,
		meter:  Meter{Silence: silence},
		chunks: make(chan chunk, numBuffers-1),
		free:   make(chan []byte, numBuffers),
		stop:   make(chan struct{}),
	}
	for range cap(r.free) {
		r.free <- make([]byte, min(max(size/2, minBufferSize), maxBufferSize))
	}
	go r.pump(body)
	return r
}

// pump fills the free buffers from body, and sends them to Read.
func (r *Reader) pump(body io.Reader) {
	for {
		var b []byte
		select {
		case b = <-r.free:
		case <-r.stop:
			return
		}

		n, err := body.Read(b[:cap(b)])
		select {
		case r.chunks <- chunk{b: b[:n], err: err}:
		case <-r.stop:
			return
		}
		if err != nil {
			return
		}
	}
}

func (r *Reader) Read(to []byte) (int, error) {
	for len(r.rest) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		if r.buf != nil {
			r.free <- r.buf // never blocks: the buffer came from r.free
			r.buf = nil
		}
		r.awaitChunk()
	}

	n := copy(to, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// awaitChunk waits for the next chunk, or for a stall.
func (r *Reader) awaitChunk() {
	start, timeout := time.Now(), r.meter.Timeout()
	if timeout <= 0 {
		r.err = r.meter.Err()
		return
	}

	timer := time.NewTimer(timeout)
	defer timer.Stop()

	select {
	case c := <-r.chunks:
		r.buf = c.b
		r.rest = c.b
		r.err = c.err
		r.meter.Add(int64(len(c.b)), time.Since(start))
	case <-r.ctx.Done():
		r.err = context.Cause(r.ctx)
	case <-timer.C:
		r.err = r.meter.Err()
	}
}

// Close stops the background goroutine, which exits once its current Read returns.
func (r *Reader) Close() { close(r.stop) }
