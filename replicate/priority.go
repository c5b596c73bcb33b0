package replicate

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"
)

// Bounds of the wait between two handovers. The wait doubles if the next one is needed soon.
const (
	minPreferWait = 5 * time.Minute
	maxPreferWait = time.Hour
)

// preference hands the leadership to a voter of higher priority. That voter must answer, hold
// every blob and be fit, for some time without interruption. Each attempt lengthens the wait
// before the next one, so that a flapping zone does not take the leadership each time it returns.
//
// Only the leader's goroutine uses it. The wait survives a loss of the leadership.
type preference struct {
	members  *Membership
	handover *Handover
	timing   *timing
	log      *slog.Logger
	priority func(id string) (int, bool) // nil: all are equal
	monitor  Monitor
	stable   time.Duration // how long a voter must have been eligible

	lastSeq int64                // the catalog's seq at the last check; -1 before the first
	since   map[string]time.Time // when each voter became eligible, in this term
	tried   time.Time            // time of the last attempt; zero: never
	wait    time.Duration        // minimum time from tried to the next attempt
}

// beginTerm forgets the observations of earlier terms.
func (p *preference) beginTerm() { p.since, p.lastSeq = nil, -1 }

// check hands the leadership over if a voter of higher priority has been eligible for long enough.
func (p *preference) check(ctx context.Context) error {
	if p.priority == nil {
		return nil
	}

	goal := p.lastSeq // blobs that were committed later may still be in transit
	p.lastSeq, _ = p.members.catalog.Root()
	if goal < 0 {
		return nil
	}

	all, err := p.members.states(ctx)
	if err != nil {
		return err
	}
	ids := p.steady(time.Now(), p.eligible(all, p.members.core.id, goal), p.stable)
	if len(ids) == 0 || p.monitor.LeaderPinned() {
		return nil
	}

	if !p.members.tryLock() {
		return nil // an operator's change has priority
	}
	defer p.members.unlock()
	if !p.allowAttempt(time.Now()) {
		return nil
	}

	p.log.Info("the leadership goes to a voter of higher priority", "node", ids[0], "kept_up_for", p.stable)
	ctx, cancel := context.WithTimeout(ctx, 2*p.timing.heartbeat())
	defer cancel()
	return p.handover.Transfer(ctx, ids[0])
}

// eligible returns the voters that outrank the node self and could take over now, the highest
// first.
func (p *preference) eligible(all nodeStates, self string, goal int64) (ids []string) {
	own, _ := p.priority(self)
	rank := map[string]int{}
	for _, s := range all {
		priority, ok := p.priority(s.ID)
		outranks := ok && s.ID != self && priority > own
		ready := s.answers && !s.unfit && s.holds >= goal
		if s.Voter && outranks && ready {
			ids = append(ids, s.ID)
			rank[s.ID] = priority
		}
	}

	slices.SortFunc(ids, func(a, b string) int { return cmp.Or(rank[b]-rank[a], cmp.Compare(a, b)) })
	return ids
}

// steady records which voters are eligible now, and returns those that have been eligible for at
// least the given duration.
func (p *preference) steady(now time.Time, eligible []string, atLeast time.Duration) (out []string) {
	since := map[string]time.Time{}
	for _, id := range eligible {
		begin, ok := p.since[id]
		if !ok {
			begin = now
		}
		since[id] = begin

		if now.Sub(begin) >= atLeast {
			out = append(out, id)
		}
	}

	p.since = since
	return out
}

// allowAttempt reports whether a handover is allowed now. If so, it counts as attempted.
func (p *preference) allowAttempt(now time.Time) bool {
	since := now.Sub(p.tried)
	switch {
	case p.tried.IsZero(), since >= max(2*p.wait, maxPreferWait):
		p.wait = minPreferWait
	case since < p.wait:
		return false
	default:
		p.wait = min(2*p.wait, maxPreferWait)
	}

	p.tried = now
	return true
}
