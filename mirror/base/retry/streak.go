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
	// maxRetryAfter caps Retry-After, so that a bogus header cannot block a node's requests for
	// long.
	maxRetryAfter = 5 * time.Minute

	// maxRetryGap is the longest time between two attempts of a [Loop], plus a margin.
	maxRetryGap = longestPause + time.Second
	// trialBurst is how many requests to a failing host or file may be sent in quick succession.
	trialBurst = 2
)

// streak tracks the consecutive failures of a host, or of one file on that host.
//
// The longer a streak has lasted, the longer it is remembered when no more requests are sent. One
// or two failures are forgotten within seconds. With failingAfter failures, the host or file is
// "failing". If the failures span a whole retry window, it is "down", which is remembered for
// downFor.
type streak struct {
	failures    int
	since, last time.Time // the times of the first and the last failure
	// retriedAt is when the first request after the latest failure was sent, or zero if none has
	// been.
	retriedAt time.Time
	notBefore time.Time // when the last failure's Retry-After expires
	// unconfirmed is true if the latest failure followed a long period without requests. The host
	// may have recovered in between, so the failures do not prove one continuous outage.
	unconfirmed bool
	// trials limits the rate of requests while the host or file is failing.
	trials       *rate.Limiter
	spareTrialAt time.Time // see [Host.takeSpareTrial]
	lastErr      error     // the last failure
}

func (s *streak) isFailing() bool { return s != nil && s.failures >= failingAfter }

// noteRequest records that a request is being sent. It does nothing if s is nil.
func (s *streak) noteRequest(now time.Time) {
	if s != nil && s.failures > 0 && s.retriedAt.IsZero() {
		s.retriedAt = now
	}
}

// idleTime returns the time from the last failure until the next request, or until now if none has
// been sent. Time spent waiting for that request to fail does not count.
func (s *streak) idleTime(now time.Time) time.Duration {
	if !s.retriedAt.IsZero() && now.Sub(s.retriedAt) < downFor {
		now = s.retriedAt
	}
	return now.Sub(s.last)
}

// spans reports whether the failures span about a whole retry window.
func (s *streak) spans(window time.Duration) bool { return s.last.Sub(s.since) >= window-longestPause }

// isExpired reports whether the last failure is too old to say anything about the host.
func (s *streak) isExpired(now time.Time, window time.Duration) bool {
	// Forget an isolated failure quickly. The retry window is measured from the start of the
	// streak, so an old failure would otherwise shorten the window for a later, unrelated outage.
	lifetime := maxRetryGap
	switch {
	case s.spans(window):
		lifetime = downFor
	case s.isFailing():
		lifetime = max(window/2, freshFor)
	}
	return s.idleTime(now) > lifetime && now.After(s.notBefore.Add(maxRetryGap))
}

// isOngoing reports whether the host or file is known to be still failing.
func (s *streak) isOngoing(now time.Time) bool {
	if !s.isFailing() || s.unconfirmed {
		return false
	}
	return now.Sub(s.last) <= freshFor || now.Before(s.notBefore)
}

// add counts a failure.
func (s *streak) add(f *Fault, now time.Time) {
	if s.failures == 0 {
		s.since = now
		s.trials = rate.NewLimiter(rate.Every(trialEvery), trialBurst)
	}

	// After a long period without requests, one more failure does not prove that the outage lasted
	// throughout. Marking the streak as unconfirmed gives the request another attempt before the
	// host counts as down. Skip that attempt if it would keep the client waiting for long.
	slow := !s.retriedAt.IsZero() && now.Sub(s.retriedAt) > briefWait
	retryIsQuick := !slow && f.RetryIn() == 0
	s.unconfirmed = s.isFailing() && s.idleTime(now) > freshFor && retryIsQuick

	s.failures++
	s.last = now
	s.retriedAt = time.Time{}
	s.lastErr = f.Err
	s.notBefore = now.Add(min(f.RetryIn(), maxRetryAfter))
}
