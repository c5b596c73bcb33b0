package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/task"
)

// The cluster time is the median of the members' wall clocks, so the majority outvotes one wrong
// clock. Whatever is committed, expires or is deleted by age uses it. Timeouts and caches use the
// monotonic clock instead.
//
// Each status carries its sender's wall clock. The receiver adds the status's age on its monotonic
// clock, so a step of its own wall clock is outvoted at once. After a virtual machine has slept, the
// cluster time is right again with the next statuses.

const (
	// clockMajority is the number of clocks among which a wrong one is outvoted.
	clockMajority = 3
	// voteTTL is how long requests share the result of comparing the clocks.
	voteTTL = 100 * time.Millisecond
	// correctEvery is how often the leader looks for timestamps in the future.
	correctEvery = 2 * time.Second
	// stepShownFor is how long the status reports that the cluster time has gone back.
	stepShownFor = time.Hour
)

// Clock is the state of [Members.Now]. The zero value is ready to use.
type Clock struct {
	Wall func() time.Time // replaces this node's wall clock in simulations; may be nil

	lastVote    atomic.Pointer[clockVote]
	newestStamp atomic.Int64 // the catalog's clock, in Unix microseconds
}

type clockVote struct {
	at         time.Time     // on this node's wall clock
	correction time.Duration // the cluster time minus at
}

// local returns this node's wall clock, without a monotonic reading that would hide its steps.
func (c *Clock) local() time.Time {
	if c.Wall != nil {
		return c.Wall().UTC()
	}
	return time.Now().UTC()
}

// Now returns the cluster time, in UTC.
func (m *Members) Now() time.Time {
	local := m.Clock.local()
	if last := m.Clock.lastVote.Load(); last != nil && local.Sub(last.at).Abs() < voteTTL {
		return local.Add(last.correction)
	}

	reachable, unreachable := m.peerClocks()
	now := m.Clock.vote(local, reachable, unreachable)
	m.Clock.lastVote.Store(&clockVote{at: local, correction: now.Sub(local)})
	return now
}

// ConfirmedNow is like [Members.Now], for commits and deletions, whose effects last. It uses no
// cached vote. ok is false until the node has heard a majority of the voters since it started.
func (m *Members) ConfirmedNow() (now time.Time, ok bool) {
	others, isQuorum := m.Heard()
	ok = isQuorum && (len(others) > 0 || m.allAsked()) // the only voter may have replicas

	reachable, unreachable := m.peerClocks()
	return m.Clock.vote(m.Clock.local(), reachable, unreachable), ok
}

// peerClocks estimates what the clocks of the other members show. Unreachable nonvoters are left
// out, because the cluster goes on committing without them, for however long.
func (m *Members) peerClocks() (reachable, unreachable []time.Time) {
	for _, seen := range m.all() {
		s, ok := seen.Parsed.(*Status)
		if !ok || s.Now.IsZero() {
			continue
		}

		if now := s.Now.Add(time.Since(seen.At)); seen.Healthy {
			reachable = append(reachable, now)
		} else if m.voters()[seen.ID] {
			unreachable = append(unreachable, now)
		}
	}
	return reachable, unreachable
}

// vote returns the median of the clocks. It prefers the local clock if that is close, because the
// others are estimates that can be off by seconds. Unreachable members count only if too few others do.
// Even a single one counts, because Raft may commit with a voter that has missed a poll.
func (c *Clock) vote(local time.Time, reachable, unreachable []time.Time) time.Time {
	clocks := append(reachable, local)
	if len(clocks) < clockMajority {
		clocks = append(clocks, unreachable...)
	}
	slices.SortFunc(clocks, time.Time.Compare)

	// In a tie the earlier clock wins, because it deletes nothing early. It loses if the catalog
	// shows that its time is over.
	median, later := clocks[(len(clocks)-1)/2], clocks[len(clocks)/2]
	stamp := time.UnixMicro(c.newestStamp.Load())
	if artifact.IsFuture(stamp, median) && !artifact.IsFuture(stamp, later) {
		median = later
	}

	if median.Sub(local).Abs() <= artifact.MaxClockSkew {
		return local
	}
	return median
}

// watchClock follows the catalog's clock, and corrects its timestamps while they are in the future.
func (c *Cluster) watchClock(ctx context.Context) {
	for {
		if stamp, err := c.config.Replica.Catalog.Clock(ctx); err == nil {
			c.config.Members.Clock.newestStamp.Store(stamp.UnixMicro())
		}
		if err := c.config.Replica.Proposer.CorrectStamps(ctx); err != nil {
			c.config.Log.Debug("timestamps in the future are not corrected yet", "err", err)
		}

		if !task.Sleep(ctx, correctEvery) {
			return
		}
	}
}

// checkClock adds a problem if this node's clock is outvoted, or if the cluster time has gone back.
func (c *Cluster) checkClock(ctx context.Context, l *problem.List) {
	const remedy = "synchronize the clocks with NTP (timedatectl set-ntp true); no restart is needed"
	members, catalog := c.config.Members, c.config.Replica.Catalog
	now := members.Now()

	if off := members.Clock.local().Sub(now); off.Abs() > artifact.MaxClockSkew {
		direction := "ahead of"
		if off < 0 {
			direction = "behind"
		}
		other := "the cluster's time"
		if peers := members.Reachable(); len(peers) == 1 { // either of the two may be wrong
			other = "that of " + peers[0].Name
		}

		amount := Roughly(off.Abs().Round(time.Minute))
		l.Add(problem.Clock, fmt.Sprintf("this node's clock is %s %s %s", amount, direction, other), remedy)
	}

	// Either the clock is wrong now, or it was wrong before. The node cannot tell which, and the
	// second has no remedy, so the problem ends by itself. The catalog reports its own errors.
	if stamp, _ := catalog.Clock(ctx); artifact.IsFuture(stamp, now) {
		if noticed, _ := catalog.FirstCorrection(ctx, now); now.Sub(noticed) < stepShownFor {
			l.Add(problem.Clock, "the clock has gone back from "+stamp.Format(time.RFC3339), "if it is wrong now, "+remedy)
		}
	}
}
