package gate

import (
	"context"
	"fmt"
	"io"
	"time"

	"modmirror/mirror/artifact"
)

// How long another node may take to send a blob. Only the time that is spent waiting for it counts, not the pauses of a rate limit.
const (
	TransferStall   = 15 * time.Second // without a byte
	slowestTransfer = 64 << 10         // bytes a second, on average
)

// TransferTime returns how long another node may take for so many bytes.
func TransferTime(size int64) time.Duration {
	return TransferStall + time.Duration(size/slowestTransfer)*time.Second
}

// TimedBody reads a body and returns an error when its sender is too slow: another node has the same bytes. A Read of the body that hangs
// goes on in the background until the body ends, which it must do soon after its context.
type TimedBody struct {
	ctx    context.Context
	chunks chan chunk
	free   chan []byte
	stop   chan struct{}
	left   time.Duration // to wait for the sender
	rest   []byte        // of the last chunk
	buf    []byte        // the whole of it
	err    error
}

type chunk struct {
	b   []byte
	err error
}

// NewTimedBody begins to read body, which has size bytes. The caller must call Close.
func NewTimedBody(ctx context.Context, body io.Reader, size int64) *TimedBody {
	p := &TimedBody{ctx: ctx, chunks: make(chan chunk, 2), free: make(chan []byte, 3), stop: make(chan struct{}), left: TransferTime(size)}
	for range cap(p.free) {
		p.free <- make([]byte, min(max(size/2, 4<<10), 64<<10))
	}
	go p.pump(body)
	return p
}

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
			p.free <- p.buf // there is room: it came from there
			p.buf = nil
		}
		p.next()
	}
	n := copy(to, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}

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
		p.err = fmt.Errorf("too slow: no more after another %v: %w", max(wait, 0).Round(time.Second), artifact.ErrUnavailable)
	}
}

// Close ends the reading in the background, as soon as a Read of the body returns.
func (p *TimedBody) Close() { close(p.stop) }
