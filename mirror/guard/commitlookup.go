package guard

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// This file finds out which commit a version points to, and which versions may point to a commit.
// It serves the search in commit.go, which keeps clients from getting a refused commit under
// another version. Local data is tried before the upstream (the [Source]). If the upstream cannot
// be asked, the search is marked as partial, which means that it may have missed a refused version.

// commitOf returns the commit of a version, or "" if it is unknown. The hint is the commit that the
// caller has already seen for the version, if any. A stored .info file takes precedence over the
// hint and the source, because the tag may have moved since the version was stored.
func (s *commitSearch) commitOf(ctx context.Context, mv module.Version, hint string) (string, error) {
	if rev, err := module.PseudoVersionRev(mv.Version); err == nil {
		return rev, nil
	}
	if commit := s.findings().Commits[mv.Version]; commit != "" {
		return commit, nil
	}

	for _, path := range s.storagePaths(mv.Path) {
		o, err := s.guard.originOf(ctx, module.Version{Path: path, Version: mv.Version})
		if err != nil || o.commit != "" {
			return o.commit, err
		}
	}

	if hint != "" {
		s.cacheTag(mv.Version, hint, s.guard.config.Private.Epoch())
		return hint, nil
	}

	// Upstream lookups and their cache always use the module path that the client requested, even
	// if mv spells it differently.
	privateEpoch := s.guard.config.Private.Epoch()
	if o, ok := s.guard.commitByTag.Get(s.At(mv.Version)); ok && o.privateEpoch == privateEpoch {
		// The requested tag is not stored, so its author may have moved it to a refused commit.
		// RecheckTags covers the opposite move.
		_, isRefused := s.guard.refusingTags.Get(s.At(mv.Version))
		mayHaveMoved := mv.Version == s.Version && !isRefused && s.guard.config.Private.IsFromGit(s.path)
		if !mayHaveMoved || !s.mayAsk() || s.stored {
			return o.commit, nil
		}
	}

	if s.lookups == maxTagLookups {
		// Resolved tags are cached, so the next search gets further. If no tag could be resolved,
		// the next search would only repeat the same lookups.
		s.partial = s.partial || s.resolvedTag
		return "", nil
	}
	s.lookups++
	info, ok := s.resolve(mv.Version)
	if ok {
		s.resolvedTag = true
		s.cacheTag(mv.Version, info.Commit(), privateEpoch)
	}
	return info.Commit(), nil
}

// candidates returns the module's versions that may point to s.commit.
func (s *commitSearch) candidates(ctx context.Context) (all []string, err error) {
	for version, commit := range s.findings().Commits {
		if commit == s.commit {
			all = append(all, version)
		}
	}

	mayAsk := s.mayAsk()
	_, hasTag := s.guard.taggedCommits.Get(s.At(s.commit))
	for _, path := range s.storagePaths(s.path) {
		stored, err := s.storedCommits(ctx, path)
		if err != nil {
			return nil, err
		}

		all = slices.Concat(all, stored.versions[s.commit], stored.unreadable)
		// Tags with an unknown commit are worth checking only if the upstream can resolve them, or
		// if an earlier lookup has found a tag for s.commit.
		if mayAsk || hasTag {
			all = append(all, stored.versions[unknownCommit]...)
		}
	}

	switch {
	case mayAsk:
		tags, err := s.guard.config.Source.Tags(s.lookupCtx, s.path)
		s.noteOutage(err)
		all = append(all, tags...)
	case hasTag:
		all = append(all, s.resolvedTags(ctx)...)
	}
	return all, nil
}

// resolvedTags returns the tags in the module's version list whose commits are cached from earlier
// upstream lookups. If these were ignored, @latest could offer a version whose zip is refused.
func (s *commitSearch) resolvedTags(ctx context.Context) (tags []string) {
	// Ignore the error. This function is used only when the upstream cannot be asked, so the search
	// is already known to be incomplete.
	listed, _ := s.guard.config.Catalog.Listed(ctx, s.path)
	for _, v := range listed {
		if _, ok := s.guard.commitByTag.Get(s.At(v)); ok {
			tags = append(tags, v)
		}
	}
	return tags
}

