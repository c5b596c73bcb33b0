package peer

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/base/task"
)

// This file is the failure detector. It polls each member with GET /v1/status every second or two,
// and classifies the member by the results:
//   - Healthy: the member answered recently. It becomes unhealthy after two failed polls in a row,
//     and callers then prefer other members.
//   - Unreachable: three polls in a row have failed, the last one slowly. Other requests to the
//     member then fail immediately.
//   - One-way: the member's polls keep arriving here while ours fail, for example because of a
//     firewall.
//
// One successful poll makes the member healthy again.

// TableConfig configures a Table.
type TableConfig struct {
	Link     *Link
	Members  func() []Member // returns the members to poll; may include this node
	Interval time.Duration   // time between polls, doubled for distant members; default 1.5 s

	// OwnStatus returns this node's status, which is sent with each poll; see [Table.Heard]. It may be
	// nil.
	OwnStatus func(ctx context.Context) json.RawMessage

	// Parse, if set, decodes each incoming status. The result is stored in [Seen.Parsed], so that
	// readers need not decode it again.
	Parse func(status json.RawMessage) any
}

// Seen is the last known state of a member.
type Seen struct {
	Member
	Status  json.RawMessage // the member's last status; nil if there is none yet
	Parsed  any             // the result of Parse; must not be changed
	At      time.Time       // when the status arrived
	Sent    time.Time       // lower bound on when the member sent the status
	RTT     time.Duration   // smoothed duration of a poll
	Last    time.Duration   // duration of the last poll
	Trip    time.Duration   // fastest recent poll, an estimate of network latency; 0 if unknown
	Healthy bool            // the member answered recently
	Asked   bool            // at least one poll has finished, successfully or not
	Err     error           // why the member is not healthy
	// Since is when the member last became healthy or unhealthy. It is zero until the first poll
	// has finished.
	Since  time.Time
	OneWay bool // the member's polls reach this node, but this node's polls fail
	// NoRoute is true if polls are failing and the member's host does not respond to connection
	// attempts at all.
	NoRoute bool
}

// Table polls the status of each other member. The caller must call Run.
//
// A poll carries the sender's own status, so a single poll updates both nodes. The two take turns
// polling, because each must know whether it can reach the other. A member that does not include
// its status in its polls is polled at every interval.
//
// While polls to a member keep timing out, all other requests to it fail at once with
// [ErrUnreachable]. This spares clients from waiting for a predictable timeout.
type Table struct {
	config TableConfig
	slots  task.Semaphore
	kick   task.Signal // makes Run recompute when the next poll is due

	mu   sync.Mutex
	rows map[string]*row // guarded by mu
	// stale is set when a poll arrives from an unknown node, and makes Run reload the member list
	// immediately. It is guarded by mu.
	stale bool
}

// row is the state that a Table keeps for one member.
type row struct {
	Seen
	polling bool      // a poll to the member is in progress
	heard   time.Time // when the member last sent its status with a poll
	misses  int       // consecutive failed polls to the member
	// calls counts the polls received from the member while it was considered unhealthy.
	calls int
	due   time.Time                  // when to poll the member next
	times [tripSamples]time.Duration // ring buffer of recent poll durations
	next  int                        // next position to write in the ring buffer

	// reachable is canceled when polls to the member keep timing out, which makes other requests to
	// it fail immediately.
	reachable context.Context
	giveUp    context.CancelCauseFunc // cancels the context above
}

const (
	defaultPollInterval = 1500 * time.Millisecond
	pollTimeout         = 2 * time.Second // timeout of a poll
	farPollTimeout      = 5 * time.Second // timeout for a distant node, where a retransmission takes longer
	farTrip             = 30 * time.Millisecond
	tripSamples         = 8 // Seen.Trip is the minimum over this many polls
	maxPolls            = 16
	maxStatus           = 64 << 10
	// maxMisses is the number of consecutive failed polls after which a member is unhealthy. It is
	// more than one so that a single lost response is tolerated.
	maxMisses = 2
	// giveUpMisses is the number of consecutive failed polls after which other requests stop
	// waiting for the member.
	giveUpMisses = 3

	// oneWayCalls is how many polls must arrive from an unhealthy member before connectivity is
	// considered one-way. A member that is merely starting up sends fewer before it becomes
	// healthy.
	oneWayCalls = 3
)

