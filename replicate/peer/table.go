package peer

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/base/task"
)

// TableConfig configures a Table.
type TableConfig struct {
	Link     *Link
	Members  func() []Member // returns the members to poll; may include this node
	Interval time.Duration   // time between polls, doubled for distant members; default 1.5 s

	// OwnStatus returns this node's status, which is sent with each poll; see [Table.Heard]. It may
	// be nil.
	OwnStatus func(ctx context.Context) json.RawMessage

	// Parse, if set, decodes each incoming status. The result is stored in [Seen.Parsed], so that
	// readers need not decode it again.
	Parse func(status json.RawMessage) any
}

// Seen is the last known state of a member.
type Seen struct {
	Member
	Parsed  any           // the member's last status, as Parse returned it; must not be changed
	At      time.Time     // when the status arrived
	Sent    time.Time     // lower bound on when the member sent the status
	RTT     time.Duration // smoothed duration of a poll
	Last    time.Duration // duration of the last poll
	Trip    time.Duration // fastest recent poll, an estimate of network latency; 0 if unknown
	Healthy bool          // the member answered recently
	Failed  bool          // the last poll failed
	Asked   bool          // at least one poll has finished, successfully or not
	Err     error         // why the member is not healthy
	// Since is when the member last became healthy or unhealthy. It is zero until the first poll
	// has finished.
	Since  time.Time
	OneWay bool // the member's polls reach this node, but this node's polls fail
}

// distantTrip is the round-trip time above which a node counts as distant. Beyond it, a write
// spends more time on the network than on disks, and extra work that saves a round trip pays off.
const distantTrip = 10 * time.Millisecond

// IsDistant reports whether a node with the given [Seen.Trip] is distant. The documentation of
// package cluster lists what depends on it.
func IsDistant(trip time.Duration) bool { return trip > distantTrip }

// Table is the failure detector. It polls each other member with GET /v1/status every second or
// two, and classifies the member by the results:
//   - Healthy: the member answered recently. It becomes unhealthy after two failed polls in a row,
//     and callers then prefer other members.
//   - Unreachable: three polls in a row have failed, and the last took at least half its timeout.
//   - One-way: the member's polls keep arriving here while this node's polls fail, for example
//     because of a firewall.
//
// One successful poll makes the member healthy again. The caller must call [Table.Run].
//
// A poll carries the sender's own status, so a single poll updates both nodes. The two take turns
// polling, because each must know whether it can reach the other. A member that does not include
// its status in its polls is polled at every interval.
//
// While a member is unreachable, all other requests to it fail at once with [ErrUnreachable]. This
// spares clients from waiting for a predictable timeout.
type Table struct {
	config     TableConfig
	slots      task.Semaphore // limits the number of concurrent polls
	reschedule task.Signal    // makes Run recompute when the next poll is due

	mu   sync.Mutex
	rows map[string]*row // guarded by mu
	// membersStale is set when a poll arrives from an unknown node, and makes Run reload the member
	// list immediately. It is guarded by mu.
	membersStale bool
}

// row is the state that a Table keeps for one member.
type row struct {
	Seen
	polling      bool      // a poll to the member is in progress
	postponed    bool      // a poll from the member has delayed the next poll to it
	lastPoll     time.Time // when the last poll to the member ended
	lastIncoming time.Time // when the member last sent its status with a poll
	failures     int       // consecutive failed polls to the member
	// incomingPolls counts the polls received from the member while it was considered unhealthy.
	incomingPolls int
	nextPoll      time.Time                  // when to poll the member next
	durations     [tripSamples]time.Duration // ring buffer of recent poll durations
	samples       int                        // total number of durations recorded

	// reachable is canceled when polls to the member keep timing out, which makes other requests to
	// it fail immediately.
	reachable       context.Context
	markUnreachable context.CancelCauseFunc // cancels the context above
}

const (
	defaultPollInterval = 1500 * time.Millisecond
	minPollTimeout      = 2 * time.Second
	maxPollTimeout      = 5 * time.Second
	timeoutTrips        = 64 // between those limits, a poll times out after this many round trips
	tripSamples         = 8  // Seen.Trip is the minimum over this many polls
	maxPolls            = 16
	maxStatus           = 64 << 10
	// unhealthyFailures is the number of consecutive failed polls after which a member is
	// unhealthy. It is more than one so that a single lost response is tolerated.
	unhealthyFailures = 2
	// unreachableFailures is the number of consecutive failed polls after which other requests stop
	// waiting for the member.
	unreachableFailures = 3

	// oneWayPolls is how many polls must arrive from an unhealthy member before connectivity is
	// considered one-way. A starting member also sends polls before it answers any, but fewer than
	// this number.
	oneWayPolls = 3
	// silentIntervals is the number of poll intervals without a poll from a member after which the
	// member is assumed to have stopped polling this node.
	silentIntervals = 4
)

// NewTable returns an empty table.
func NewTable(c TableConfig) *Table {
	c.Interval = cmp.Or(c.Interval, defaultPollInterval)
	t := &Table{
		config:     c,
		slots:      make(task.Semaphore, maxPolls),
		reschedule: task.NewSignal(),
		rows:       map[string]*row{},
	}
	c.Link.table.Store(t)
	return t
}

// ErrUnreachable is returned for requests to a member while status polls to it keep timing out.
var ErrUnreachable = errors.New("the node has responded to no status request for several seconds")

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

// markReachable allows requests to the member, by replacing r.reachable if that context has been
// canceled. The caller must hold Table.mu.
func (r *row) markReachable() {
	if r.reachable == nil || r.reachable.Err() != nil {
		r.reachable, r.markUnreachable = context.WithCancelCause(context.Background())
	}
}

// setHealth marks the member as healthy if err is nil, and as unhealthy otherwise. The caller must
// hold Table.mu.
func (r *row) setHealth(err error, now time.Time) {
	if r.Healthy != (err == nil) || r.Since.IsZero() {
		r.Since = now
	}
	r.Healthy = err == nil
	r.Err = err
}

// Heard records the status that a member sent with its poll, as if this node had polled it. If the
// member missed this node's last poll, the status is ignored until the member answers a later poll.
// An unhealthy member that polls for the first time has probably just started, so it is polled at
// once.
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
		t.membersStale = true
		t.reschedule.Notify()
		return
	}

	if !r.Healthy && r.lastIncoming.IsZero() {
		r.nextPoll = now
		t.reschedule.Notify()
	}
	r.lastIncoming = now
	if !r.Healthy {
		r.incomingPolls++
	}

	if !r.Healthy || r.failures > 0 {
		return
	}
	r.Parsed = parsed
	r.At = now
	// The time at which the member sent its status is unknown, so assume the earliest possible
	// time. No poll can be in transit for longer than the longest poll timeout.
	r.Sent = now.Add(-maxPollTimeout)

	// Postpone this node's poll only once. A member with a shorter interval would otherwise prevent
	// it forever, and the round trip would never be measured again.
	if !r.postponed {
		r.postponed = true
		r.nextPoll = now.Add(t.interval(r))
	}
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
		r.failures = unhealthyFailures
		r.nextPoll = time.Time{} // poll right away
		t.reschedule.Notify()
	}
}
