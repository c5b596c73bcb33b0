package guard

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/policy"
)

// maxRefusals bounds the result of Refusals. Each costs a check.
const maxRefusals = 50

// Refusals returns all refusals of a version's zip that waivers can lift, one for each
// [policy.WaiverKey]. The first is the one that clients see. It does not check rights. If no waiver
// can lift a refusal, that refusal is the error.
//
// Without lookUp it asks no other host. If the age of the version is then unknown, the result has
// the hold that may apply, and the error is [ErrUndated].
func (g *Guard) Refusals(ctx context.Context, mv module.Version, lookUp bool) (all []*artifact.RefusedError, err error) {
	alias, err := g.AliasOf(ctx, mv)
	if err != nil {
		return nil, err
	}

	var undated error
	var opened []string
	for _, name := range slices.Compact([]string{mv.Path, cmp.Or(alias.Path, mv.Path)}) {
		m, err := g.ModuleAs(ctx, mv.Path, Alias{Path: name})
		if err != nil {
			return nil, err
		}

		if g.config.Catalog.IsUnlisted(name) { // the client must not learn that it exists
			m.removed = nil
		}
		for _, key := range opened {
			m = m.waiving(key, mv)
		}

		for len(all) < maxRefusals {
			_, err := m.Check(ctx, Question{Version: mv.Version, Zip: true, LookUp: lookUp})
			refusal, ok := errors.AsType[*artifact.RefusedError](err)
			if errors.Is(err, ErrUndated) {
				refusal, ok = m.Rule(mv.Version).hold.Refusal(mv, time.Time{}, m.facts.Now()), true
				undated = err
			}
			if !ok && err != nil {
				return nil, err
			}
			if !ok || slices.Contains(opened, policy.WaiverKey(refusal)) {
				break
			}

			// Waive this refusal, so that the next check finds the one behind it.
			key := policy.WaiverKey(refusal)
			all = append(all, refusal)
			opened = append(opened, key)
			m = m.waiving(key, mv)
		}
	}

	return all, undated
}

// waiving returns m with one rule waived, for checks of mv. The node's guard does not cache these
// checks.
func (m Module) waiving(key string, mv module.Version) Module {
	last := m.guard
	m.rules = m.rules.Waiving(key)
	m.facts = &last.config.Policy.Facts

	m.guard = New(last.config)
	m.guard.commits, m.guard.known = last.commits, last.known // no rule changes them
	if at, ok := last.entered.Get(mv); ok {
		m.guard.entered.put(mv, at)
	}
	return m
}
