// Package stall decides when a transfer has failed for being slow. One rule applies to clients,
// uploads, upstreams, peers and buckets. A transfer has stalled if it is silent, or if it stays
// below 1 KiB/s for a minute. Each path says how long a silence it tolerates.
//
// Only the time spent waiting for the other host counts, so a slow local disk or a rate limit is
// never mistaken for a stall.
//
//	Meter        the rule itself, for a caller that sets deadlines on a connection
//	Watchdog     the rule with a timer, for a caller that can cancel its request
//	WatchBody    a Watchdog for the body of a response
//	Reader       the rule for a body that its reader cannot interrupt
//	Conn         the rule for all writes to a client
//	WatchStreams the rule for each HTTP/2 response on a Conn
//	RequestBody  the rule for a client's upload
//	WithBudget   a timeout for the work around a transfer, which starts anew with each progress
//	Counter      progress for such a budget, where a trickle must not restart it
//
// [context.WithoutCancel] does not hide a budget: [TimeLeft] still counts it, although it no longer
// ends the work. Add [HideBudgets] if the detached work needs its own time.
package stall

import (
	"context"
	"fmt"
	"time"
)

const (
	// MinRate is the rate in bytes per second below which a transfer has stalled.
	MinRate = 1 << 10
	// Period is how long a transfer may stay below MinRate.
	Period = time.Minute

	// UploadSilence is how long a client may send no byte of an upload.
	UploadSilence = time.Minute
	// readerSilence is how long a client may take no byte of a response, or stay below MinRate. The go
	// command never retries, so its download must outlast a tunnel, and the buffers of a load balancer.
	readerSilence = 5 * time.Minute
)

// IsProgress reports whether an attempt that added n bytes before it broke has kept MinRate. It
// counts as at least a second long, which bounds the number of such attempts.
func IsProgress(n int64, took time.Duration) bool {
	return float64(n) >= MinRate*max(took, time.Second).Seconds()
}

// UsualTime returns how long size bytes may take between nodes before the transfer is slow.
func UsualTime(size int64) time.Duration {
	const grace, usualRate = 15 * time.Second, 64 << 10
	return grace + time.Duration(size/usualRate)*time.Second
}

// IsSlow reports whether another way may be faster than a transfer of n bytes so far. That is a
// reason to try it, but never to throw the bytes away.
func IsSlow(n int64, took time.Duration) bool { return took > UsualTime(n) }

// Error says that a transfer has stalled. It matches [context.DeadlineExceeded].
type Error struct {
	Bytes  int64 // the bytes that arrived during Waited; 0 for a silence
	Waited time.Duration
}

func (e *Error) Error() string {
	if e.Bytes == 0 {
		return fmt.Sprintf("no data for %v", e.Waited.Round(time.Millisecond))
	}
	return fmt.Sprintf("too slow: %d bytes in %v", e.Bytes, e.Waited.Round(time.Second))
}

func (e *Error) Unwrap() error { return context.DeadlineExceeded }

// Meter applies the rule to one transfer. It is not safe for concurrent use.
type Meter struct {
	Silence time.Duration // how long the other host may be silent

	silent time.Duration // time waited since the last byte
	waited time.Duration // time waited in the current period
	bytes  int64         // bytes transferred in the current period
}

// Timeout returns how long the next read or write may take. It is not positive after a stall.
func (m *Meter) Timeout() time.Duration {
	if m.isTooSlow() {
		return 0
	}
	return m.Silence - m.silent
}

// Add records a read or write.
func (m *Meter) Add(n int64, took time.Duration) {
	m.silent += took
	if n > 0 {
		m.silent = 0
	}

	m.bytes += n
	m.waited += took
	if m.waited >= Period && IsProgress(m.bytes, m.waited) {
		m.bytes, m.waited = 0, 0
	}
}

func (m *Meter) isTooSlow() bool { return m.waited >= Period }

// Err returns the error for a transfer whose [Meter.Timeout] has passed.
func (m *Meter) Err() error {
	if m.isTooSlow() {
		return &Error{Bytes: m.bytes, Waited: m.waited}
	}
	return &Error{Waited: m.Silence}
}

// readerErr returns an [*Error] if a client has been silent or too slow for too long.
func (m *Meter) readerErr(isDraining bool) error {
	switch {
	case m.silent >= readerSilence, isDraining && m.silent >= drainSilence:
		return &Error{Waited: m.silent.Truncate(time.Second)}
	case m.waited >= readerSilence:
		return &Error{Bytes: m.bytes, Waited: m.waited}
	}
	return nil
}
