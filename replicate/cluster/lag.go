package cluster

import "time"

// Mark states that the first Seq leaves contain everything committed until At. Zero means unknown.
//
// Each status of the leader gives a Mark. At is one lease in the past, because a leader that is
// cut off may not know of its successor for that long. A node with Seq leaves is complete through
// At, whatever its own clock says, and even if it is unreachable now. A node with fewer leaves is
// complete until just before the commit of its first missing change.
type Mark struct {
	Seq int64
	At  time.Time
}

// mark returns the Mark of a status, or zero if its node does not lead. asked is the time at which
// the status was requested.
func (s Status) mark(asked time.Time) Mark {
	if !s.ActiveLeader || s.Lease <= 0 {
		return Mark{}
	}
	return Mark{s.Seq, asked.Add(-s.Lease)}
}

// Measure sorts the members, computes their lag, sums them up by zone, and adds the problems.
// timeAt returns the commit time of a leaf, or zero if this node's catalog does not know it.
func (v *View) Measure(m Mark, timeAt func(seq int64) time.Time) {
	v.sort()

	committed := max(v.Seq, m.Seq)
	for _, o := range v.Nodes {
		if m.At.IsZero() && o.Alive { // no leader has answered yet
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
			o.Complete = m.completeAt(o.done(), v.Seq, timeAt)
		}
	}

	v.sumZones()
	v.Problems = append(v.Problems, problems(*v)...)
}

// done returns the seq below which a member has all manifests and their blobs.
func (m MemberView) done() int64 { return min(m.Seq, m.Blobs) }

// completeAt returns the time through which a node is complete, or zero if it is unknown. The node
// has all leaves below done. own is the number of leaves that timeAt knows.
func (m Mark) completeAt(done, own int64, timeAt func(seq int64) time.Time) time.Time {
	if !m.At.IsZero() && done >= m.Seq {
		return m.At
	}
	if done >= own { // this catalog does not have the first missing change
		return timeAt(own - 1)
	}
	if next := timeAt(done); !next.IsZero() {
		return next.Add(-time.Microsecond) // no two changes have the same time
	}
	return time.Time{}
}
