package policy

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// A hold rule refuses versions until they reach a minimum age. The age cannot be taken from the
// commit time, which the author can forge. It is counted from the time when the version was added
// to the checksum database. Records there carry no timestamp, but they are numbered in order. If
// the database had 1000 records on Monday, record 900 was added on Monday at the latest.

const day = 24 * time.Hour

// treeSize is an observation of how many records a checksum database had reached by a given time.
type treeSize struct {
	size int64
	at   time.Time
}

const publicDatabase = "sum.golang.org"

// knownSizes lists observed sizes of publicDatabase, each dated at the end of the day on which it
// was seen. Add an entry for each release of modmirror.
var knownSizes = []treeSize{
	{71_909_756, time.Date(2026, 11, 23, 24, 0, 0, 0, time.UTC)},
	{74_208_391, time.Date(2026, 12, 18, 24, 0, 0, 0, time.UTC)},
	{75_500_232, time.Date(2027, 1, 1, 24, 0, 0, 0, time.UTC)},
}

// maxRecordsPerDay is an upper bound on the records added to publicDatabase per day; the observed
// rate is 92,000. A record that is followed by a million others is thus at least two days old. This
// lets a new mirror infer that a version is old even if [knownSizes] is out of date.
const maxRecordsPerDay = 500_000

// RecordTime is the latest time at which a record can have been added to its checksum database.
type RecordTime struct {
	At time.Time // zero if no tree head with a timestamp contains the record

	stamp     time.Time // the timestamp of that tree head
	wasFuture bool      // stamp was in the future, so At comes from its correction
	isPending bool      // that correction was not committed yet
}

// IsCurrent reports whether t can be reused. A step of the clock can outdate it.
func (t RecordTime) IsCurrent(now time.Time) bool {
	return !t.isPending && t.wasFuture == artifact.IsFuture(t.stamp, now) && !artifact.IsFuture(t.At, now)
}

// RecordTime returns the time from which the age of a record counts.
func (e *Enforcer) RecordTime(ctx context.Context, r artifact.Record) (RecordTime, error) {
	size, at, err := e.Catalog.DatedHead(ctx, r.Database, r.ID)
	if err != nil {
		return RecordTime{}, err
	}

	now := e.Now()
	t := RecordTime{stamp: at, wasFuture: artifact.IsFuture(at, now)}
	if t.wasFuture {
		if at, err = e.Catalog.ActualTime(ctx, at, now); err != nil {
			return RecordTime{}, err
		}
		t.isPending = at.Equal(now)
	}

	t.At = latestEntry(r, size, at)
	return t, nil
}

// latestEntry returns the latest time at which r can have been added, given that its database had
// size records at the given time.
func latestEntry(r artifact.Record, size int64, at time.Time) time.Time {
	// The known sizes apply only to the real public database. A tree that is far smaller must
	// belong to a different database with the same name.
	isPublic := r.Database == publicDatabase && r.TreeSize >= knownSizes[0].size/2
	if !isPublic {
		return at
	}

	// For each observed tree that contains the record, count the records added after it. Even at
	// the fastest growth rate they took some time to arrive, so the record is at least that much
	// older than the observation. Use the earliest of these bounds.
	for _, t := range append([]treeSize{{size: size, at: at}}, knownSizes...) {
		laterRecords := min(t.size-1-r.ID, 3650*maxRecordsPerDay) // capped at ten years to avoid overflow
		bound := t.at.Add(-time.Duration(laterRecords) * (day / maxRecordsPerDay))
		if laterRecords >= 0 && (at.IsZero() || bound.Before(at)) {
			at = bound
		}
	}
	return at
}

// LongestHold returns the highest minimum age that any rule requires.
func (p *Policy) LongestHold() (longest time.Duration) {
	for _, r := range p.rules {
		longest = max(longest, r.minAge)
	}
	return longest
}

// Hold is a rule that refuses versions until they reach an age. The zero Hold refuses none.
type Hold struct {
	policy *Policy
	entry  ruleEntry
}

// MinAge returns the minimum age that the rule requires.
func (h Hold) MinAge() time.Duration {
	if h.policy == nil {
		return 0
	}
	return h.entry.minAge
}

// Refusal returns a refusal if mv is too young, given the time when it entered the checksum
// database. If that time is zero, mv is always refused.
func (h Hold) Refusal(mv module.Version, entered, now time.Time) *artifact.PolicyError {
	until := entered.Add(h.MinAge())
	if !entered.IsZero() && !now.Before(until) {
		return nil
	}

	wait := h.MinAge().String()
	if h.MinAge()%day == 0 {
		wait = fmt.Sprintf("%dd", h.MinAge()/day)
	}

	e := h.policy.refusal(mv, h.entry.rule, "hold "+h.entry.pattern+" for "+wait,
		"the version is not known to have been in the checksum database for "+wait)
	if !entered.IsZero() {
		e.Until = until
	}
	return e
}
