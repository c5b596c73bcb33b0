package guard

import (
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
// includes the hold rule that may apply, and the error is [ErrAgeUnknown].
func (g *Guard) Refusals(ctx context.Context, mv module.Version, lookUp bool) ([]*artifact.PolicyError, error) {
	alias, err := g.AliasOf(ctx, mv)
	if err != nil {
		return nil, err
	}

	var all []*artifact.PolicyError
	var undatedErr error
	var waivedKeys []string
	for _, name := range pathAndAlias(mv.Path, alias) {
		m, err := g.ModuleAs(ctx, mv.Path, Alias{Path: name})
		if err != nil {
			return nil, err
		}

		// Reporting a removal would reveal to the client that this private module exists.
		if g.config.Catalog.IsUnlisted(name) {
			m.removed = nil
		}
		if lookUp {
			m.ReadLicence(ctx, mv.Version)
		}
		for _, key := range waivedKeys {
			m = m.withWaiver(key, mv)
		}

		for len(all) < maxRefusals {
			_, err := m.Check(ctx, Question{Version: mv.Version, Zip: true, LookUp: lookUp})
			if err == nil {
				break
			}

			refusal, isRefusal := errors.AsType[*artifact.PolicyError](err)
			if errors.Is(err, ErrAgeUnknown) {
				// The age is unknown, so assume that the version is too new.
				hold := m.Rule(mv.Version).hold
				refusal = hold.Refusal(mv, time.Time{}, m.facts.Now())
				undatedErr = err
			} else if !isRefusal {
				return nil, err
			}

			key := policy.WaiverKey(refusal)
			if slices.Contains(waivedKeys, key) {
				break // waiving this rule had no effect
			}

			// Check reports only the first refusal. Waive it so that the next iteration finds
			// another.
			all = append(all, refusal)
			waivedKeys = append(waivedKeys, key)
			m = m.withWaiver(key, mv)
		}
	}

	return all, undatedErr
}

// WaivedRefusals returns what [Guard.Refusals] would if all waivers had ended.
func (g *Guard) WaivedRefusals(ctx context.Context, mv module.Version, lookUp bool) ([]*artifact.PolicyError, error) {
	rules, err := g.config.Policy.Current(ctx)
	if rules == nil {
		return nil, err
	}

	later := g.Trial(rules.WithoutWaivers(), g.config.Policy.Facts).guard
	later.recordTimes = g.recordTimes
	return later.Refusals(ctx, mv, lookUp)
}

// EndingWaivers calls [policy.Policy.Ending] on the policy in force.
func (g *Guard) EndingWaivers(ctx context.Context, period time.Duration) ([]policy.Waiver, error) {
	rules, err := g.config.Policy.Current(ctx)
	if rules == nil {
		return nil, err
	}
	return rules.Ending(g.config.Policy.Now(), period), nil
}

// withWaiver returns a copy of m with one rule waived, for checking mv. The copy uses a temporary
// Guard, so that its results do not end up in the node's caches.
func (m Module) withWaiver(key string, mv module.Version) Module {
	original := m.guard
	m.rules = m.rules.WithWaiver(key)
	if enforcer := original.config.Policy; enforcer != nil {
		m.facts = &enforcer.Facts
	} else {
		m.facts = &policy.Facts{Now: time.Now} // malware blocks apply even without a policy
	}

	m.guard = New(original.config)

	// Reuse the cached data that does not depend on the rules.
	m.guard.commitIndexes = original.commitIndexes
	m.guard.versionLists = original.versionLists
	if at, ok := original.recordTimes.Get(mv); ok {
		m.guard.recordTimes.put(mv, at)
	}
	return m
}
