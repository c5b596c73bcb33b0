package retry

import (
	"time"

	"golang.org/x/time/rate"
)

const (
	failingAfter = 3 // a host or file is failing after this many failures in a row

	freshFor = 10 * time.Second // how long a failure counts as evidence of an ongoing outage
	// downFor is how long a host is still assumed to be down when no further requests are sent to
	// it.
	downFor = 10 * time.Minute
	// longestHold caps Retry-After, so that a bogus header cannot block a node's requests for long.
	longestHold = 5 * time.Minute
)

// streak tracks the consecutive failures of a host, or of one file on that host.
type streak struct {
	failures    int
	since, last time.Time // the times of the first and the last failure
	// asked is when the first request after the latest failure was sent, or zero if none has been.
	asked     time.Time
	notBefore time.Time // when the last failure's Retry-After expires
	// doubted is true if the latest failure followed a long period without requests. The host may
	// have recovered in between, so the failures do not prove one continuous outage.
	doubted bool
	trials  *rate.Limiter
	err     error // the last failure
}

func (s *streak) isFailing() bool { return s != nil && s.failures >= failingAfter }

// admit records that a request is being sent. It does nothing if s is nil.
func (s *streak) admit(now time.Time) {
	if s != nil && s.failures > 0 && s.asked.IsZero() {
		s.asked = now
	}
}

// pause returns the idle time between the last failure and the next request. Time spent waiting for
// that request to fail does not count.
func (s *streak) pause(now time.Time) time.Duration {
	if !s.asked.IsZero() && now.Sub(s.asked) < downFor {
		now = s.asked
	}
	return now.Sub(s.last)
}

// isOver reports whether the last failure is too old to say anything about the host.
func (s *streak) isOver(now time.Time, window time.Duration) bool {
	// Forget an isolated failure quickly. Otherwise a later outage would appear to have begun with
	// it, and would be retried for too short a time.
	keep := longestPause + time.Second
	switch {
	case s.last.Sub(s.since) >= window-longestPause: // the host is down
		keep = downFor
	case s.isFailing():
		keep = max(window/2, freshFor)
	}
	return s.pause(now) > keep && now.After(s.notBefore.Add(longestPause+time.Second))
}

// provesFailure reports whether the host or file is known to fail now.
func (s *streak) provesFailure(now time.Time) bool {
	return s.isFailing() && !s.doubted && (now.Sub(s.last) <= freshFor || now.Before(s.notBefore))
}

// add counts a failure.
func (s *streak) add(f *Fault, now time.Time) {
	if s.failures == 0 {
		s.since = now
		s.trials = rate.NewLimiter(rate.Every(trialEvery), 2)
	}

	// After a long period without requests, one failure does not prove that the outage lasted
	// throughout. We set s.doubted so that the request gets another attempt, unless this attempt
	// was so slow that a second one would take too long.
	slow := !s.asked.IsZero() && now.Sub(s.asked) > briefWait
	s.doubted = s.isFailing() && s.pause(now) > freshFor && !slow && f.RetryIn() == 0

	s.failures++
	s.last = now
	s.asked = time.Time{}
	s.err = f.Err
	s.notBefore = now.Add(min(f.RetryIn(), longestHold))
}
