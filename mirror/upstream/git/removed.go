package git

import (
	"context"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// When an operator removes a version, for example because it contains a secret, its commit may
// still be in the git repository. This file prevents the same content from being stored again under
// another name. If git.example.com/app@v1.2.0 is removed, we must also refuse the pseudo-versions
// and other tags of its commit, and git.example.com/old@v1.2.0 if that repository redirects to app.
// The guard's earlier check cannot ensure this, because a tag may be pushed or moved after it.
//
// A "root" is the module path that corresponds to the top of a repository. A repository has the
// root under which it was requested, and a second one if a redirect or go-import page led
// elsewhere. checkRemoved selects the removals under those roots, finds the commits of each, and
// compares them with the requested version.

// roots returns the canonical module paths of the repository's root: the path under which it was
// requested and, if a redirect or go-import page led elsewhere, the path of that destination.
func (r *repo) roots(refs *refs) []string {
	roots := []string{names.Canonical(r.name)}
	if real := names.Canonical(r.realRoot(refs)); real != "" && real != roots[0] {
		roots = append(roots, real)
	}
	return roots
}

// removalsBelow returns the removals whose module path equals or is nested under one of the given
// canonical paths.
func removalsBelow(removed []artifact.Removal, roots []string) (matching []artifact.Removal) {
	for _, removal := range removed {
		p := names.Canonical(removal.Module.Path)
		if slices.ContainsFunc(roots, func(root string) bool { return isWithin(p, root) }) {
			matching = append(matching, removal)
		}
	}
	return matching
}

func (r *repo) removals(ctx context.Context, refs *refs) ([]artifact.Removal, error) {
	all, err := r.clones.config.Removals(ctx)
	if err != nil {
		return nil, answeredError{fmt.Errorf("read the removed versions: %v: %w", err, artifact.ErrUnavailable)}
	}
	return removalsBelow(all, r.roots(refs)), nil
}

// knownCommit returns a version's commit hash, possibly abbreviated, without consulting git. It
// uses the stored .info file or the hash in a pseudo-version, and returns "" if there is neither.
func (s *Clones) knownCommit(ctx context.Context, mv module.Version) string {
	commit, _ := module.PseudoVersionRev(mv.Version) // empty unless this is a pseudo-version
	if o := s.storedOrigin(ctx, mv); o != nil && o.Hash != "" {
		commit = o.Hash
	}

	if len(commit) < minHash || !isHex(commit) {
		return ""
	}
	return commit
}

// commitsOf returns the possibly abbreviated hashes of the commits that a removed version refers
// to. There can be several if its tag has moved. The tags saved by reportMoved are searched too, in
// case the version was never stored and its tag has been deleted.
func (v view) commitsOf(ctx context.Context, mv module.Version) (commits []string) {
	if commit := v.repo.clones.knownCommit(ctx, mv); commit != "" {
		commits = append(commits, commit)
	}

	b, _ := os.ReadFile(v.repo.remote.tagsFile()) // public repositories have no such file
	commits = append(commits, v.taggedCommits(mv, v.refs.commits, parseRefs(string(b)))...)

	slices.Sort(commits)
	return slices.Compact(commits)
}

// taggedCommits returns the commits of a version's tag, given maps from refs to commits.
func (v view) taggedCommits(mv module.Version, tags ...map[string]string) (commits []string) {
	// Derive the tag name from the module's directory: ROOT/sub@v1.2.0 is tagged sub/v1.2.0.
	key := names.Key(mv)
	prefix, _, _ := module.SplitPathVersion(key.Path)
	for i, root := range v.repo.roots(v.refs) {
		dir, ok := strings.CutPrefix(prefix+"/", root+"/")
		// The module is at the root. CutPrefix misses this case if the root itself ends in /vN.
		if key.Path == root {
			dir = ""
		} else if !ok {
			continue
		}
		// The first root is the module path that the client requested, which may map to a
		// subdirectory of the repository. The second is the repository's own path, which always
		// maps to the top level.
		if i == 0 {
			dir = path.Join(dir, v.repo.subdir)
		}

		want := path.Join("refs/tags", dir, key.Version)
		for _, m := range tags {
			for ref, commit := range m {
				if strings.EqualFold(ref, want) && strings.HasSuffix(ref, key.Version) {
					commits = append(commits, commit)
				}
			}
		}
	}
	return commits
}

// refusedCommits returns the commits that a removal rules out for another version. For a tag, only
// the stored commit counts, or else the current one. An author may move the removed tag to a clean
// commit, and release that under a new number.
func (m *mod) refusedCommits(ctx context.Context, removed module.Version, other string) []string {
	if module.IsPseudoVersion(other) {
		return m.commitsOf(ctx, removed)
	}

	if commit := m.repo.clones.knownCommit(ctx, removed); commit != "" {
		return []string{commit}
	}

	commit := m.repo.clones.knownCommit(ctx, module.Version{Path: m.path, Version: removed.Version})
	switch {
	case commit == "":
		return m.taggedCommits(removed, m.refs.commits)
	case names.Canonical(m.path) == names.Canonical(removed.Path):
		return []string{commit}
	}

	// The requested path is a former name, so its stored version may be from another repository.
	return append(m.taggedCommits(removed, m.refs.commits), commit)
}

// checkRemoved returns an error if a version would bring removed content back into the store: under
// another name of the repository, or as another version of the same commit.
func (m *mod) checkRemoved(ctx context.Context, c *commit, version string) error {
	removals, err := m.repo.removals(ctx, m.refs)
	if err != nil {
		return err
	}
	isCommit := func(start string) bool { return strings.HasPrefix(c.hash, start) }

	for _, removal := range removals {
		key := names.Key(removal.Module)
		if key.Path != names.Canonical(m.path) && key.Path != names.Canonical(m.readAs) {
			continue
		}
		if key.Version == names.VersionKey(version) ||
			slices.ContainsFunc(m.refusedCommits(ctx, removal.Module, version), isCommit) {
			return fmt.Errorf("%s@%s has the content of a removed version: %w", m.path, version, artifact.ErrWithheld)
		}
	}
	return nil
}