// NewTable returns an empty table.
func NewTable(c TableConfig) *Table {
	if c.Interval == 0 {
		c.Interval = defaultPollInterval
	}
	t := &Table{config: c, slots: make(task.Semaphore, maxPolls), kick: task.NewSignal(), rows: map[string]*row{}}
	c.Link.table.Store(t)
	return t
}

// ErrUnreachable is returned for requests to a member while status polls to it keep timing out.
var ErrUnreachable = errors.New("the node has answered no status request for several seconds")

// reachable returns a context that is cancelled when the request's destination is found to be
// unreachable. It may be called on a nil Table.
func (t *Table) reachable(q Request) context.Context {
	if t == nil || q.poll {
		return context.Background()
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.rows[q.Node]; r != nil && r.Address == q.Addr {
		return r.reachable
	}
	return context.Background()
}

// setReachable marks the member as reachable or not. While it is not, pending and new requests to
// it fail with ErrUnreachable. The caller must hold Table.mu.
func (r *row) setReachable(ok bool) {
	if !ok {
		r.giveUp(ErrUnreachable)
	} else if r.reachable == nil || r.reachable.Err() != nil {
		r.reachable, r.giveUp = context.WithCancelCause(context.Background())
	}
}

// Run polls the members until ctx is done. It sends polls in batches, because wake-ups account for
// most of an idle node's cost.
func (t *Table) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	timer := time.NewTimer(0)
	defer timer.Stop()

	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-t.kick:
			timer.Reset(t.untilNext(time.Now()))
			continue
		case <-timer.C:
		}

		for _, m := range t.due(time.Now()) {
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
	if t.stale {
		return 0
	}

	// Wake up at least once per interval, even if the table is empty, to notice new members.
	rest := t.config.Interval
	for _, r := range t.rows {
		if !r.polling {
			rest = min(rest, r.due.Sub(now))
		}
	}
	return max(rest, 0)
}

// due reloads the members and returns those to poll now.
func (t *Table) due(now time.Time) (out []Member) {
	t.mu.Lock()
	// Clear the flag before reading the members. If an unknown node polls in between, the flag is
	// set again and triggers another reload.
	t.stale = false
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
			r = &row{Seen: Seen{Err: errors.New("not asked yet")}}
			r.setReachable(true)
			t.rows[m.ID] = r
		}
		if r.Address != m.Address {
			r.due = now // the address has changed, so poll right away
			r.setReachable(true)
		}
		r.Member = m

		// Include members that are almost due, to save a separate wake-up.
		if !r.polling && !now.Add(t.config.Interval/8).Before(r.due) {
			r.polling, r.due = true, now.Add(t.interval(r))
			out = append(out, m)
		}
	}
	return out
}

// interval returns how often to poll a member. Polls are most of the cost of an idle node, and the
// status of a healthy member in another datacenter is less urgent.
func (t *Table) interval(r *row) time.Duration {
	if r.Healthy && r.misses == 0 && r.Trip > farTrip {
		return 2 * t.config.Interval
	}
	return t.config.Interval
}

func (t *Table) postpone(m Member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.rows[m.ID]; r != nil {
		r.polling, r.due = false, time.Now().Add(t.config.Interval/8)
	}
}

