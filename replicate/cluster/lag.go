package cluster

import "time"

// This file computes how far each member lags behind the leader, both as a number of catalog
// changes and as a time. Changes are numbered consecutively, and the number is called seq. A member
// is "complete through" a time if it has every artifact that was committed up to then.
//
// For example, the leader has 100 changes at 12:00. A member that has all 100 and their blobs is
// complete through about 12:00. A member with 90 is complete until just before the 91st was
// committed.

// CommitPoint states that the catalog's first Seq changes include everything that was committed up
// to the time At. The zero value means unknown.
//
// A CommitPoint is derived from each status that the leader reports. A leader that is cut off can
// keep acting as the leader for the length of its lease, while the next leader already commits more
// changes. At is therefore the time of the status minus the lease. A node that has Seq changes has
// everything that was committed up to At, regardless of its own clock, and even if it is
// unreachable now.
type CommitPoint struct {
	Seq int64
	At  time.Time
}

// commitPoint converts the leader's status into a [CommitPoint], given the time at which the status
// was requested. It returns the zero CommitPoint if the status is not from an active leader.
func (s Status) commitPoint(asked time.Time) CommitPoint {
	if !s.ActiveLeader || s.Lease <= 0 {
		return CommitPoint{}
	}
	return CommitPoint{Seq: s.Seq, At: asked.Add(-s.Lease)}
}

// Measure sorts the members, computes their lag, aggregates them by zone, and appends any problems
// it finds to v.Found. The timeAt function must return the commit time of a change, or zero if
// the local catalog does not contain that change.
func (v *View) Measure(p CommitPoint, timeAt func(seq int64) time.Time) {
	v.sort()

	committed := max(v.Seq, p.Seq)
	for _, o := range v.Nodes {
		// If no leader has reported yet, measure against the most advanced reachable member.
		if p.At.IsZero() && o.Alive {
			committed = max(committed, o.Seq)
		}
	}
	v.Committed = committed

	for i := range v.Nodes {
		o := &v.Nodes[i]
		if o.Seen.IsZero() {
			continue
		}
		lag := max(committed-o.Seq, 0)
		o.Lag = &lag
		if o.Roots != RootsDiffer {
			o.Complete = p.completeAt(o.completeSeq(), v.Seq, timeAt)
		}
	}

	v.sumZones()
	v.Found = append(v.Found, findProblems(*v)...)
	v.Problems = v.Found.Lines()
}

// completeSeq returns the number of catalog changes, counting from the first, for which the member
// has both the manifest and the blobs.
func (m MemberView) completeSeq() int64 { return min(m.Seq, m.Blobs) }

// completeAt returns the time up to which a node has all committed artifacts, or zero if that time
// is unknown. nodeSeq is the number of changes that the node has. localSeq is the number of changes
// in the local catalog, from which timeAt reads commit times.
func (p CommitPoint) completeAt(nodeSeq, localSeq int64, timeAt func(seq int64) time.Time) time.Time {
	if !p.At.IsZero() && nodeSeq >= p.Seq {
		return p.At
	}
	// The node's first missing change is not in the local catalog either, so its time is unknown.
	// Use the time of the last local change.
	if nodeSeq >= localSeq {
		return timeAt(localSeq - 1)
	}
	if next := timeAt(nodeSeq); !next.IsZero() {
		// Commit times are unique, so the node has everything up to just before this one.
		return next.Add(-time.Microsecond)
	}
	return time.Time{}
}
