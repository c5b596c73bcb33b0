package guard

import (
	"cmp"
	"context"
	"errors"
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
// If it cannot ask the upstream, the search is "partial". A stored artifact is then still served,
// and the search is repeated later.

const (
	// maxTagLookups limits how many tags a single check resolves through the upstream.
	maxTagLookups = 32
	// retryAfter is how long to wait before repeating a check that could not reach the upstream.
	// Stored artifacts are served in the meantime.
	retryAfter = time.Minute
)

// origin is the commit and the repository recorded in a stored .info file.
type origin struct {
	commit string
	alias  Alias
	// entries is the value of Config.Private.Epoch when this origin was computed. A cached origin
	// is stale once the private module configuration changes.
	entries uint64
}

// originOf returns the commit and repository recorded in a version's .info file, or the zero value
// if that file is not stored.
func (g *Guard) originOf(ctx context.Context, mv module.Version) (origin, error) {
	entries := g.config.Private.Epoch()
	if o, ok := g.origins.Get(mv); ok && o.entries == entries {
		return o, nil
	}
	body, err := g.config.Catalog.Info(ctx, mv)
	if err != nil || body == nil {
		return origin{}, artifact.NotAbsent(err)
	}
	info, err := artifact.ParseInfo(body)
	if err != nil {
		return origin{}, err
	}
	o := origin{info.Commit(), StoredAlias(g.config.Private, mv.Path, info), entries}
	g.origins.put(mv, o)
	return o, nil
}

// clearance is the cached result of a search that found no reason to refuse a version.
type clearance struct {
	epoch uint64
	// until is when the cached result expires, or zero if it does not.
	until time.Time
	// zip is true if the result is valid for zip requests as well as for metadata requests. It is
	// ignored if the result does not expire.
	zip bool
}

// covers reports whether the cached result is still valid for q. The caller must check the epoch.
func (c clearance) covers(q Question) bool {
	if c.until.IsZero() {
		return true
	}
	return (c.zip || !q.Zip) && time.Now().Before(c.until)
}

// checkCommit returns an error if the requested version is refused because it is the same commit as
// another refused version. If lasting is false, the result must not be cached.
func (m Module) checkCommit(ctx context.Context, q Question) (lasting bool, err error) {
	if len(m.removed)+len(m.blocked) == 0 && len(m.pinned) == 0 && !m.mayInherit(q.Version) {
		return true, nil
	}

	key, ownName := m.At(q.Version), m.name == m.path
	if c, ok := m.guard.cleared.Get(key); ok && ownName && c.epoch == m.epoch && c.covers(q) {
		m.survey.notePartial(!c.until.IsZero())
		return c.until.IsZero(), nil
	}

	s, err := m.searchCommit(ctx, q)
	m.survey.notePartial(s.partial && err == nil)
	if err != nil {
		return false, err
	}

	if ownName && s.stored && !s.waived {
		c := clearance{epoch: m.epoch, zip: q.Zip}
		if s.partial {
			c.until = time.Now().Add(retryAfter)
		}
		m.guard.cleared.put(key, c)
	}
	return !s.partial && !s.waived, nil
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
	return m.rules != nil && (selective(m.name) || slices.ContainsFunc(m.twins, selective))
}

// search holds the state of a search for refused versions that point to the same commit as the
// requested version.
type search struct {
	Module
	Question
	// asking is the context for upstream requests. It may have a shorter deadline than the one used
	// for catalog reads.
	asking  context.Context
	lookups int    // the number of tags resolved through the upstream so far
	commit  string // the commit hash of the requested version

	// stored is true if the request can be answered from stored data, so an upstream outage need
	// not fail it. It is only set if LookUp is true.
	stored bool
	// partial is true if an upstream lookup was skipped or failed, so the search may have missed a
	// refused version.
	partial bool
	// waived is true if another version of the commit is allowed now but may be refused later, for
	// example when a waiver expires. The result is then not cached.
	waived bool
	outage error // the first temporary failure of the source
}

// searchCommit looks for a refused version with the same commit as the requested one, and returns
// that refusal as the error. It also fails if an outage prevents a decision.
func (m Module) searchCommit(ctx context.Context, q Question) (*search, error) {
	c := &m.guard.config
	s := &search{Module: m, Question: q, asking: ctx}
	s.LookUp = q.LookUp && c.Source != nil

	if s.LookUp {
		man, err := c.Catalog.Manifest(ctx, m.At(q.Version))
		if err != nil {
			return s, err
		}

		s.stored = q.isStoredIn(man)
		if s.stored {
			var cancel context.CancelFunc
			s.asking, cancel = context.WithTimeout(ctx, c.Wait)
			defer cancel()
		}
	}

	err := s.run(ctx)
	needsSource := !s.stored || ctx.Err() != nil
	if err == nil && s.outage != nil && needsSource {
		err = fmt.Errorf("the rules need the commit of %s: %w", m.At(q.Version), s.outage)
	}
	return s, err
}

func (s *search) run(ctx context.Context) error {
	commit, err := s.commitOf(ctx, s.At(s.Version), s.Info.Commit())
	if commit == "" {
		return err
	}

	s.commit = commit
	if err := s.compare(ctx, commit, s.named()); err != nil || !s.mayInherit(s.Version) {
		return err
	}

	if info, ok := s.resolve(commit); ok && s.outranks(info.Version) {
		s.noteTag(info.Version, commit, s.guard.config.Private.Epoch())
		if err := s.inherit(ctx, info.Version); err != nil {
			return err
		}
	}

	// Resolving a commit yields only its highest tag, and never a retracted or deleted one, so the
	// module's other versions must be checked too.
	others, err := s.candidates(ctx)
	if err != nil {
		return err
	}

	var better []module.Version
	for _, v := range others {
		if s.outranks(v) {
			better = append(better, s.At(v))
		}
	}
	return s.compare(ctx, commit, better)
}

// candidates returns the module's versions that may point to s.commit.
func (s *search) candidates(ctx context.Context) (all []string, err error) {
	for version, commit := range s.findings().Commits {
		if commit == s.commit {
			all = append(all, version)
		}
	}

	mayAsk := s.mayAsk()
	_, hasTag := s.guard.hasTag.Get(s.At(s.commit))
	for _, path := range s.spellings(s.path) {
		stored, err := s.storedCommits(ctx, path)
		if err != nil {
			return nil, err
		}

		all = slices.Concat(all, stored.versions[s.commit], stored.unreadable)
		if mayAsk || hasTag {
			all = append(all, stored.versions[""]...)
		}
	}

	switch {
	case mayAsk:
		tags, err := s.guard.config.Source.Tags(s.asking, s.path)
		s.noteOutage(err)
		all = append(all, tags...)
	case hasTag:
		all = append(all, s.resolvedTags(ctx)...)
	}
	return all, nil
}

// commitIndex groups the stored versions of a module path by their commits.
type commitIndex struct {
	// versions maps each commit to its versions. Tags whose commit is unknown are listed under "".
	versions map[string][]string
	// unreadable lists the tags whose stored .info file cannot be read. They cause an error only if
	// one of them is refused.
	unreadable []string
}

func (m Module) storedCommits(ctx context.Context, path string) (commitIndex, error) {
	return m.guard.commits.get(m, path, func() (commitIndex, int, error) {
		stored, err := m.guard.config.Catalog.Versions(ctx, path)
		if err != nil && !artifact.IsAbsent(err) {
			return commitIndex{}, 0, err
		}

		index := commitIndex{versions: map[string][]string{}}
		for _, v := range stored {
			if commit, err := module.PseudoVersionRev(v); err == nil {
				index.versions[commit] = append(index.versions[commit], v)
			} else if o, err := m.guard.originOf(ctx, module.Version{Path: path, Version: v}); err == nil {
				index.versions[o.commit] = append(index.versions[o.commit], v)
			} else {
				index.unreadable = append(index.unreadable, v)
			}
		}
		return index, len(stored), ctx.Err()
	})
}

// resolvedTags returns the tags in the module's version list whose commits are cached from earlier
// upstream lookups. If these were ignored, @latest could offer a version whose zip is refused.
func (s *search) resolvedTags(ctx context.Context) (tags []string) {
	// Ignore the error, because the search result is already marked as incomplete.
	listed, _ := s.guard.config.Catalog.Listed(ctx, s.path)
	for _, v := range listed {
		if _, ok := s.guard.tagged.Get(s.At(v)); ok {
			tags = append(tags, v)
		}
	}
	return tags
}

// spellings returns the paths under which versions of the module are likely to be stored.
func (s *search) spellings(first string) []string {
	own := slices.Compact([]string{first, s.path, names.Canonical(s.path)})
	return append(own, s.guard.config.Private.Twins(s.name)...)
}

// named returns the versions that are individually removed, blocked or denied, as opposed to
// matched by a range. They are spelled as they are stored.
func (s *search) named() (all []module.Version) {
	for _, r := range s.removed {
		all = append(all, r.Module)
	}
	for version, b := range s.blocked {
		if version != "" {
			all = append(all, b.Module)
		}
	}
	for _, version := range s.pinned {
		if mv, err := names.ParseVersion(s.At(version).String()); err == nil {
			all = append(all, mv)
		}
	}
	return all
}

// outranks reports whether a refusal of the given version would extend to the requested
// pseudo-version of the same commit. That is true for tags and for higher pseudo-versions.
func (s *search) outranks(version string) bool {
	return !module.IsPseudoVersion(version) || semver.Compare(version, s.Version) > 0
}

// compare looks for refused versions among others that point to the given commit, and returns the
// refusal of the newest one.
func (s *search) compare(ctx context.Context, commit string, others []module.Version) error {
	others = slices.DeleteFunc(others, func(other module.Version) bool {
		r := s.rule(other.Version, s.Version)
		return r.Refusal == nil && !r.mayChange()
	})
	slices.SortFunc(others, func(a, b module.Version) int { return semver.Compare(b.Version, a.Version) })

	for _, other := range slices.Compact(others) {
		c, err := s.commitOf(ctx, other, "")
		if err == nil && c == commit {
			err = s.inherit(ctx, other.Version)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// inherit checks another version of the same commit. If that version is refused, inherit returns
// the refusal, reworded for the requested version.
func (s *search) inherit(ctx context.Context, other string) error {
	r := s.rule(other, s.Version)
	if other != s.Version && (r.Refusal != nil || r.mayChange()) {
		s.survey.noteCommit(s.commit, s.Version, other)
	}

	s.waived = s.waived || r.mayChange()
	if r.Refusal == nil {
		r.Refusal = s.checkFlaws(ctx, Question{Version: other, Zip: s.Zip, LookUp: s.LookUp && !s.stored}, r.flaws)
	}

	if e, ok := r.Refusal.(*artifact.RefusedError); ok {
		e.Module, e.Reason = s.At(s.Version), "same commit as "+other+": "+e.Reason
	}
	return r.Refusal
}

// commitOf returns the commit of a version, or "" if it is unknown. A stored .info file takes
// precedence over the hint and the source, because the tag may have moved since.
func (s *search) commitOf(ctx context.Context, mv module.Version, hint string) (string, error) {
	if rev, err := module.PseudoVersionRev(mv.Version); err == nil {
		return rev, nil
	}
	if commit := s.findings().Commits[mv.Version]; commit != "" {
		return commit, nil
	}

	// Upstream lookups always use the module path that the client requested, even if mv spells it
	// differently.
	own := s.At(mv.Version)
	for _, path := range s.spellings(mv.Path) {
		o, err := s.guard.originOf(ctx, module.Version{Path: path, Version: mv.Version})
		if err != nil || o.commit != "" {
			return o.commit, err
		}
	}

	if hint != "" {
		s.noteTag(mv.Version, hint, s.guard.config.Private.Epoch())
		return hint, nil
	}

	entries := s.guard.config.Private.Epoch()
	if o, ok := s.guard.tagged.Get(own); ok && o.entries == entries {
		return o.commit, nil
	}

	if s.lookups == maxTagLookups {
		return "", nil
	}
	s.lookups++
	info, ok := s.resolve(mv.Version)
	if ok {
		s.noteTag(mv.Version, info.Commit(), entries)
	}
	return info.Commit(), nil
}

// noteTag caches the commit that the source reported for a tag. The entries argument is the epoch
// of the private module configuration at the time of the request.
func (s *search) noteTag(tag, commit string, entries uint64) {
	s.guard.hasTag.put(s.At(commit), struct{}{})
	s.guard.tagged.put(s.At(tag), origin{commit: commit, entries: entries})
}

// mayAsk reports whether the search may query the source. If there is a source but it cannot be
// queried, mayAsk marks the search as partial.
func (s *search) mayAsk() bool {
	may := s.LookUp && s.outage == nil
	s.partial = s.partial || !may && s.guard.config.Source != nil
	return may
}

// resolve asks the source about a tag or a commit.
func (s *search) resolve(query string) (info artifact.RevInfo, ok bool) {
	if !s.mayAsk() {
		return info, false
	}

	body, err := s.guard.config.Source.Resolve(s.asking, s.At(query))
	if err == nil {
		info, err = artifact.ParseInfo(body)
	}
	s.noteOutage(err)
	return info, err == nil
}

// noteOutage marks the search as incomplete if err is a temporary upstream failure. Other errors
// are ignored, because asking again would give the same result.
func (s *search) noteOutage(err error) {
	if isOutage(err) {
		s.partial, s.outage = true, cmp.Or(s.outage, err)
	}
}

func isOutage(err error) bool {
	return errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) ||
		errors.Is(err, context.Canceled)
}
