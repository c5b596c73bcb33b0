package retry

import (
	"errors"
	"net/http"
	"strconv"
	"time"
)

// AgeHeader is set on an error response if the cause is a transient failure of another host, such
// as the upstream. Its value is the number of seconds for which that host has been failing. Unlike
// a timestamp, this does not require the clocks of sender and receiver to agree.
const AgeHeader = "Modmirror-Fault-Age"

// In returns how long a client should wait before retrying after err. It calls the error's RetryIn
// method, and returns 0 if there is no such method.
func In(err error) time.Duration {
	var e interface{ RetryIn() time.Duration }
	if !errors.As(err, &e) {
		return 0
	}
	return e.RetryIn()
}

// SetHeaders sets Retry-After and [AgeHeader] on the response to a request that failed with err.
// Retry-After is the delay that [In] returns, capped at one hour. It defaults to 5 seconds.
func SetHeaders(h http.Header, err error) {
	wait := 5 * time.Second
	if retryIn := In(err); retryIn > 0 {
		wait = min(retryIn+time.Second-1, time.Hour) // makes the division below round up
	}

	h.Set("Retry-After", strconv.Itoa(int(wait/time.Second)))
	SetAge(h, err)
}

// SetAge sets [AgeHeader], which tells the client how long the remote host has been failing. It
// does nothing unless err is a [Fault].
func SetAge(h http.Header, err error) {
	f := Of(err)
	if f == nil {
		return
	}

	seconds := 0
	if !f.Since.IsZero() {
		seconds = int(time.Since(f.Since)/time.Second) + 1
	}
	h.Set(AgeHeader, strconv.Itoa(seconds))
}

// MarkAged marks an error from another node as transient if the response contains [AgeHeader].
func MarkAged(err error, h http.Header) error {
	if since, ok := parseAge(h); ok {
		return MarkSince(err, since)
	}
	return err
}

// parseAge converts the age in [AgeHeader] to the time when the failures began. An age of 0 stands
// for an isolated failure, and yields the zero time.
func parseAge(h http.Header) (since time.Time, ok bool) {
	seconds, err := strconv.ParseUint(h.Get(AgeHeader), 10, 31)
	if err != nil {
		return time.Time{}, false
	}
	if seconds == 0 {
		return time.Time{}, true
	}
	return time.Now().Add(-time.Duration(seconds) * time.Second), true
}

// ParseRetryAfter parses a Retry-After header (RFC 9110, section 10.2.3). It returns at most an
// hour, and 0 for a malformed value or a past time.
func ParseRetryAfter(s string, now time.Time) time.Duration {
	var d time.Duration
	if n, err := strconv.Atoi(s); err == nil {
		d = time.Duration(min(max(n, 0), 3600)) * time.Second
	} else if t, err := http.ParseTime(s); err == nil {
		d = t.Sub(now)
	}
	return max(0, min(d, time.Hour))
}
