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

// maxRefusals limits how many refusals [Guard.Refusals] returns, since each takes a separate check.
const maxRefusals = 50

// Refusals returns every refusal that must be waived before a version's zip can be served, one per
// [policy.WaiverKey]. The first is the one that clients see. A refusal that cannot be waived is
// returned as the error instead. Access rights are not checked.
//
// If lookUp is false, only local data is used. If the version's age is then unknown, the result
// includes the hold rule that may apply, and the error is [ErrUndated].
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

		// Reporting a removal would reveal to the client that this private module exists.
		if g.config.Catalog.IsUnlisted(name) {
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

			// Check reports only the first refusal. Waive it so that the next iteration finds
			// another.
			key := policy.WaiverKey(refusal)
			all = append(all, refusal)
			opened = append(opened, key)
			m = m.waiving(key, mv)
		}
	}

	return all, undated
}

// waiving returns a copy of m with one rule waived, for checking mv. The copy uses a temporary
// Guard, so that its results do not end up in the node's caches.
func (m Module) waiving(key string, mv module.Version) Module {
	last := m.guard
	m.rules = m.rules.Waiving(key)
	m.facts = &last.config.Policy.Facts

	m.guard = New(last.config)
	m.guard.commits, m.guard.known = last.commits, last.known // these caches do not depend on the rules
	if at, ok := last.entered.Get(mv); ok {
		m.guard.entered.put(mv, at)
	}
	return m
}
