package guard

import (
	"context"
	"errors"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/policy"
)

// ErrUndated means that the policy requires a minimum age, but the version's age cannot be
// determined without querying the checksum database.
var ErrUndated = fmt.Errorf("the policy needs the age of the version, and its record is not stored: %w",
	artifact.ErrUnavailable)

// checkAge returns a refusal if the version is younger than the hold rule's minimum age.
func (m Module) checkAge(ctx context.Context, q Question, hold policy.Hold) error {
	c, mv := &m.guard.config, m.At(q.Version)
	if hold.For() == 0 || c.Private.IsHidden(m.path) {
		return nil
	}

	// Stored zips are exempt. A zip is only stored when the rules allow it, so it either predates
	// the hold rule or was already old enough.
	man, err := c.Catalog.Manifest(ctx, mv)
	if err != nil || !man.Zip.IsZero() || man.Record.IsOwn() {
		return err
	}

	entered, err := m.guard.enteredAt(ctx, man, q.LookUp)
	if err != nil {
		return artifact.NotAbsent(err)
	}

	refusal := hold.Refusal(mv, entered, c.Policy.Now())
	if refusal == nil {
		return nil
	}

	// The minimum age also does not apply to a zip that was stored earlier and then evicted.
	if dropped, _, err := c.Policy.Catalog.LastDrop(ctx, mv); err != nil || dropped > 0 {
		return err
	}

	m.survey.noteHold(refusal)
	return refusal
}

// enteredAt returns when a version was added to the checksum database, or the zero time if it has
// not been. For a new version, the first lookup starts the clock: the database adds the record, and
// the cluster commits a tree head that contains it.
func (g *Guard) enteredAt(ctx context.Context, man artifact.Manifest, lookUp bool) (at time.Time, err error) {
	if at, ok := g.entered.Get(man.Module); ok {
		return at, nil
	}

	record := man.Record
	if record.IsZero() {
		if !lookUp || g.config.Source == nil {
			return at, ErrUndated
		}
		record, err = g.config.Source.Record(ctx, man.Module)
		g.silent.Store(errors.Is(err, context.DeadlineExceeded))
		if artifact.IsAbsent(err) {
			return at, nil
		} else if err != nil {
			return at, fmt.Errorf("the policy needs the age of %s: %w", man.Module, err)
		}
	}

	at, err = g.config.Policy.Entered(ctx, record)
	if err == nil && !at.IsZero() {
		g.entered.put(man.Module, at)
	}
	return at, err
}

// DatabaseIsSilent reports whether the guard's last request to the checksum database timed out.
func (g *Guard) DatabaseIsSilent() bool { return g.silent.Load() }
