package gate

import (
	"context"
	"fmt"
	"io"
	"time"

	"modmirror/mirror/artifact"
)

// Time limits for a peer that sends a blob. Pauses of this node's own rate limit do not count.
const (
	TransferStall   = 15 * time.Second // how long the peer may send nothing
	slowestTransfer = 64 << 10         // minimum average rate, in bytes per second
)

// TransferTime returns how long a peer may take to send size bytes.
func TransferTime(size int64) time.Duration {
	return TransferStall + time.Duration(size/slowestTransfer)*time.Second
}

// TimedBody fails a read if the sender is too slow, so that the caller can ask another peer. A
// hanging Read continues in the background, so the body must end soon after its context.
type TimedBody struct {
	ctx    context.Context
	chunks chan chunk
	free   chan []byte
	stop   chan struct{}
	left   time.Duration // how much longer we may wait for the sender in total
	rest   []byte        // the unread part of buf
	buf    []byte        // the most recently received chunk
	err    error
}

type chunk struct {
	b   []byte
	err error
}

// NewTimedBody begins to read body, which has size bytes. The caller must call Close.
func NewTimedBody(ctx context.Context, body io.Reader, size int64) *TimedBody {
	p := &TimedBody{ctx: ctx, left: TransferTime(size),
		chunks: make(chan chunk, 2), free: make(chan []byte, 3), stop: make(chan struct{})}
	for range cap(p.free) {
		p.free <- make([]byte, min(max(size/2, 4<<10), 64<<10))
	}
	go p.pump(body)
	return p
}

// pump fills the free buffers from body, and sends them to Read.
func (p *TimedBody) pump(body io.Reader) {
	for {
		var b []byte
		select {
		case b = <-p.free:
		case <-p.stop:
			return
		}

		n, err := body.Read(b[:cap(b)])
		select {
		case p.chunks <- chunk{b[:n], err}:
		case <-p.stop:
			return
		}
		if err != nil {
			return
		}
	}
}

func (p *TimedBody) Read(to []byte) (int, error) {
	for len(p.rest) == 0 {
		if p.err != nil {
			return 0, p.err
		}
		if p.buf != nil {
			p.free <- p.buf // never blocks: the buffer came from p.free
			p.buf = nil
		}
		p.next()
	}

	n := copy(to, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}

// next waits for the next chunk, and deducts the time spent waiting from p.left.
func (p *TimedBody) next() {
	start, wait := time.Now(), min(p.left, TransferStall)
	timer := time.NewTimer(wait)
	defer timer.Stop()

	select {
	case c := <-p.chunks:
		p.rest, p.buf, p.err = c.b, c.b, c.err
		p.left -= time.Since(start)
	case <-p.ctx.Done():
		p.err = context.Cause(p.ctx)
	case <-timer.C:
		p.err = fmt.Errorf("too slow: no further bytes within %v: %w", max(wait, 0).Round(time.Second), artifact.ErrUnavailable)
	}
}

// Close stops the background goroutine, which exits once its current Read returns.
func (p *TimedBody) Close() { close(p.stop) }