// storagePaths returns the module paths under which the module's versions are likely to be stored.
// In order, these are the argument, the path that the client requested, that path's canonical form,
// and other paths of the same repository.
func (s *commitSearch) storagePaths(first string) []string {
	own := slices.Compact([]string{first, s.path, names.Canonical(s.path)})
	return append(own, s.guard.config.Private.Twins(s.rulePath)...)
}

// cacheTag caches the commit that the upstream reported for a tag. privateEpoch is the value of
// Config.Private.Epoch when the upstream was asked. It lets commitOf ignore the cached commit once
// the configuration of private modules has changed.
func (s *commitSearch) cacheTag(tag, commit string, privateEpoch uint64) {
	s.guard.taggedCommits.put(s.At(commit), struct{}{})
	s.guard.commitByTag.put(s.At(tag), origin{commit: commit, privateEpoch: privateEpoch})
}

// noteRefusingTags remembers the cached tags among two versions whose common commit has caused a
// refusal; see [Guard.RecheckTags].
func (s *commitSearch) noteRefusingTags(ctx context.Context, other string) {
	g := s.guard
	if !g.config.Private.IsFromGit(s.path) {
		return
	}

	for _, tag := range []string{s.Version, other} {
		_, isCached := g.commitByTag.Get(s.At(tag))
		if stored, _ := g.originOf(ctx, s.At(tag)); !isCached || stored.commit != "" {
			continue
		}

		for _, version := range []string{"", s.Version} {
			key := module.Version{Path: strings.Clone(s.path), Version: strings.Clone(version)}
			tags, _ := g.refusingTags.Get(key)
			if !slices.Contains(tags, tag) {
				tags = append([]string{strings.Clone(tag)}, tags[:min(len(tags), maxTagLookups-1)]...)
			}
			const tagCost = 64 // approximate bytes
			g.refusingTags.Put(key, tags, int64(len(key.Path)+len(tags)*tagCost), retryAfter)
		}
	}
}

// RecheckTags resolves the git tags again whose cached commits have recently caused the refusal of
// mv, or of any version if mv names none. An author may correct a tag until its version is stored.
// If a tag has moved, the caller must repeat its checks. An unresolved tag keeps its commit.
func (g *Guard) RecheckTags(ctx context.Context, mv module.Version) (moved bool) {
	path := mv.Path
	if mv.Version != module.CanonicalVersion(mv.Version) {
		mv.Version = ""
	}

	tags, ok := g.refusingTags.Get(mv)
	if !ok || g.config.Source == nil {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, g.config.Wait)
	defer cancel()
	s := &commitSearch{Module: Module{guard: g, path: path}, Question: Question{LookUp: true}, lookupCtx: ctx}

	for _, tag := range tags {
		privateEpoch := g.config.Private.Epoch()
		cached, _ := g.commitByTag.Get(s.At(tag))
		if info, ok := s.resolve(tag); ok && info.Commit() != cached.commit {
			s.cacheTag(tag, info.Commit(), privateEpoch)
			g.commitByTag.additions(path).Add(1) // see Module.Learned
			g.refusingTags.Delete(s.At(tag))
			moved = true
		}
	}
	return moved
}

// mayAsk reports whether the search may query the upstream: lookups must be enabled, and no earlier
// one may have run into an outage. If there is an upstream but it cannot be queried, mayAsk marks
// the search as partial, meaning that it may miss a refused version.
func (s *commitSearch) mayAsk() bool {
	if s.LookUp && s.outageErr == nil {
		return true
	}
	if s.guard.config.Source != nil {
		s.partial = true
	}
	return false
}

// resolve asks the source to resolve a tag or commit hash to a version's info.
func (s *commitSearch) resolve(query string) (info artifact.RevInfo, ok bool) {
	if !s.mayAsk() {
		return info, false
	}

	body, err := s.guard.config.Source.Resolve(s.lookupCtx, s.At(query))
	if err == nil {
		info, err = artifact.ParseInfo(body)
	}
	s.noteOutage(err)
	return info, err == nil
}

// noteOutage marks the search as partial (it may have missed a refused version) if err is a
// temporary upstream failure. Other errors are ignored, because asking again would give the same
// result.
func (s *commitSearch) noteOutage(err error) {
	if artifact.IsOutage(err) {
		s.partial = true
		s.outageErr = cmp.Or(s.outageErr, err)
	}
}
