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

// roots returns the canonical paths under which the modules of r are known.
func (r *repo) roots(refs *refs) []string {
	roots := []string{names.Canonical(r.name)}
	if real := names.Canonical(r.realRoot(refs)); real != "" && real != roots[0] {
		roots = append(roots, real)
	}
	return roots
}

// removalsBelow returns the removals whose module is at or below one of the canonical roots.
func removalsBelow(removed []artifact.Removal, roots []string) (own []artifact.Removal) {
	for _, removal := range removed {
		p := names.Canonical(removal.Module.Path) + "/"
		if slices.ContainsFunc(roots, func(root string) bool { return strings.HasPrefix(p, root+"/") }) {
			own = append(own, removal)
		}
	}
	return own
}

func (r *repo) removals(ctx context.Context, refs *refs) ([]artifact.Removal, error) {
	all, err := r.clones.config.Removals(ctx)
	if err != nil {
		return nil, answeredError{fmt.Errorf("read the removed versions: %v: %w", err, artifact.ErrUnavailable)}
	}
	return removalsBelow(all, r.roots(refs)), nil
}

// knownCommit returns the hash or hash prefix of a version's commit, from the version itself or
// its stored info. It returns "" if neither has one.
func (s *Clones) knownCommit(ctx context.Context, mv module.Version) string {
	commit, _ := module.PseudoVersionRev(mv.Version) // other versions have none
	if o := s.storedOrigin(ctx, mv); o != nil && o.Hash != "" {
		commit = o.Hash
	}

	if len(commit) < minHash || !isHex(commit) {
		return ""
	}
	return commit
}

// commitsOf returns the commits of a removed version, or the starts of their hashes. The version
// may never have been stored, and its tag may be deleted. Then the saved tags have the commit.
func (v view) commitsOf(ctx context.Context, mv module.Version) (commits []string) {
	if commit := v.repo.clones.knownCommit(ctx, mv); commit != "" {
		commits = append(commits, commit)
	}

	b, _ := os.ReadFile(v.repo.tagsFile()) // public repositories have no such file
	tags := []map[string]string{v.refs.commits, parseRefs(string(b))}

	key := names.Key(mv)
	prefix, _, _ := module.SplitPathVersion(key.Path)
	for i, root := range v.repo.roots(v.refs) {
		dir, ok := strings.CutPrefix(prefix+"/", root+"/")
		if key.Path == root { // a root can end with a major version
			dir = ""
		} else if !ok {
			continue
		}
		if i == 0 { // only the first root can stand for a subdirectory; the second names the whole repository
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

	slices.Sort(commits)
	return slices.Compact(commits)
}

// checkRemoved returns an error if a version would bring removed content back into the store: under
// another name of the repository, or as a pseudo-version of the same commit.
func (m *mod) checkRemoved(ctx context.Context, c *commit, version string) error {
	removals, err := m.repo.removals(ctx, m.refs)
	isCommit := func(start string) bool { return strings.HasPrefix(c.hash, start) }

	for _, removal := range removals {
		key := names.Key(removal.Module)
		if key.Path != names.Canonical(m.path) && key.Path != names.Canonical(m.readAs) {
			continue
		}
		if key.Version == names.VersionKey(version) ||
			module.IsPseudoVersion(version) && slices.ContainsFunc(m.commitsOf(ctx, removal.Module), isCommit) {
			return fmt.Errorf("%s@%s has the content of a removed version: %w", m.path, version, artifact.ErrWithheld)
		}
	}
	return err
}
