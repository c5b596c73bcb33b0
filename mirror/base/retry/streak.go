package retry

import (
	"time"

	"golang.org/x/time/rate"
)

const (
	failingAfter = 3 // a host or file is failing after this many failures in a row

	freshFor    = 10 * time.Second // how long a failure counts as evidence of an ongoing outage
	downFor     = 10 * time.Minute // how long to remember that a host is down if no request is sent
	longestHold = 5 * time.Minute  // caps Retry-After, so that a wrong header cannot stop a node for long
)

// streak tracks the consecutive failures of a host, or of one file on that host.
type streak struct {
	failures    int
	since, last time.Time // the times of the first and the last failure
	asked       time.Time // start of the first request after the last failure; zero if none
	notBefore   time.Time // when the last failure's Retry-After expires
	doubted     bool      // the host may have recovered during a long gap before the last failure
	trials      *rate.Limiter
	err         error // the last failure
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

	// After a long idle gap, one failure does not prove that the outage lasted throughout. Setting
	// doubted causes another attempt. Skip that if this attempt was slow, as it would take too
	// long.
	slow := !s.asked.IsZero() && now.Sub(s.asked) > briefWait
	s.doubted = s.isFailing() && s.pause(now) > freshFor && !slow && f.RetryIn() == 0

	s.failures++
	s.last = now
	s.asked = time.Time{}
	s.err = f.Err
	s.notBefore = now.Add(min(f.RetryIn(), longestHold))
}
