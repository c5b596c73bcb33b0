package policy

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/mod/module"

	"modmirror/mirror/guard"
	"modmirror/mirror/guard/policy"
)

// delayedRefusals finds the versions that a policy would serve today, and refuse once their fix is
// ready. Only a cooldown delays a fix, so a second dry run without cooldowns finds them.
type delayedRefusals struct {
	review *review
	later  guard.Trial
	found  map[module.Version]bool
}

func (s *Policies) newDelayedRefusals(r *review) *delayedRefusals {
	return &delayedRefusals{review: r, later: s.afterCooldowns(r.rules, r.facts), found: map[module.Version]bool{}}
}

func (s *Policies) afterCooldowns(rules *policy.Policy, facts policy.Facts) guard.Trial {
	facts.CooldownsOver = true
	return s.guard.Trial(rules, facts)
}

func mayDelayRefusals(rules *policy.Policy) bool {
	return rules != nil && rules.HasFixable() && rules.LongestHold() > 0
}

// rule returns the name of the rule that would refuse an allowed version later, or "".
func (d *delayedRefusals) rule(ctx context.Context, mv module.Version) (string, error) {
	if !mayDelayRefusals(d.review.rules) {
		return "", nil
	}

	rule, err := d.later.Rule(ctx, mv, d.review.mayAskRemote())
	if errors.Is(err, guard.ErrLicenceUnread) {
		return "", nil // the first dry run has reported that
	}
	if rule != "" {
		d.found[mv] = true
	}
	return rule, err
}

// notes says when each of the refusals would begin.
func (d *delayedRefusals) notes(ctx context.Context) (notes []string) {
	for mv := range d.found {
		first := guard.Undated
		fixes, _ := d.review.trial.Fixes(ctx, mv) // after an error, the note has no date
		for _, from := range fixes {
			if !from.IsZero() && from.Before(first) {
				first = from
			}
		}

		note := mv.String() + " would be refused once its fix is ready, which a cooldown delays"
		if first.Before(guard.Undated) {
			note += " until " + first.UTC().Format("2006-01-02 15:04 UTC")
		}
		notes = append(notes, note)
	}

	slices.Sort(notes)
	return limitNotes(notes, "refusals wait for a cooldown")
}
