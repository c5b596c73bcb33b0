package replicate

import (
	"cmp"
	"time"
)

// These constants bound the delay between attempts to hand over the leadership. The delay doubles
// when attempts occur in quick succession.
const (
	minHandoverDelay = 5 * time.Minute
	maxHandoverDelay = time.Hour
)

// copyGracePeriod is how long an eligible voter may seem to lack a new blob. The blob may still be
// in transit, and the status of a distant voter is several seconds old.
const copyGracePeriod = 10 * time.Second

// leaderPreference decides when the leadership goes to a voter of higher priority. That voter must
// have been continuously eligible for a minute (Config.stablePeriod), which means that it is fit to
// lead and stores every blob. Attempts back off exponentially, so that a voter with an unreliable
// connection does not take over each time it reconnects. The backoff is kept even if this node
// loses the leadership.
type leaderPreference struct {
	term          uint64               // the term of the last observation
	recentSeqs    []int64              // the catalog's seq at the last observations, oldest first
	eligibleSince map[string]time.Time // when each voter became eligible, in this term
	handoverBackoff
}

// handoverBackoff spaces out the attempts of one node to give the leadership away.
type handoverBackoff struct {
	lastAttempt time.Time     // time of the last handover attempt, or zero
	retryDelay  time.Duration // minimum time between the last attempt and the next
}

// observe records which candidates are eligible now, given this leader's term and the seq of its
// catalog. It returns those that have been eligible for at least stablePeriod.
func (p *leaderPreference) observe(now time.Time, term uint64, seq int64, candidates []candidate,
	stablePeriod time.Duration) (preferred []candidate) {
	if term != p.term {
		p.term, p.recentSeqs, p.eligibleSince = term, nil, nil
	}

	p.recentSeqs = append(p.recentSeqs, seq)
	if len(p.recentSeqs) > 1+int(copyGracePeriod/leaderCheckInterval) {
		p.recentSeqs = p.recentSeqs[1:]
	}

	since := map[string]time.Time{}
	for _, c := range candidates {
		if c.advantage <= 0 || c.completeSeq < p.recentSeqs[0] {
			continue
		}

		since[c.ID] = cmp.Or(p.eligibleSince[c.ID], now)
		if now.Sub(since[c.ID]) >= stablePeriod {
			preferred = append(preferred, c)
		}
	}

	p.eligibleSince = since
	return preferred
}

// allowAttempt reports whether the backoff allows a handover now. If so, it records the attempt.
func (p *handoverBackoff) allowAttempt(now time.Time) bool {
	since := now.Sub(p.lastAttempt)
	switch {
	case p.lastAttempt.IsZero(), since >= max(2*p.retryDelay, maxHandoverDelay):
		// There has been no recent attempt, so reset the backoff.
		p.retryDelay = minHandoverDelay
	case since < p.retryDelay:
		return false
	default:
		p.retryDelay = min(2*p.retryDelay, maxHandoverDelay)
	}

	p.lastAttempt = now
	return true
}
