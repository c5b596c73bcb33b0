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
	minPreferWait = 5 * time.Minute
	maxPreferWait = time.Hour
)

// preference hands the leadership to a voter of higher priority. That voter must have been
// responsive, healthy and in possession of every blob for some time without interruption. Attempts
// back off exponentially, so that a flapping zone does not take the leadership each time it
// returns.
//
// Only the leader's goroutine uses it. The backoff is kept even if this node loses the leadership.
type preference struct {
	members  *Membership
	handover *Handover
	timing   *timing
	log      *slog.Logger
	priority func(id string) (int, bool) // if nil, all nodes have the same priority
	monitor  Monitor
	// stable is how long a voter must have been healthy and up to date before it is made the
	// leader.
	stable time.Duration

	lastSeq int64                // the catalog's seq at the last check; -1 before the first
	since   map[string]time.Time // when each voter became eligible, in this term
	tried   time.Time            // time of the last handover attempt, or zero
	wait    time.Duration        // minimum time between the last attempt and the next
}

// beginTerm discards what this node observed about the voters during earlier terms as leader.
func (p *preference) beginTerm() { p.since, p.lastSeq = nil, -1 }

// check hands the leadership over if a voter of higher priority has been eligible for long enough.
func (p *preference) check(ctx context.Context) error {
	if p.priority == nil {
		return nil
	}

	// Require only the blobs that were committed before the previous check. Newer ones may still be
	// in transit.
	goal := p.lastSeq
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
		return nil // do not interrupt a membership change by an operator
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

// eligible returns the voters that have a higher priority than this node and could take over now,
// sorted by descending priority.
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

// allowAttempt reports whether the backoff allows a handover now. If so, it records the attempt.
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