// poll asks m for its status, and records the outcome.
func (t *Table) poll(ctx context.Context, m Member) {
	timeout := t.timeout(m.ID)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	begin := time.Now()
	calls := t.callsOf(m.ID)
	var own []byte
	if t.config.OwnStatus != nil {
		own = t.config.OwnStatus(ctx)
	}
	q := Request{Node: m.ID, Addr: m.Address, Path: "/v1/status", poll: true}
	b, err := t.config.Link.Call(ctx, q, own, maxStatus)
	if err == nil && !json.Valid(b) {
		err = errors.New("its status is not JSON")
	}

	now := time.Now()
	var parsed any
	if err == nil && t.config.Parse != nil {
		parsed = t.config.Parse(b)
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.rows[m.ID]
	if r == nil {
		return // the member was removed during the poll
	}
	r.polling, r.Asked = false, true

	if err != nil {
		if r.Healthy {
			r.due = begin.Add(t.config.Interval / 2) // retry early, to confirm whether the member is down
		}
		t.kick.Notify()

		r.misses++
		if r.misses >= maxMisses || !r.Healthy || ClassOf(err) != "" {
			r.setHealth(err, now)
		}

		if now.Sub(r.heard) > 4*t.config.Interval {
			r.calls = 0
		}
		r.OneWay = min(calls, r.calls) >= oneWayCalls
		_, r.NoRoute = t.config.Link.noRoute.Load(m.Address)

		// Mark the member as unreachable only if the polls are timing out. Requests that fail
		// quickly delay nobody, and letting them through means that a restarted member is used
		// again right away.
		r.setReachable(r.misses < giveUpMisses || now.Sub(begin) < timeout/2)
		return
	}

	r.setHealth(nil, now)
	r.setReachable(true)
	r.misses, r.calls = 0, 0
	r.OneWay, r.NoRoute = false, false
	r.Status, r.Parsed = b, parsed
	r.Sent, r.At = begin, now
	r.addDuration(now.Sub(begin))

	// If the member polls this node too, delay our next poll so that the two take turns. If both
	// have just polled simultaneously, only the node with the larger id delays.
	every := t.interval(r)
	memberPolls := begin.Sub(r.heard) < 4*every
	if memberPolls && (r.heard.Before(begin) || t.config.Link.Self().Node > m.ID) {
		r.due = begin.Add(every * 5 / 4)
	}
}

func (t *Table) callsOf(id string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.rows[id]; r != nil {
		return r.calls
	}
	return 0
}

// setHealth marks the member as healthy if err is nil, and as unhealthy otherwise. The caller must
// hold Table.mu.
func (r *row) setHealth(err error, now time.Time) {
	if r.Healthy != (err == nil) || r.Since.IsZero() {
		r.Since = now
	}
	r.Healthy, r.Err = err == nil, err
}

// Heard records the status that a member sent with its poll, as if this node had polled it. If the
// member missed this node's last poll, the status is ignored until it answers one. An unhealthy
// member that polls for the first time has probably just started, so it is polled at once.
func (t *Table) Heard(id string, status json.RawMessage) {
	if !json.Valid(status) {
		return
	}
	var parsed any
	if t.config.Parse != nil {
		parsed = t.config.Parse(status)
	}

	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()

	r := t.rows[id]
	if r == nil {
		t.stale = true
		t.kick.Notify()
		return
	}

	if !r.Healthy && r.heard.IsZero() {
		r.due = now
		t.kick.Notify()
	}
	r.heard = now
	if !r.Healthy {
		r.calls++
	}

	if !r.Healthy || r.misses > 0 {
		return
	}
	r.Status, r.Parsed, r.At = status, parsed, now
	// We do not know when the member sent its status, so assume the earliest possible time. Had it
	// been sent any earlier, the request would have timed out.
	r.Sent = now.Add(-farPollTimeout)
	r.due = now.Add(t.interval(r))
}

func (t *Table) timeout(id string) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.rows[id]; r != nil && r.Trip > farTrip {
		return farPollTimeout
	}
	return pollTimeout
}

// addDuration records the duration of a poll. The caller holds mu.
func (r *row) addDuration(d time.Duration) {
	d = max(d, 1) // never store 0, which means unknown
	r.Last = d
	if r.RTT == 0 {
		r.RTT = d
	} else {
		r.RTT += (d - r.RTT) / 8
	}
	r.times[r.next%tripSamples] = d
	r.next++
	r.Trip = slices.Min(r.times[:min(r.next, tripSamples)])
}

// All returns the state of each other member, sorted by id.
func (t *Table) All() []Seen {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := make([]Seen, 0, len(t.rows))
	for _, r := range t.rows {
		out = append(out, r.Seen)
	}
	slices.SortFunc(out, func(a, b Seen) int { return strings.Compare(a.ID, b.ID) })
	return out
}

// Get returns the state of one member.
func (t *Table) Get(id string) (Seen, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r, ok := t.rows[id]
	if !ok {
		return Seen{}, false
	}
	return r.Seen, true
}

// Missed marks a member as unhealthy after it has failed to respond to an ordinary request. Callers
// then prefer other members until a poll succeeds. Do not call Missed if the member responded with
// an error or a refusal.
func (t *Table) Missed(id string, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if r := t.rows[id]; r != nil {
		r.setHealth(err, time.Now())
		r.misses, r.due = maxMisses, time.Time{}
		t.kick.Notify()
	}
}
