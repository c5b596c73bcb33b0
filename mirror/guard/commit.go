package guard

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// This file prevents clients from getting refused code by asking for it under another version. One
// commit can be requested by any of its tags, by a pseudo-version based on any earlier tag, or as
// v0.0.0-TIME-COMMIT. A version inherits the refusal of another version of the same commit in two
// cases:
//
//   - The other version is named exactly: by a removal, a block or a deny rule.
//   - The version is a pseudo-version, and the other one is a tag or a higher pseudo-version.
//
// For example, "deny <v1.0.0" does not refuse v1.0.0, even if the denied v1.0.0-rc.1 is the same
// commit. But "deny v1.0.0" also refuses every pseudo-version of that commit.
//
// A search determines the commit of the requested version, and compares it with the commits of the
// refused versions. It reads stored .info files first, and then asks the upstream (the [Source]).
// If it cannot ask the upstream, or runs out of lookups, the search is "partial". A stored artifact
// is then still served, and the search is repeated later.

const (
	// maxTagLookups limits how many tags a single check resolves through the upstream.
	maxTagLookups = 32
	// retryAfter is how long to wait before repeating a partial search. Stored artifacts are served
	// in the meantime.
	retryAfter = time.Minute
)

// checkCommit returns an error if the requested version is refused because it is the same commit as
// another refused version. If cacheable is false, the result must not be cached.
func (m Module) checkCommit(ctx context.Context, q Question) (cacheable bool, err error) {
	hasExactRefusals := len(m.removed)+len(m.blocked)+len(m.deniedVersions) > 0
	if !hasExactRefusals && !m.mayInherit(q.Version) {
		return true, nil
	}

	// The cache is keyed by the requested path, so it cannot hold results for an alias.
	useCache := !m.usesAlias()
	key := m.At(q.Version)
	cached, ok := m.guard.commitResults.Get(key)
	isCurrent := ok && cached.epoch == m.epoch && (!cached.onlyGraph || m.isForGraph())
	if useCache && isCurrent && cached.covers(q) {
		partial := !cached.expires.IsZero() // only the result of a partial search expires
		m.survey.notePartial(partial)
		return !partial, nil
	}

	s, err := m.searchCommit(ctx, q)
	m.survey.notePartial(s.partial && err == nil)
	if err != nil {
		return false, err
	}

	if useCache && s.stored && !s.mayChange {
		c := cachedResult{epoch: m.epoch, coversZip: q.Zip, onlyGraph: m.isForGraph()}
		if s.partial {
			c.expires = time.Now().Add(retryAfter)
		}
		m.guard.commitResults.put(key, c)
	}
	return !s.partial && !s.mayChange, nil
}

// mayInherit reports whether version is a pseudo-version that could be refused because a version
// range or an advisory matches another version of its commit.
func (m Module) mayInherit(version string) bool {
	const shortest = len("v0.0.0-20060102150405-0") // checking the length avoids parsing most tags
	return len(version) >= shortest && m.isSelective() && module.IsPseudoVersion(version)
}

// isSelective reports whether the policy can refuse some versions of the module and allow others.
func (m Module) isSelective() bool {
	selective := func(path string) bool { return m.rules.Selective(path, *m.facts) }
	return m.rules != nil && (selective(m.rulePath) || slices.ContainsFunc(m.twins, selective))
}

// commitSearch holds the state of a search for refused versions that point to the same commit as
// the requested version.
type commitSearch struct {
	Module
	Question
	// lookupCtx is the context for upstream requests. It may have a shorter deadline than the one
	// used for catalog reads.
	lookupCtx context.Context
	lookups   int    // the number of tags resolved through the upstream so far
	commit    string // the commit hash of the requested version

	// resolvedTag is true if at least one of the lookups has succeeded.
	resolvedTag bool
	// stored is true if the request can be answered from stored data, so an upstream outage need
	// not fail it. It is only set if LookUp is true.
	stored bool
	// partial is true if an upstream lookup was skipped or failed, so the search may have missed a
	// refused version.
	partial bool
	// mayChange is true if another version of the commit is allowed now but may be refused later,
	// for example when a waiver expires. The result is then not cached.
	mayChange bool
	outageErr error // the first temporary failure of the upstream
}

