package peer

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"
)

// This file schedules and sends the status polls of a [Table], and records their results in the
// table, which has one row per member.

const statusPath = "/v1/status"

// Run polls the members until ctx is done. It sends polls that are due at about the same time
// together, because waking up accounts for most of an idle node's CPU time.
func (t *Table) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	timer := time.NewTimer(0)
	defer timer.Stop()

	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-t.reschedule:
			timer.Reset(t.untilNext(time.Now()))
			continue
		case <-timer.C:
		}

		for _, m := range t.dueMembers(time.Now()) {
			if !t.slots.TryAcquire() {
				t.postpone(m) // too many polls are in flight
				continue
			}
			wg.Go(func() {
				defer t.slots.Release()
				t.poll(ctx, m)
			})
		}
		timer.Reset(t.untilNext(time.Now()))
	}
}

// untilNext returns the time until the next poll is due.
func (t *Table) untilNext(now time.Time) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.membersStale {
		return 0
	}

	// Wake up at least once per interval, even if the table is empty, to notice new members.
	rest := t.config.Interval
	for _, r := range t.rows {
		if !r.polling {
			rest = min(rest, r.nextPoll.Sub(now))
		}
	}
	return max(rest, 0)
}

// dueMembers updates the table's rows to match the current members, and returns the members that
// are due for a poll. It marks them as being polled, so the caller must poll or postpone each of
// them.
func (t *Table) dueMembers(now time.Time) (out []Member) {
	t.mu.Lock()
	// Clear the flag before reading the members. If an unknown node polls in between, the flag is
	// set again and triggers another reload.
	t.membersStale = false
	t.mu.Unlock()

	members := t.config.Members()
	self := t.config.Link.Self().Node
	t.mu.Lock()
	defer t.mu.Unlock()

	for id := range t.rows {
		if !slices.ContainsFunc(members, func(m Member) bool { return m.ID == id }) {
			delete(t.rows, id)
		}
	}

	for _, m := range members {
		if m.ID == self {
			continue
		}

		r := t.rows[m.ID]
		if r == nil {
			r = &row{Seen: Seen{Err: errors.New("not contacted yet")}}
			r.markReachable()
			t.rows[m.ID] = r
		}
		if r.Address != m.Address {
			r.nextPoll = now // the address has changed, so poll right away
			r.markReachable()
		}
		r.Member = m

		// Include members that are almost due, to save a separate wake-up.
		soon := now.Add(t.config.Interval / 8)
		if !r.polling && !r.nextPoll.After(soon) {
			r.polling = true
			r.nextPoll = now.Add(t.interval(r))
			out = append(out, m)
		}
	}

	// The member that has waited longest comes first. Otherwise those that hang keep all slots.
	slices.SortStableFunc(out, func(a, b Member) int { return t.rows[a.ID].lastPoll.Compare(t.rows[b.ID].lastPoll) })
	return out
}

// interval returns the time between polls of a member. Healthy members in distant datacenters are
// polled half as often. Their status is less urgent, and polling is most of an idle node's work.
func (t *Table) interval(r *row) time.Duration {
	if r.Healthy && r.failures == 0 && IsDistant(r.Trip) {
		return 2 * t.config.Interval
	}
	return t.config.Interval
}

func (t *Table) postpone(m Member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.rows[m.ID]; r != nil {
		r.polling = false
		r.nextPoll = time.Now().Add(t.config.Interval / 8)
	}
}

// poll asks m for its status, and records the outcome.
func (t *Table) poll(ctx context.Context, m Member) {
	timeout := t.timeout(m.ID)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	begin := time.Now()
	incomingBefore := t.incomingPollsOf(m.ID)
	var ownStatus []byte
	if t.config.OwnStatus != nil {
		ownStatus = t.config.OwnStatus(ctx)
	}
	q := Request{Node: m.ID, Addr: m.Address, Path: statusPath, poll: true}
	status, err := t.config.Link.Call(ctx, q, ownStatus, maxStatus)
	if err == nil && !json.Valid(status) {
		err = errors.New("its status is not JSON")
	}

	now := time.Now()
	var parsed any
	if err == nil && t.config.Parse != nil {
		parsed = t.config.Parse(status)
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.rows[m.ID]
	if r == nil {
		return // the member was removed during the poll
	}
	r.polling = false
	r.postponed = false
	r.lastPoll = now
	r.Asked = true
	r.Failed = err != nil

	if err != nil {
		t.recordFailure(r, err, begin, now)
		// Count only the incoming polls that arrived before this poll began. A later incoming poll
		// may just mean that the member has come back in the meantime.
		r.OneWay = min(incomingBefore, r.incomingPolls) >= oneWayPolls

		// Mark the member as unreachable only if the polls are timing out. Requests that fail
		// quickly delay no client, and letting them through means that a restarted member is used
		// again right away.
		failedQuickly := now.Sub(begin) < timeout/2
		if r.failures < unreachableFailures || failedQuickly {
			r.markReachable()
		} else {
			r.markUnreachable(ErrUnreachable)
		}
		return
	}

	r.Parsed = parsed
	t.recordSuccess(r, begin, now)
}

// recordFailure updates a member's health and schedule after a failed poll, which lasted from begin
// until now. The caller must hold t.mu.
func (t *Table) recordFailure(r *row, err error, begin, now time.Time) {
	if r.Healthy {
		r.nextPoll = begin.Add(t.config.Interval / 2) // retry early, to confirm whether the member is down
	}
	t.reschedule.Notify()

	r.failures++
	refused := ClassOf(err) != ""
	if r.failures >= unhealthyFailures || !r.Healthy || refused {
		r.setHealth(err, now)
	}

	if now.Sub(r.lastIncoming) > silentIntervals*t.config.Interval {
		r.incomingPolls = 0
	}
}

// recordSuccess updates a member's health and schedule after a successful poll, which lasted from
// begin until now. The caller must hold t.mu.
func (t *Table) recordSuccess(r *row, begin, now time.Time) {
	r.setHealth(nil, now)
	r.markReachable()
	r.failures = 0
	r.incomingPolls = 0
	r.OneWay = false
	r.Sent, r.At = begin, now
	r.addDuration(now.Sub(begin))

	// If the member polls this node too, delay this node's next poll, so that the member's poll
	// comes first and the two take turns. If both have just polled simultaneously, only the node
	// with the larger id delays.
	interval := t.interval(r)
	memberPolls := begin.Sub(r.lastIncoming) < silentIntervals*interval
	simultaneous := !r.lastIncoming.Before(begin)
	if memberPolls && (!simultaneous || t.config.Link.Self().Node > r.ID) {
		r.nextPoll = begin.Add(interval * 5 / 4)
	}
}

func (t *Table) incomingPollsOf(id string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.rows[id]; r != nil {
		return r.incomingPolls
	}
	return 0
}

// timeout returns the timeout of a poll. It grows with the round trip, as retransmissions do.
func (t *Table) timeout(id string) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.rows[id]; r != nil {
		return min(max(timeoutTrips*r.Trip, minPollTimeout), maxPollTimeout)
	}
	return minPollTimeout
}

// addDuration records the duration of a poll. The caller holds mu.
func (r *row) addDuration(d time.Duration) {
	d = max(d, 1) // never store 0, which means unknown
	r.Last = d
	if r.RTT == 0 {
		r.RTT = d
	} else {
		r.RTT += (d - r.RTT) / 8 // exponential moving average, as in TCP
	}
	r.durations[r.samples%tripSamples] = d
	r.samples++
	r.Trip = slices.Min(r.durations[:min(r.samples, tripSamples)])
}
