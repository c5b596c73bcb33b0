package guard

import (
	"cmp"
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

// This file implements the policy setting "refuse: fixable". In that mode, a version with a known
// vulnerability (a "flaw") is refused only if clients can upgrade to a fixed version. The fixed
// version must meet three conditions:
//
//   - It exists: it is in the catalog or in the upstream's version list. Advisories sometimes name
//     versions that the go command cannot download. An advisory alone is trusted only for
//     pseudo-versions and toolchains, which do not appear in version lists.
//   - It is not removed, blocked, denied or too new, and has no licence known to be refused. Its
//     own flaws are ignored, since they cause a refusal only if there is an even higher fix.
//   - It is ready (ready.go).
//
// This mode therefore never refuses the last available version of a module.

const (
	// maxFixLookups limits how many fixed versions a single check looks up at other hosts, to learn
	// their age or their requirements.
	maxFixLookups = 8
	// noFixTTL is how long to cache the result that a vulnerable version has no allowed fix.
	noFixTTL = 5 * time.Second
	// graphWaits is the timeout for the requirements of a stored version's fixes, in units of
	// [Config.Wait]. They need consecutive lookups, and the timeout fails the client's build.
	graphWaits = 5
)

// checkFlaws refuses a vulnerable version if clients can upgrade to an allowed version that fixes
// one of its vulnerabilities. While the upstream is down, the search for a fix is incomplete. An
// artifact that is already stored then stays available, unless an allowed fix is known locally; see
// also [fixSearch.isReady].
func (m Module) checkFlaws(ctx context.Context, q Question, flaws []policy.Flaw) error {
	if len(flaws) == 0 {
		return nil
	}

	config := &m.guard.config
	mv := m.At(q.Version)
	useCache := !m.usesAlias() && m.survey == nil
	if useCache && m.isKnownUnfixed(q) {
		return nil
	}

	known, err := m.versions(ctx)
	if err != nil {
		return err
	}

	willLookUp := q.LookUp || q.WillLookUp || m.survey != nil // a partial survey is repeated
	search := &fixSearch{Module: m, version: q.Version, flaws: flaws}
	search.isLastWord = config.Source == nil || config.SourceAppliesRules || !willLookUp
	if err := search.find(ctx, known); err != nil {
		return err
	}
	if !q.LookUp {
		return nil
	}

	man, err := config.Catalog.Manifest(ctx, mv)
	if err != nil {
		return err
	}
	search.stored = q.isStoredIn(man)
	if err := search.findRemotely(ctx, known); err != nil {
		return err
	}
	m.survey.notePartial(search.outageErr != nil)

	// No fix was found. If the search hit an outage, only a stored artifact may be served.
	if search.outageErr != nil && (!search.stored || ctx.Err() != nil) {
		return artifact.NotAbsent(fmt.Errorf("the rules need to know whether %s has a fix: %w", mv, search.outageErr))
	}

	if useCache {
		m.guard.fixResults.put(mv, cachedResult{
			epoch:     m.epoch,
			expires:   config.Policy.Now().Add(noFixTTL),
			coversZip: q.Zip || search.outageErr == nil,
		})
	}
	return nil
}

// isKnownUnfixed reports whether a recent search under the same rules has found no allowed fix.
func (m Module) isKnownUnfixed(q Question) bool {
	last, ok := m.guard.fixResults.Get(m.At(q.Version))
	return ok && m.isFresh(last.epoch, last.expires) && (last.coversZip || !q.Zip)
}

// isFresh reports whether a result that was cached for noFixTTL is still valid.
func (m Module) isFresh(epoch uint64, expires time.Time) bool {
	left := expires.Sub(m.guard.config.Policy.Now())
	return epoch == m.epoch && left > 0 && left <= noFixTTL // more is left only if the clock has gone back
}

// versions returns the module's published and listed versions, and any fixed versions that the
// centre has reported, in ascending order. The slice is shared between requests and must not be
// modified.
func (m Module) versions(ctx context.Context) ([]string, error) {
	catalog := m.guard.config.Catalog
	return m.guard.versionLists.get(m, m.path, func() ([]string, int, error) {
		published, err := catalog.Versions(ctx, m.path)
		if err != nil && !artifact.IsAbsent(err) {
			return nil, 0, err
		}
		listed, err := catalog.Listed(ctx, m.path)
		if err != nil && !artifact.IsAbsent(err) {
			return nil, 0, err
		}

		fixesFromCentre := slices.Collect(maps.Keys(m.findings().Fixes))
		all := slices.Concat(fixesFromCentre, published, listed)
		return sortUnique(all), len(all), nil
	})
}

func sortUnique(versions []string) []string {
	artifact.SortVersions(versions)
	return slices.Compact(versions)
}

// fixSearch holds the state of a search for an allowed upgrade that fixes one of a version's
// vulnerabilities.
type fixSearch struct {
	Module
	version string // the vulnerable version
	flaws   []policy.Flaw
	// isLastWord is true if the decision must do with local data. Requirements that are not known
	// then count as allowed, so that such a route serves no version that a download would be refused.
	isLastWord bool
	stored     bool // whether the requested artifact is stored; set before remote lookups

	lookupCtx context.Context // the context for remote lookups; nil disables them
	graphCtx  context.Context // if set, replaces lookupCtx once requirements are looked up; see graphWaits
	lookedUp  []string        // the fixed versions that needed a lookup; see maxFixLookups
	outageErr error           // the first temporary error from a remote lookup
}

// findRemotely is like find, but also fetches the upstream's version list and looks up the age of
// candidate versions in the checksum database.
func (s *fixSearch) findRemotely(ctx context.Context, known []string) error {
	config := &s.guard.config
	if config.Source == nil {
		return nil
	}

	s.lookupCtx = ctx
	if s.stored {
		var cancel context.CancelFunc
		s.lookupCtx, cancel = context.WithTimeout(ctx, config.Wait)
		defer cancel()
	}
	if s.stored && s.survey == nil {
		var cancel context.CancelFunc
		s.graphCtx, cancel = context.WithTimeout(ctx, graphWaits*config.Wait)
		defer cancel()
	}

	tags, err := config.Source.Tags(s.lookupCtx, s.path)
	s.noteOutage(err)

	if s.stored && config.SourceAppliesRules {
		return s.askCentre(tags)
	}
	return s.find(ctx, sortUnique(slices.Concat(known, tags)))
}

// askCentre asks the centre whether it now refuses the vulnerable version, which this edge has
// stored. listed is the centre's current version list. askCentre asks only if that list contains a
// fix that the centre's last report on the module ([Findings]) did not mention, so most requests
// need no round trip.
func (s *fixSearch) askCentre(listed []string) error {
	mv := s.At(s.version)
	isNewFix := func(v string) bool {
		_, known := s.findings().Fixes[v]
		return !known && slices.ContainsFunc(s.flaws, func(f policy.Flaw) bool { return f.IsFixedBy(mv, v, *s.facts) })
	}
	if !slices.ContainsFunc(listed, isNewFix) {
		return nil
	}

	_, err := s.guard.config.Source.Resolve(s.lookupCtx, mv)
	if errors.Is(err, artifact.ErrWithheld) {
		return err
	}
	s.noteOutage(err)
	return nil
}

// find returns an error that refuses the vulnerable version, if one of the given versions fixes it
// and is allowed. The versions must be in ascending order, because the lowest fix is the most
// likely to have reached the minimum age that the policy requires.
func (s *fixSearch) find(ctx context.Context, versions []string) error {
	vulnerable := module.Version{Path: s.rulePath, Version: s.version}
	facts := s.guard.config.Policy.Facts
	tried := map[string]bool{}
	for _, flaw := range s.flaws {
		candidates := versions
		// Skip the versions below the fix. This does not work for toolchains, whose module versions
		// sort differently from their release numbers.
		if names.Release(vulnerable) == s.version {
			first, _ := slices.BinarySearchFunc(versions, flaw.From, semver.Compare)
			candidates = versions[first:]
		}
		if flaw.Unlisted != "" {
			candidates = append([]string{flaw.Unlisted}, candidates...)
		}

		for _, v := range candidates {
			if tried[v] || !flaw.IsFixedBy(vulnerable, v, facts) {
				continue
			}
			tried[v] = true

			allowed, err := s.isAllowed(ctx, v)
			if err != nil {
				return err
			}
			if allowed {
				return flaw.Refusal(s.At(s.version), v)
			}
		}
	}
	return nil
}

// isAllowed reports whether clients may download the given version, which is a candidate fix. It
// does not check whether the candidate has fixable vulnerabilities of its own.
func (s *fixSearch) isAllowed(ctx context.Context, version string) (bool, error) {
	config := &s.guard.config
	ruling := s.Rule(version)
	if ruling.Refusal != nil || s.checkCentreVerdict(version) != nil || s.RefusesLicence(ctx, version) {
		return false, nil
	}

	if from, ok := s.findings().Fixes[version]; ok {
		s.survey.noteFix(version, from)
		return !config.Policy.Now().Before(from), nil
	}

	// An offline node or an edge cannot look up the age of a version. Such a node accepts the fix
	// only if the zip is stored, since a zip is stored only once the version is old enough.
	if config.Source == nil || config.SourceAppliesRules {
		if man, err := config.Catalog.Manifest(ctx, s.At(version)); man.Zip.IsZero() {
			return false, err
		}
	}

	ageErr := s.checkAge(ctx, Question{Version: version}, ruling.hold)
	switch {
	case errors.Is(ageErr, ErrAgeUnknown) && s.mayLookUp(version):
		ageErr = s.checkAge(s.lookupCtx, Question{Version: version, LookUp: true}, ruling.hold)
		s.noteOutage(ageErr)
	case !errors.Is(ageErr, ErrAgeUnknown) && ignoreRefusal(ageErr) != nil:
		return false, ageErr
	}

	if held, ok := errors.AsType[*artifact.PolicyError](ageErr); ok && !held.Until.IsZero() {
		s.survey.noteFix(version, held.Until)
	}
	return ageErr == nil && s.isReady(ctx, version), nil
}

// isReady reports whether an allowed fix is ready. A failed lookup must not open a vulnerable
// version, so the fix then counts as ready. If that version is not stored and its fix may be young,
// the request fails with the outage instead, and is retried.
func (s *fixSearch) isReady(ctx context.Context, fix string) bool {
	r := s.readiness(ctx, fix, false)
	if r.isUndecided() && s.mayLookUp(fix) {
		s.lookupCtx = cmp.Or(s.graphCtx, s.lookupCtx) // later fixes need time too
		r = s.readiness(s.lookupCtx, fix, true)
		s.outageErr = r.unknown
	}

	switch {
	case s.Now().Before(r.from):
		s.survey.noteProvisionalFix(fix, r.from)
	case r.unknown == nil || s.isLastWord:
		s.survey.noteFix(fix, time.Time{})
		return true
	case s.outageErr != nil && (s.stored || s.isOld(ctx, s.At(fix), false)):
		s.survey.noteProvisionalFix(fix, time.Time{})
		return true
	}
	return false
}

// mayLookUp reports whether the search may contact other hosts about a fixed version.
func (s *fixSearch) mayLookUp(version string) bool {
	if s.lookupCtx == nil || s.outageErr != nil {
		return false
	}

	if !slices.Contains(s.lookedUp, version) && len(s.lookedUp) < maxFixLookups {
		s.lookedUp = append(s.lookedUp, version)
	}
	return slices.Contains(s.lookedUp, version)
}

func (s *fixSearch) noteOutage(err error) {
	if artifact.IsOutage(err) {
		s.outageErr = err
	}
}