// searchCommit looks for a refused version with the same commit as the requested one, and returns
// that refusal as the error. It also fails if an outage prevents a decision.
func (m Module) searchCommit(ctx context.Context, q Question) (*commitSearch, error) {
	config := &m.guard.config
	s := &commitSearch{Module: m, Question: q, lookupCtx: ctx}
	s.LookUp = q.LookUp && config.Source != nil

	if s.LookUp {
		man, err := config.Catalog.Manifest(ctx, m.At(q.Version))
		if err != nil {
			return s, err
		}

		s.stored = q.isStoredIn(man)
		if s.stored {
			var cancel context.CancelFunc
			s.lookupCtx, cancel = context.WithTimeout(ctx, config.Wait)
			defer cancel()
		}
	}

	err := s.run(ctx)
	needsSource := !s.stored || ctx.Err() != nil
	if err == nil && s.outageErr != nil && needsSource {
		err = fmt.Errorf("the rules need the commit of %s: %w", m.At(q.Version), s.outageErr)
	}
	return s, err
}

// run returns the refusal that the requested version inherits from another version of its commit.
// It returns nil if there is none, or if the commit is unknown.
func (s *commitSearch) run(ctx context.Context) error {
	commit, err := s.commitOf(ctx, s.At(s.Version), s.Info.Commit())
	if commit == unknownCommit {
		return err
	}
	s.commit = commit

	// A refusal that names one exact version extends to every version of that commit.
	if err := s.findRefusal(ctx, s.exactRefusals()); err != nil {
		return err
	}
	if !s.mayInherit(s.Version) {
		return nil
	}

	// A pseudo-version also inherits refusals by version ranges and advisories. Start with the
	// version that the upstream reports for the commit.
	if info, ok := s.resolve(commit); ok && s.outranks(info.Version) {
		s.cacheTag(info.Version, commit, s.guard.config.Private.Epoch())
		if err := s.inheritRefusal(ctx, info.Version); err != nil {
			return err
		}
	}

	// Resolving a commit yields only its highest tag, and never a retracted or deleted one, so the
	// module's other versions must be checked too.
	others, err := s.candidates(ctx)
	if err != nil {
		return err
	}

	var outranking []module.Version
	for _, v := range others {
		if s.outranks(v) {
			outranking = append(outranking, s.At(v))
		}
	}
	return s.findRefusal(ctx, outranking)
}

// exactRefusals returns the versions that are individually removed, blocked or denied, as opposed
// to matched by a range. Their paths keep the spelling under which the catalog stores them.
func (s *commitSearch) exactRefusals() (all []module.Version) {
	for _, r := range s.removed {
		all = append(all, r.Module)
	}
	for version, b := range s.blocked {
		if version != allVersions {
			all = append(all, b.Module)
		}
	}
	for _, version := range s.deniedVersions {
		if mv, err := names.ParseVersion(s.At(version).String()); err == nil {
			all = append(all, mv)
		}
	}
	return all
}

// outranks reports whether a refusal of the given version would extend to the requested
// pseudo-version of the same commit. That is true for tags and for higher pseudo-versions.
func (s *commitSearch) outranks(version string) bool {
	return !module.IsPseudoVersion(version) || semver.Compare(version, s.Version) > 0
}

// findRefusal returns the refusal of the highest of the given versions that is refused and points
// to s.commit, or nil if there is none.
func (s *commitSearch) findRefusal(ctx context.Context, others []module.Version) error {
	others = slices.DeleteFunc(others, func(other module.Version) bool {
		r := s.rule(other.Version, s.Version)
		return r.Refusal == nil && !r.mayChange()
	})
	slices.SortFunc(others, func(a, b module.Version) int { return semver.Compare(b.Version, a.Version) })

	for _, other := range slices.Compact(others) {
		commit, err := s.commitOf(ctx, other, unknownCommit)
		if err != nil {
			return err
		}
		if commit != s.commit {
			continue
		}
		if err := s.inheritRefusal(ctx, other.Version); err != nil {
			return err
		}
	}
	return nil
}

// inheritRefusal checks another version of the same commit. If that version is refused,
// inheritRefusal returns the refusal, reworded for the requested version.
func (s *commitSearch) inheritRefusal(ctx context.Context, other string) error {
	r := s.rule(other, s.Version)
	if other != s.Version && (r.Refusal != nil || r.mayChange()) {
		s.survey.noteCommit(s.commit, s.Version, other)
	}

	s.mayChange = s.mayChange || r.mayChange()
	if r.Refusal == nil {
		q := Question{Version: other, Zip: s.Zip, LookUp: s.LookUp && !s.stored, WillLookUp: s.WillLookUp && !s.stored}
		r.Refusal = s.checkFlaws(ctx, q, r.flaws)
	}

	if r.Refusal != nil {
		s.noteRefusingTags(ctx, other)
	}
	if e, ok := r.Refusal.(*artifact.PolicyError); ok {
		e.Module = s.At(s.Version)
		e.Reason = "same commit as " + other + ": " + e.Reason
	}
	return r.Refusal
}
