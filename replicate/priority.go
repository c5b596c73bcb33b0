package replicate

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"
)

// These constants bound the delay between attempts to hand over the leadership. The delay doubles
// when attempts occur in quick succession.
const (
	minHandoverDelay = 5 * time.Minute
	maxHandoverDelay = time.Hour
)

// leaderPreference hands the leadership to a voter of higher priority. That voter must have been
// continuously eligible for some time, which means that it responds, is healthy, and stores every
// blob. Attempts back off exponentially, so that a voter with an unreliable connection does not
// take over each time it reconnects.
//
// A leaderPreference is used only by the leader's goroutine. The backoff is kept even if this node
// loses the leadership.
type leaderPreference struct {
	members  *Membership
	handover *Handover
	timing   *timing
	log      *slog.Logger
	priority func(id string) (int, bool) // if nil, all nodes have the same priority
	monitor  Monitor
	// stablePeriod is how long a voter must have been healthy and up to date before it is made the
	// leader.
	stablePeriod time.Duration

	lastSeq       int64                // the catalog's sequence number at the last check, or unknownSeq
	eligibleSince map[string]time.Time // when each voter became eligible, in this term
	lastAttempt   time.Time            // time of the last handover attempt, or zero
	retryDelay    time.Duration        // minimum time between the last attempt and the next
}

// beginTerm discards the observations from this node's earlier terms as leader.
func (p *leaderPreference) beginTerm() {
	p.eligibleSince = nil
	p.lastSeq = unknownSeq
}

// check hands the leadership over if a voter of higher priority has been eligible for long enough.
func (p *leaderPreference) check(ctx context.Context) error {
	if p.priority == nil {
		return nil
	}

	// Require only the blobs that were committed before the previous check. Newer ones may still be
	// in transit.
	requiredSeq := p.lastSeq
	p.lastSeq, _ = p.members.catalog.Root()
	if requiredSeq < 0 {
		return nil
	}

	all, err := p.members.states(ctx)
	if err != nil {
		return err
	}
	now := time.Now()
	eligible := p.eligible(all, p.members.core.id, requiredSeq)
	ids := p.trackEligible(now, eligible, p.stablePeriod)
	if len(ids) == 0 || p.monitor.LeaderPinned() {
		return nil
	}

	if !p.members.tryLock() {
		return nil // do not interrupt a membership change by an operator
	}
	defer p.members.unlock()
	if !p.allowAttempt(time.Now()) {
		return nil
	}

	p.log.Info("the leadership goes to a voter of higher priority", "node", ids[0], "kept_up_for", p.stablePeriod)
	ctx, cancel := context.WithTimeout(ctx, 2*p.timing.heartbeatTimeout())
	defer cancel()
	return p.handover.Transfer(ctx, ids[0])
}

// eligible returns the voters that have a higher priority than this node and could take over now,
// sorted by descending priority.
func (p *leaderPreference) eligible(all nodeStates, self string, requiredSeq int64) (ids []string) {
	own, _ := p.priority(self)
	rank := map[string]int{}
	for _, s := range all {
		priority, ok := p.priority(s.ID)
		outranks := ok && s.ID != self && priority > own
		ready := s.responsive && !s.unhealthy && s.completeSeq >= requiredSeq
		if s.Voter && outranks && ready {
			ids = append(ids, s.ID)
			rank[s.ID] = priority
		}
	}

	slices.SortFunc(ids, func(a, b string) int { return cmp.Or(rank[b]-rank[a], cmp.Compare(a, b)) })
	return ids
}

// trackEligible records which voters are eligible now, and returns those that have been eligible
// for at least the given duration.
func (p *leaderPreference) trackEligible(now time.Time, eligible []string, atLeast time.Duration) (out []string) {
	since := map[string]time.Time{}
	for _, id := range eligible {
		begin, ok := p.eligibleSince[id]
		if !ok {
			begin = now
		}
		since[id] = begin

		if now.Sub(begin) >= atLeast {
			out = append(out, id)
		}
	}

	p.eligibleSince = since
	return out
}

// allowAttempt reports whether the backoff allows a handover now. If so, it records the attempt.
func (p *leaderPreference) allowAttempt(now time.Time) bool {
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
