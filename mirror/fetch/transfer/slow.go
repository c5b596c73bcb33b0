package transfer

import (
	"fmt"
	"io"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
)

var errSlow = fmt.Errorf("it is slow, so another source is tried: %w", artifact.ErrUnavailable)

// leaveIfSlow returns a body that fails with errSlow if its sender is slow and mayLeave agrees. The
// gate keeps the bytes that have arrived.
func leaveIfSlow(body io.Reader, mayLeave func(received int64) bool) io.Reader {
	return &leavingBody{body: body, mayLeave: mayLeave}
}

type leavingBody struct {
	body     io.Reader
	mayLeave func(received int64) bool
	received int64
	waited   time.Duration // excludes this node's own rate limits
}

func (b *leavingBody) Read(p []byte) (int, error) {
	start := time.Now()
	n, err := b.body.Read(p)
	b.received += int64(n)
	b.waited += time.Since(start)

	if err == nil && stall.IsSlow(b.received, b.waited) && b.mayLeave(b.received) {
		err = errSlow
	}
	return n, err
}
