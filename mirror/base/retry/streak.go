package retry

import (
	"time"

	"golang.org/x/time/rate"
)

const (
	failingAfter = 3 // a host or file is failing after this many failures in a row

	freshFor    = 10 * time.Second // how long a failure proves that the host still fails
	downFor     = 10 * time.Minute // how long a host that is down counts as down without a new request
	longestHold = 5 * time.Minute  // caps Retry-After, so that a wrong header cannot stop a node for long
)

// streak is a run of failures without an answer in between, of a host or of one file.
type streak struct {
	failures    int
	since, last time.Time // the times of the first and the last failure
	asked       time.Time // when the first request since the last failure was sent; zero if none runs
	notBefore   time.Time // the end of the Retry-After of the last failure
	doubted     bool      // the last failure followed a long pause, in which the host may have recovered
	trials      *rate.Limiter
	err         error // the last failure
}

func (s *streak) isFailing() bool { return s != nil && s.failures >= failingAfter }

// admit notes that a request is sent. s may be nil.
func (s *streak) admit(now time.Time) {
	if s != nil && s.failures > 0 && s.asked.IsZero() {
		s.asked = now
	}
}

// pause returns how long the host was not asked after the last failure. The time that a request
// takes to fail is no pause.
func (s *streak) pause(now time.Time) time.Duration {
	if !s.asked.IsZero() && now.Sub(s.asked) < downFor {
		now = s.asked
	}
	return now.Sub(s.last)
}

// isOver reports whether the last failure is too old to say anything about the host.
func (s *streak) isOver(now time.Time, window time.Duration) bool {
	keep := longestPause + time.Second // short, so that an old single failure does not age a new outage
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

	// A doubted failure leads to another attempt, which costs too much if this one was slow.
	slow := !s.asked.IsZero() && now.Sub(s.asked) > briefWait
	s.doubted = s.isFailing() && s.pause(now) > freshFor && !slow && f.RetryIn() == 0

	s.failures++
	s.last = now
	s.asked = time.Time{}
	s.err = f.Err
	s.notBefore = now.Add(min(f.RetryIn(), longestHold))
}
