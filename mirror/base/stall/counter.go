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
	anyRate bool  // a trickle is progress too
}

// NewCounter returns the Counter of a transfer that begins now.
func NewCounter(stage Stage) *Counter {
	return &Counter{last: Progress{Stage: stage, At: time.Now()}}
}

// Add counts n more bytes. It returns true if the transfer has kept [MinRate] since its last progress.
func (c *Counter) Add(n int64) (Progress, bool) {
	c.pending += n
	if n == 0 || !c.anyRate && !IsProgress(c.pending, time.Since(c.last.At)) {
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

// ReportingFile is like [Reporting], but every byte is progress. It is for a body whose stalls a
// [Meter] detects. The body begins at position start of a file, whose size may be unknown.
func ReportingFile(ctx context.Context, body io.Reader, start, size int64) io.Reader {
	counter := &Counter{last: Progress{Stage: Downloading, Bytes: start, Size: size}, anyRate: true}
	return &reportingReader{ctx: ctx, body: body, counter: counter}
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
