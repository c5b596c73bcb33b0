package stall

import (
	"context"
	"io"
	"time"
)

// Counter tells progress from a trickle, for a transfer that a budget ends in place of a [Meter].
// It is not safe for concurrent use.
type Counter struct {
	last    Progress
	pending int64 // the bytes since the last progress
}

// NewCounter returns the Counter of a transfer that begins now.
func NewCounter(stage Stage) *Counter {
	return &Counter{last: Progress{Stage: stage, At: time.Now()}}
}

// Add counts n more bytes. It returns true if the transfer has kept [MinRate] since its last progress.
func (c *Counter) Add(n int64) (Progress, bool) {
	c.pending += n
	if !IsProgress(c.pending, time.Since(c.last.At)) {
		return Progress{}, false
	}

	c.last.Bytes += c.pending
	c.last.At = time.Now()
	c.pending = 0
	return c.last, true
}

// Reporting returns a reader that restarts the budgets of ctx while body keeps [MinRate].
func Reporting(ctx context.Context, body io.Reader) io.Reader {
	return &reportingReader{ctx: ctx, body: body, counter: NewCounter(Downloading)}
}

type reportingReader struct {
	ctx     context.Context
	body    io.Reader
	counter *Counter
}

func (r *reportingReader) Read(p []byte) (int, error) {
	n, err := r.body.Read(p)
	if progress, ok := r.counter.Add(int64(n)); ok {
		Report(r.ctx, progress)
	}
	return n, err
}
