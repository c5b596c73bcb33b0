package policy

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

const day = 24 * time.Hour

// treeSize says that a checksum database had at least size records at a time.
type treeSize struct {
	size int64
	at   time.Time
}

const publicDatabase = "sum.golang.org"

// knownSizes are observed sizes of publicDatabase, each with the end of its day. Add one for each
// release.
var knownSizes = []treeSize{
	{71_909_756, time.Date(2026, 11, 23, 24, 0, 0, 0, time.UTC)},
	{74_208_391, time.Date(2026, 12, 18, 24, 0, 0, 0, time.UTC)},
}

// fastestGrowth bounds the records that publicDatabase gains in a day. Between the known sizes it
// gained 92,000 a day. With this bound, a new mirror accepts old versions even if knownSizes is old.
const fastestGrowth = 500_000

// Entered returns the latest time at which a record can have entered its checksum database. It is
// zero if no dated head contains the record.
func (e *Enforcer) Entered(ctx context.Context, r artifact.Record) (time.Time, error) {
	size, at, err := e.Catalog.DatedHead(ctx, r.Database, r.ID)

	// A much smaller tree belongs to another database with the same name.
	isPublic := r.Database == publicDatabase && r.TreeSize >= knownSizes[0].size/2
	if err != nil || !isPublic {
		return at, err
	}

	// Each tree with the record gives a bound: the records after it took at least some time to arrive.
	for _, t := range append([]treeSize{{size, at}}, knownSizes...) {
		later := min(t.size-1-r.ID, 3650*fastestGrowth) // more could overflow
		bound := t.at.Add(-time.Duration(later) * (day / fastestGrowth))
		if later >= 0 && (at.IsZero() || bound.Before(at)) {
			at = bound
		}
	}
	return at, nil
}

// Hold is a rule that refuses versions until they reach an age. The zero Hold refuses none.
type Hold struct {
	policy *Policy
	entry  entry
}

// For returns the age that a version needs.
func (h Hold) For() time.Duration {
	if h.policy == nil {
		return 0
	}
	return h.entry.wait
}

// Refusal returns nil if mv is old enough now. entered is when its record entered the checksum
// database. If it is zero, mv is refused.
func (h Hold) Refusal(mv module.Version, entered, now time.Time) *artifact.RefusedError {
	until := entered.Add(h.For())
	if !entered.IsZero() && !now.Before(until) {
		return nil
	}

	wait := h.For().String()
	if h.For()%day == 0 {
		wait = fmt.Sprintf("%dd", h.For()/day)
	}

	e := h.policy.refusal(mv, h.entry.rule, "hold "+h.entry.pattern+" for "+wait,
		"the version is not known to have been in the checksum database for "+wait)
	if !entered.IsZero() {
		e.Until = until
	}
	return e
}
