package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate"
	"modmirror/replicate/peer"
)

// Speed detects whether this node is slow. Each new module is fetched for the whole cluster by one
// node, its owner. A slow owner would delay that fetch, so a slow node is chosen only if no other
// node can fetch. A frozen node cannot report that it is slow, so peers also treat a node as slow
// if its status is overdue.
type Speed struct {
	members      *Members
	replica      *replicate.Node
	slowestWrite func() time.Duration // returns the duration of the slowest recent disk write, or 0 if none was slow

	lag lagTimer
}

// slowCatalogLag is how long a node's catalog may lag behind the leader's before the node counts as
// slow.
const slowCatalogLag = 3 * time.Second

// poll compares this node's applied index with the leader's. Call it every few seconds. Without a
// reachable leader, the node does not count as behind.
func (s *Speed) poll(ctx context.Context) {
	applied, err := s.replica.Progress.Covered(ctx)
	leader, ok := s.members.LeaderStatus()
	if err != nil || !ok {
		leader.Applied = applied
	}
	s.lag.update(applied, leader.Applied, time.Now())
}

// Slow returns an error explaining why this node is slow, or nil if it is not.
func (s *Speed) Slow() error {
	if err := cmp.Or(s.replica.WritesPaused(), s.replica.Leaderless()); err != nil {
		return err
	}
	if d := s.lag.elapsed(time.Now()); d >= slowCatalogLag {
		return fmt.Errorf("its catalog has been behind the leader's for %v", d.Round(time.Second))
	}
	if late, all := s.members.countLate(); late > all/2 {
		return fmt.Errorf("%d of %d other nodes respond to this node late or not at all", late, all)
	}
	if took := max(s.slowestWrite(), s.replica.Slow()); took > 0 {
		return fmt.Errorf("its disk is slow: writes took %v", took.Round(time.Second))
	}
	return nil
}

// lagTimer measures how long this node has been behind the leader. It samples the leader's applied
// index, and times how long this node takes to reach that index. Then it takes a new sample.
type lagTimer struct {
	mu     sync.Mutex
	target uint64    // guarded by mu; a recent sample of the leader's applied index
	since  time.Time // guarded by mu; when the leader's index was sampled
	behind bool      // guarded by mu; true until this node has applied the sampled index
}

func (b *lagTimer) update(applied, leader uint64, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.behind || applied >= b.target {
		b.target, b.since = leader, now
	}
	b.behind = applied < b.target
}

func (b *lagTimer) elapsed(now time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.behind {
		return 0
	}
	return now.Sub(b.since)
}

const (
	// slowStatusAge is how long a peer may go without sending a status before it counts as slow. It
	// must exceed the polling interval, which is 3.75 s for other zones; see [peer.Table].
	slowStatusAge = 5 * time.Second
	// slowResponseTime is the response time at which a peer counts as slow. Fetching a new module
	// takes several requests, so such delays add up.
	slowResponseTime = time.Second
)

// countLate returns the number of other members that are slow or unresponsive, and the total number
// of other members.
func (m *Members) countLate() (late, all int) {
	others := m.Others()
	for _, o := range others {
		s, ok := m.Seen(o.ID)
		if !ok || !s.Asked || isStarting(s) {
			continue
		}
		if !s.Healthy || s.Last >= slowResponseTime {
			late++
		}
	}
	return late, len(others)
}

// isStarting reports whether a member answers, but does not serve its status yet.
func isStarting(s peer.Seen) bool {
	e, ok := errors.AsType[*peer.StatusError](s.Err)
	return ok && e.Code == http.StatusNotFound
}

// slowReason returns the reason why a peer is considered slow, or "" if it is not.
func slowReason(status Status, seen peer.Seen) string {
	if why := stuckReason(status, seen); why != "" || seen.Last < slowResponseTime {
		return why
	}
	return fmt.Sprintf("it responds after %v", seen.Last.Round(100*time.Millisecond))
}

// stuckReason returns the reason to abandon a running request to a peer, or "". One late status is
// none: a download may have filled this zone's own link, and a second download would share it.
// If the peer's link is the slow one, the peer reports that; see [Speed.Slow].
func stuckReason(status Status, seen peer.Seen) string {
	quiet := time.Since(seen.At)
	switch {
	case status.Slow != "":
		return status.Slow
	case quiet >= slowStatusAge:
		return fmt.Sprintf("it has sent no status for %v", quiet.Round(time.Second))
	}
	return ""
}

// whileOwner is like [Members.WhileAlive], but also cancels the context if m is no longer a
// candidate for the work that key identifies, because it has become slow or has lost the source.
// The cause is then a *slowError.
func (o *Owners) whileOwner(ctx context.Context, m peer.Member, key string) (context.Context, context.CancelFunc) {
	alive, cancelAlive := o.members.WhileAlive(ctx, m)
	owned, cancel := o.members.cancelWhen(alive, func() error {
		status, seen, _ := o.members.LastStatus(m.ID)
		why := stuckReason(status, seen)

		// If this node has lost the source too, its own attempt could fail at once, while the
		// request at m may still outlast the outage.
		_, pattern := o.moduleOf(key)
		if why == "" && status.hasLostSource(pattern) && o.checkUpstream(pattern) == nil {
			why = "its upstream does not respond"
		}
		if why == "" {
			return nil
		}

		// Rank m first, so that only its health decides, whichever order has chosen it. Private
		// modules are ranked by hash regardless.
		mFirst := func(c peer.Member) int64 { return lastIf(c.ID != m.ID) }
		ranking := o.ranking(key, mFirst)

		// In a partition this node counts as slow too, but unlike m it can still do the work.
		seemsPartitioned := time.Since(seen.At) >= slowStatusAge && ranking.Eligible
		if slices.Contains(ranking.Ahead, m) && !seemsPartitioned {
			return nil // no candidate is better, so keep waiting for this one
		}
		return &slowError{why: why}
	})
	return owned, func() {
		cancel()
		cancelAlive()
	}
}

// slowError reports that a request to an owner was abandoned because that node is slow, or waits
// for a source that does not respond.
type slowError struct{ why string }

func (e *slowError) Error() string { return "it is slow: " + e.why }
func (e *slowError) Unwrap() error { return artifact.ErrUnavailable }
