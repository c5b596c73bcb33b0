package upstream

import (
	"context"
	"fmt"
	"io"
	"time"

	"modmirror/mirror/base/bounded"
)

// checkedBody enforces the size limits of a response. It records the first error, so that doRequest
// can distinguish a failed read from an error in the callback that consumes the body.
type checkedBody struct {
	ctx         context.Context
	src         io.Reader
	source, url string
	size, limit int64 // the declared size (or -1), and the largest allowed one
	n           int64 // bytes read so far
	err         *Error
}

// Read reads from the body. Every error but io.EOF is an *Error.
func (b *checkedBody) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}

	n, err := b.src.Read(p)
	b.n += int64(n)

	switch {
	case b.n > b.limit:
		b.err = malformedError(b.source, b.url, "the response has more than %d bytes", b.limit)
	case b.size >= 0 && b.n > b.size:
		b.err = transportError(b.ctx, b.source, b.url,
			fmt.Errorf("the response has more than the %d bytes it declares", b.size))
	case err == io.EOF && b.size >= 0 && b.n < b.size:
		b.err = transportError(b.ctx, b.source, b.url,
			fmt.Errorf("the response ends after %d of %d bytes: %w", b.n, b.size, io.ErrUnexpectedEOF))
	case err != nil && err != io.EOF:
		b.err = transportError(b.ctx, b.source, b.url, fmt.Errorf("after %d bytes: %w", b.n, err))
	default:
		return n, err
	}
	return 0, b.err
}

// idleBody is a response body whose reads fail if the server stalls or sends less than minRate
// bytes per second. Time that the caller spends between reads does not count.
type idleBody struct {
	io.ReadCloser
	watch *bounded.Watchdog // cancels ctx when a read stalls
	ctx   context.Context
	done  func()

	waited time.Duration // time spent blocked in Read since the last rate check
	n      int           // bytes read since the last rate check
}

func (b *idleBody) Read(p []byte) (int, error) {
	begin := time.Now()
	n, err := b.watch.Read(b.ReadCloser, p)
	if err != nil && err != io.EOF && b.ctx.Err() != nil {
		err = context.Cause(b.ctx)
	}
	if err == nil {
		err = b.checkRate(n, time.Since(begin))
	}
	return n, err
}

// checkRate records a read and fails if the transfer is too slow. A server that trickles data ties
// up a request slot just like one that sends nothing.
func (b *idleBody) checkRate(n int, took time.Duration) error {
	b.n += n
	b.waited += took
	if b.waited < rateTime {
		return nil
	}

	if float64(b.n) < minRate*b.waited.Seconds() {
		return fmt.Errorf("too slow: %d bytes in %v: %w", b.n, b.waited.Round(time.Second), context.DeadlineExceeded)
	}
	b.n, b.waited = 0, 0
	return nil
}

func (b *idleBody) Close() error {
	b.watch.Stop()
	err := b.ReadCloser.Close()
	b.done()
	return err
}
