package gate

import (
	"context"
	"fmt"
	"io"
	"time"

	"modmirror/mirror/artifact"
)

// Time limits for a peer that sends a blob. Time spent waiting for this node's own rate limit does
// not count.
const (
	TransferStall   = 15 * time.Second // how long the peer may send nothing
	minTransferRate = 64 << 10         // minimum average rate, in bytes per second
)

// TransferTime returns how long a peer may take to send size bytes.
func TransferTime(size int64) time.Duration {
	return TransferStall + time.Duration(size/minTransferRate)*time.Second
}

// TimedBody is a reader that fails if the sender is too slow, so that the caller can ask another
// peer. A background goroutine reads the underlying body, and may still be blocked in Read after a
// timeout. The body's Read must therefore return soon after its context is canceled.
type TimedBody struct {
	ctx      context.Context
	chunks   chan chunk    // data that the goroutine has read
	free     chan []byte   // buffers for the goroutine to fill
	stop     chan struct{} // closed by Close
	timeLeft time.Duration // how much longer we may wait for the sender in total
	rest     []byte        // the unread part of buf
	buf      []byte        // the most recently received chunk
	err      error
}

type chunk struct {
	b   []byte
	err error
}

// The read-ahead buffers of a [TimedBody].
const (
	numBuffers    = 3
	minBufferSize = 4 << 10
	maxBufferSize = 64 << 10
)

// NewTimedBody starts reading body in the background. size is the expected length in bytes, and
// determines the time limit. The caller must call Close.
func NewTimedBody(ctx context.Context, body io.Reader, size int64) *TimedBody {
	t := &TimedBody{
		ctx:      ctx,
		timeLeft: TransferTime(size),
		chunks:   make(chan chunk, numBuffers-1),
		free:     make(chan []byte, numBuffers),
		stop:     make(chan struct{}),
	}
	for range cap(t.free) {
		t.free <- make([]byte, min(max(size/2, minBufferSize), maxBufferSize))
	}
	go t.pump(body)
	return t
}

// pump fills the free buffers from body, and sends them to Read.
func (t *TimedBody) pump(body io.Reader) {
	for {
		var b []byte
		select {
		case b = <-t.free:
		case <-t.stop:
			return
		}

		n, err := body.Read(b[:cap(b)])
		select {
		case t.chunks <- chunk{b: b[:n], err: err}:
		case <-t.stop:
			return
		}
		if err != nil {
			return
		}
	}
}

func (t *TimedBody) Read(to []byte) (int, error) {
	for len(t.rest) == 0 {
		if t.err != nil {
			return 0, t.err
		}
		if t.buf != nil {
			t.free <- t.buf // never blocks: the buffer came from t.free
			t.buf = nil
		}
		t.awaitChunk()
	}

	n := copy(to, t.rest)
	t.rest = t.rest[n:]
	return n, nil
}

// awaitChunk waits for the next chunk, and deducts the time spent waiting from t.timeLeft.
func (t *TimedBody) awaitChunk() {
	start := time.Now()
	wait := min(t.timeLeft, TransferStall)
	timer := time.NewTimer(wait)
	defer timer.Stop()

	select {
	case c := <-t.chunks:
		t.buf = c.b
		t.rest = c.b
		t.err = c.err
		t.timeLeft -= time.Since(start)
	case <-t.ctx.Done():
		t.err = context.Cause(t.ctx)
	case <-timer.C:
		t.err = fmt.Errorf("too slow: no further bytes within %v: %w",
			max(wait, 0).Round(time.Second), artifact.ErrUnavailable)
	}
}

// Close stops the background goroutine, which exits once its current Read returns.
func (t *TimedBody) Close() { close(t.stop) }
