package cluster

import (
	"cmp"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/base/report/problem"
	"modmirror/replicate/peer"
)

// linkGracePeriod is how long a peer must be unreachable before that is reported. It avoids false
// alarms: nodes notice a peer's stop or restart a few seconds apart, and reconnecting after a reset
// also takes a moment.
const linkGracePeriod = 10 * time.Second

// linkMonitor detects partial network failures, in which this node cannot reach a member that other
// nodes can. No third node would notice such a failure, because both ends look healthy to it. The
// monitor also logs when members stop and resume responding.
type linkMonitor struct {
	members *Members
	log     *slog.Logger

	mu sync.Mutex
	// brokenSince contains the members that other nodes can reach but this node cannot, with the
	// time at which that began. It is guarded by mu.
	brokenSince map[string]time.Time
	// unreachableSince is when most other members began to report that they cannot reach this node,
	// or zero if they can. It is guarded by mu.
	unreachableSince time.Time
	logged           map[string]bool // guarded by mu; members already logged as unresponsive
}

// Unreached returns the IDs of the members that do not answer, for [MemberView.Unreached].
func (m *Members) Unreached() []string {
	ids := []string{}
	for _, o := range m.Others() {
		if s, _ := m.Seen(o.ID); !s.Healthy {
			ids = append(ids, o.ID)
		}
	}
	return ids
}

// poll updates brokenSince and unreachableSince, by comparing the members that this node can reach
// with those that its peers can reach. Call it every few seconds.
func (l *linkMonitor) poll(now time.Time) {
	all := l.members.all()
	statuses := l.members.Reachable()
	self := l.members.self().ID

	l.mu.Lock()
	defer l.mu.Unlock()

	brokenSince := map[string]time.Time{}
	for _, s := range all {
		reaches := func(o Status) bool { return o.Unreached != nil && !slices.Contains(o.Unreached, s.ID) }
		if !s.Healthy && slices.ContainsFunc(statuses, reaches) {
			brokenSince[s.ID] = cmp.Or(l.brokenSince[s.ID], now)
		}
	}
	l.brokenSince = brokenSince

	complaints := slices.DeleteFunc(statuses, func(o Status) bool { return !slices.Contains(o.Unreached, self) })
	if len(complaints) > len(all)/2 {
		l.unreachableSince = cmp.Or(l.unreachableSince, now)
	} else {
		l.unreachableSince = time.Time{}
	}

	l.logChanges(all, now)
}

// hasLasted reports whether a condition has held for at least linkGracePeriod, given its start
// time. A zero start time means that the condition does not hold.
func hasLasted(since, now time.Time) bool {
	return !since.IsZero() && now.Sub(since) >= linkGracePeriod
}

// logChanges logs once when a member stops responding, and once when it is back. The caller must
// hold mu.
func (l *linkMonitor) logChanges(all []peer.Seen, now time.Time) {
	logged := map[string]bool{}
	for _, s := range all {
		wasLogged := l.logged[s.ID]
		switch {
		case s.Healthy && wasLogged:
			l.log.Info("a node responds again", "node", s.Name)
		case !s.Healthy && hasLasted(s.Since, now):
			logged[s.ID] = true
			if !wasLogged {
				l.log.Warn("a node does not respond; see modmirror cluster status", "node", s.Name, "err", s.Err)
			}
		}
	}
	l.logged = logged
}

// check adds a problem if this node cannot reach some running members.
func (l *linkMonitor) check(found *problem.List, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()

	var names, ids []string
	for _, s := range l.members.all() {
		if s.OneWay || !s.Healthy && hasLasted(l.brokenSince[s.ID], now) {
			names, ids = append(names, s.Name), append(ids, s.ID)
		}
	}
	if len(names) == 0 {
		return
	}

	slices.Sort(names)
	found.Add(problem.Link, "this node cannot reach the internal port of a running node ("+strings.Join(names, ", ")+")",
		"check firewalls, the MTU, name resolution and --advertise; modmirror cluster status on this node has the error")
	if last := &(*found)[len(*found)-1]; last.Kind == problem.Link {
		last.Nodes = ids // for foldUnreachable
	}
}

// unreachedByMost reports whether most other members have been unable to connect to this node for a
// while. If this node is the leader, they cannot forward their writes to it, and Raft does not
// detect the problem.
func (l *linkMonitor) unreachedByMost(now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return hasLasted(l.unreachableSince, now)
}
