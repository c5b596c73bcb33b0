package retry

import (
	"time"

	"golang.org/x/time/rate"
)

const (
	failingAfter = 3 // failures in a row; fewer can be chance

	freshFor    = 10 * time.Second // how long a failure proves that the host still fails
	downFor     = 10 * time.Minute // how long a host that is not asked counts as down
	longestHold = 5 * time.Minute  // of a Retry-After, so that one wrong header cannot stop a node for long
)

// streak is a run of failures without an answer in between, of a host or of one file.
type streak struct {
	failures    int
	since, last time.Time // of the first and the last failure
	asked       time.Time // when the first request after last was admitted; zero if none is open
	notBefore   time.Time // from the Retry-After of the last failure
	doubted     bool      // the last failure came after a pause, so it may be one of a host that is back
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
	keep := longestPause + time.Second // an earlier hiccup must not shorten the window of an outage
	switch {
	case s.last.Sub(s.since) >= window-longestPause:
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
		s.since, s.trials = now, rate.NewLimiter(rate.Every(trialEvery), 2)
	}

	slow := !s.asked.IsZero() && now.Sub(s.asked) > briefWait // a second attempt would cost too much
	s.doubted = s.isFailing() && s.pause(now) > freshFor && !slow && f.RetryIn() == 0

	s.failures++
	s.last, s.asked, s.err = now, time.Time{}, f.Err
	s.notBefore = now.Add(min(f.RetryIn(), longestHold))
}
