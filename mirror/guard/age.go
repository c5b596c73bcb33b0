package guard

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/policy"
)

// ErrAgeUnknown means that the policy requires a minimum age, but the version's age cannot be
// determined without querying the checksum database.
var ErrAgeUnknown = fmt.Errorf("the policy needs the age of the version, and its record is not stored: %w",
	artifact.ErrUnavailable)

// checkAge returns a refusal if the version is younger than the hold rule's minimum age.
func (m Module) checkAge(ctx context.Context, q Question, hold policy.Hold) error {
	config := &m.guard.config
	mv := m.At(q.Version)
	if hold.MinAge() == 0 || config.Private.IsHidden(m.path) {
		return nil
	}

	// Stored zips are exempt. A zip is only stored when the rules allow it, so it either predates
	// the hold rule or was already old enough.
	manifest, err := config.Catalog.Manifest(ctx, mv)
	if err != nil {
		return err
	}
	if !manifest.Zip.IsZero() || manifest.Record.IsOwn() {
		return nil
	}

	entered, err := m.guard.recordTime(ctx, manifest, q.LookUp)
	if err != nil {
		return artifact.NotAbsent(err)
	}

	refusal := hold.Refusal(mv, entered, config.Policy.Now())
	if refusal == nil {
		return nil
	}

	// The minimum age also does not apply to a zip that was stored earlier and then evicted.
	dropSeq, _, err := config.Policy.Catalog.LastDrop(ctx, mv)
	if err != nil {
		return err
	}
	if dropSeq > 0 {
		return nil
	}

	m.survey.noteHold(refusal)
	return refusal
}

// isOld reports whether a version is known to be older than every cooldown.
func (m Module) isOld(ctx context.Context, mv module.Version, lookUp bool) bool {
	longest := m.rules.LongestHold()
	man, err := m.guard.config.Catalog.Manifest(ctx, mv)
	if longest == 0 || err != nil || man.Record.IsOwn() {
		return longest == 0
	}

	entered, _ := m.guard.recordTime(ctx, man, lookUp) // zero after an error
	return !entered.IsZero() && m.Now().Sub(entered) >= longest
}

// recordTime returns the time at which a version was added to the checksum database, or the zero
// time if the database does not contain it. The age of a new version is counted from its first
// lookup. That lookup makes the database add the record, and the cluster then commits a timestamped
// tree head that contains the record.
func (g *Guard) recordTime(ctx context.Context, man artifact.Manifest, lookUp bool) (at time.Time, err error) {
	if t, ok := g.recordTimes.Get(man.Module); ok && t.IsCurrent(g.config.Policy.Now()) {
		return t.At, nil
	}

	record := man.Record
	if record.IsZero() {
		if !lookUp || g.config.Source == nil {
			return time.Time{}, ErrAgeUnknown
		}
		record, err = g.config.Source.Record(ctx, man.Module)
		g.sumDBTimedOut.Store(errors.Is(err, context.DeadlineExceeded))
		if artifact.IsAbsent(err) {
			return time.Time{}, nil
		}
		if err != nil {
			return time.Time{}, fmt.Errorf("the policy needs the age of %s: %w", man.Module, err)
		}
	}

	t, err := g.config.Policy.RecordTime(ctx, record)
	if err == nil && !t.At.IsZero() {
		g.recordTimes.put(man.Module, t)
	}
	return t.At, err
}

// SumDBTimedOut reports whether the guard's last request to the checksum database timed out.
func (g *Guard) SumDBTimedOut() bool { return g.sumDBTimedOut.Load() }
