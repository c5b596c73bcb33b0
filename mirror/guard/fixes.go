package guard

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard/policy"
)

// This file implements "refuse: fixable". In that mode, an advisory that affects a version (a
// "flaw") refuses it only if clients can upgrade to a fixed version. Two conditions must hold:
//
//   - The fix exists. It is published here or in the source's list, because feeds also name
//     versions that the go command cannot get. The feed alone is enough only for a fix that no
//     list can show.
//   - No removal, block, rule or hold refuses it. Its own flaws do not count: if they refuse it,
//     there is a still higher fix. So this mode never refuses the last version of a module.

const (
	// maxFixLookups limits how many fixed versions a single check looks up in the checksum database
	// to learn their age.
	maxFixLookups = 8
	// unfixedFor is how long to cache the result that a vulnerable version has no allowed fix.
	unfixedFor = 5 * time.Second
)

// versions returns the published and listed versions of the module, in ascending order. Requests
// share the slice.
func (m Module) versions(ctx context.Context) ([]string, error) {
	catalog := m.guard.config.Catalog
	return m.guard.known.get(m, m.path, func() ([]string, int, error) {
		all := slices.Collect(maps.Keys(m.findings().Fixes))
		for _, read := range []func(context.Context, string) ([]string, error){catalog.Versions, catalog.Listed} {
			versions, err := read(ctx, m.path)
			if err != nil && !artifact.IsAbsent(err) {
				return nil, 0, err
			}
			all = append(all, versions...)
		}
		return ascending(all), len(all), nil
	})
}

func ascending(versions []string) []string {
	artifact.SortVersions(versions)
	return slices.Compact(versions)
}

// checkFlaws refuses a vulnerable version if clients can upgrade to an allowed version that fixes
// one of its vulnerabilities. While the upstream is down, a stored artifact stays available unless
// the catalog already lists such a version.
func (m Module) checkFlaws(ctx context.Context, q Question, flaws []policy.Flaw) error {
	if len(flaws) == 0 {
		return nil
	}

	c, mv := &m.guard.config, m.At(q.Version)
	useMemo := m.name == m.path && m.survey == nil
	if useMemo && m.isKnownUnfixed(q) {
		return nil
	}

	known, err := m.versions(ctx)
	if err != nil {
		return err
	}

	s := &fixSearch{Module: m, version: q.Version, flaws: flaws}
	if err := s.find(ctx, known); err != nil || !q.LookUp {
		return err
	}

	man, err := c.Catalog.Manifest(ctx, mv)
	if err != nil {
		return err
	}
	stored := q.isStoredIn(man)
	if err := s.findRemotely(ctx, known, stored); err != nil {
		return err
	}
	m.survey.notePartial(s.outage != nil)

	wait := unfixedFor
	if s.outage != nil {
		if !stored || ctx.Err() != nil {
			return artifact.NotAbsent(fmt.Errorf("the rules need to know whether %s has a fix: %w", mv, s.outage))
		}
		wait = retryAfter
	}

	if useMemo {
		until := c.Policy.Now().Add(wait)
		m.guard.unfixed.put(mv, clearance{epoch: m.epoch, until: until, zip: q.Zip || s.outage == nil})
	}
	return nil
}

// isKnownUnfixed reports whether a recent search under the same rules has found no allowed fix.
func (m Module) isKnownUnfixed(q Question) bool {
	last, ok := m.guard.unfixed.Get(m.At(q.Version))
	if !ok || last.epoch != m.epoch {
		return false
	}
	return (last.zip || !q.Zip) && m.guard.config.Policy.Now().Before(last.until)
}

// fixSearch holds the state of a search for an allowed upgrade that fixes one of a version's
// vulnerabilities.
type fixSearch struct {
	Module
	version string
	flaws   []policy.Flaw

	asking  context.Context // the context for remote lookups; nil disables them
	lookups int             // checksum database lookups so far; see maxFixLookups
	outage  error           // the first temporary error from a remote lookup
}

// findRemotely is like find, but also fetches the upstream's version list and looks up the age of
// candidate versions in the checksum database.
func (s *fixSearch) findRemotely(ctx context.Context, known []string, stored bool) error {
	c := &s.guard.config
	if c.Source == nil {
		return nil
	}

	s.asking = ctx
	if stored {
		var cancel context.CancelFunc
		s.asking, cancel = context.WithTimeout(ctx, c.Wait)
		defer cancel()
	}

	tags, err := c.Source.Tags(s.asking, s.path)
	if isOutage(err) {
		s.outage = err
	}

	if stored && s.guard.isEdge() {
		return s.askCentre(tags)
	}
	return s.find(ctx, ascending(slices.Concat(known, tags)))
}

// find returns a refusal if one of the versions is an allowed fix. The versions must be in
// ascending order, since the lowest fix is the first to become old enough for a hold rule.
func (s *fixSearch) find(ctx context.Context, versions []string) error {
	named, facts := module.Version{Path: s.name, Version: s.version}, s.guard.config.Policy.Facts
	tried := map[string]bool{}
	for _, flaw := range s.flaws {
		candidates := versions
		// Skip the versions below the fix. This does not work for toolchains, whose module versions
		// sort differently from their release numbers.
		if names.Release(named) == s.version {
			first, _ := slices.BinarySearchFunc(versions, flaw.From, semver.Compare)
			candidates = versions[first:]
		}
		if flaw.Unlisted != "" {
			candidates = append([]string{flaw.Unlisted}, candidates...)
		}

		for _, v := range candidates {
			if tried[v] || !flaw.IsFixedBy(named, v, facts) {
				continue
			}
			tried[v] = true
			if ok, err := s.isAllowed(ctx, v); err != nil {
				return err
			} else if ok {
				return flaw.Refusal(s.At(s.version), v)
			}
		}
	}
	return nil
}

// isAllowed reports whether clients may download a version, ignoring its own fixable
// vulnerabilities.
func (s *fixSearch) isAllowed(ctx context.Context, version string) (bool, error) {
	r, c := s.Rule(version), &s.guard.config
	if r.Refusal != nil || s.checkVerdict(version) != nil {
		return false, nil
	}

	if from, ok := s.findings().Fixes[version]; ok && !c.Policy.Now().Before(from) {
		s.survey.noteFix(version, nil)
		return true, nil
	}

	// An offline node or an edge cannot look up the age of a version. It accepts the fix only if
	// its zip is stored, which shows that it has already passed the hold rules.
	if c.Source == nil || s.guard.isEdge() {
		man, err := c.Catalog.Manifest(ctx, s.At(version))
		if !man.Zip.IsZero() {
			s.survey.noteFix(version, nil)
		}
		return !man.Zip.IsZero(), err
	}

	err := s.checkAge(ctx, Question{Version: version}, r.hold)
	s.survey.noteFix(version, err)
	if !errors.Is(err, ErrUndated) {
		if IsRefusal(err) {
			return false, nil
		}
		return err == nil, err
	}

	if s.asking == nil || s.outage != nil || s.lookups == maxFixLookups {
		return false, nil
	}

	s.lookups++
	err = s.checkAge(s.asking, Question{Version: version, LookUp: true}, r.hold)
	if isOutage(err) {
		s.outage = err
	}
	s.survey.noteFix(version, err)
	return err == nil, nil
}
