package git

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// isPackageDir reports whether m is only a package of another module at a pinned revision. To
// install M/cmd/x@v1.0.0, the go command also requests M/cmd/x and M/cmd as modules.
func (m *mod) isPackageDir(ctx context.Context, query string) bool {
	if m.isRoot || len(m.tags(m.tagPrefix()+"v")) > 0 {
		return false
	}

	if rev := m.rev(query); isHex(rev) {
		c, err := m.find(ctx, rev)
		return err == nil && strings.HasPrefix(c.hash, rev) // no push can add a go.mod to this commit
	}

	for parent := path.Dir(m.path); isWithin(parent, m.root); parent = path.Dir(parent) {
		for _, version := range []string{query, query + "+incompatible"} {
			mv := module.Version{Path: parent, Version: version}
			if m.repo.source.isNew(ctx, mv) {
				continue
			}

			// A module whose path ends in /v2 may or may not have a directory of that name.
			o := cmp.Or(m.repo.clones.storedOrigin(ctx, mv), &origin{})
			dir := path.Join(o.Subdir, strings.TrimPrefix(m.path, parent+"/"))
			return m.hasPlainDir(ctx, o.Hash, dir) || dir != m.dir && m.hasPlainDir(ctx, o.Hash, m.dir)
		}
	}
	return false
}

// hasPlainDir reports whether a commit has a directory without a go.mod. If the clone lacks the
// commit, it assumes so, because a fetch would cost more than the listing that it saves.
func (m *mod) hasPlainDir(ctx context.Context, commit, dir string) bool {
	if !isHex(commit) {
		return true
	}
	if ok, err := m.repo.hasCommit(ctx, commit); !ok {
		return err == nil
	}

	isPlain, _ := m.repo.isPlainDir(ctx, commit, dir) // false after an error
	return isPlain
}

// isPlainDir reports whether a commit in the clone has a directory without a go.mod.
func (r *repo) isPlainDir(ctx context.Context, commit, dir string) (bool, error) {
	entry, err := r.read(ctx, "ls-tree", "-d", "--full-tree", commit, "--", dir)
	if err != nil {
		return false, err
	}
	if len(entry) == 0 {
		return false, nil
	}

	gomod, err := r.modFile(ctx, commit, path.Join(dir, "go.mod"))
	return err == nil && gomod == nil, err
}

// markIfPackage replaces the "not found" for a list or @latest with [artifact.ErrPackageOfParent] or
// [artifact.ErrLeftGit] if one applies. The go command probes many paths without stored versions,
// which cost no git command.
func (m *mod) markIfPackage(ctx context.Context, missing error) error {
	recorded := m.repo.clones.config.Recorded
	if !artifact.IsAbsent(missing) || m.repo.source.public != nil || recorded == nil {
		return missing
	}

	versions, err := recorded(ctx, m.path)
	if artifact.IsFailure(err) {
		return answeredError{fmt.Errorf("%s: %w: %w", m.path, err, artifact.ErrUnavailable)}
	}
	if len(versions) == 0 || m.refs.commits["HEAD"] == "" {
		return missing
	}

	isPackage, err := m.isPackageAtHead(ctx)
	if err != nil {
		return err
	}
	if isPackage {
		return fmt.Errorf("%s: %w", m.path, artifact.ErrPackageOfParent)
	}

	tags, err := m.versions(ctx)
	if err != nil {
		return err
	}
	if len(tags) > 0 {
		return missing
	}
	return artifact.WithText(errors.Join(missing, artifact.ErrLeftGit), missing.Error())
}

// isPackageAtHead reports whether a parent module has a package in or below m's directory on the
// default branch. The directory of a generated module may have only .proto files and generators.
func (m *mod) isPackageAtHead(ctx context.Context) (bool, error) {
	if m.isRoot {
		return false, nil
	}

	head, err := m.find(ctx, "HEAD")
	if err != nil {
		return false, err
	}
	dir := path.Join(m.dir, strings.TrimPrefix(m.major, "/"))
	names, err := m.repo.read(ctx, "ls-tree", "-r", "-z", "--name-only", "--full-tree", head.hash, "--", dir+"/")
	if err != nil {
		return false, err
	}

	const maxGenerators = 10
	for i, name := range goFilesOutsideModules(strings.Split(string(names), "\x00")) {
		if i == maxGenerators {
			return true, nil
		}

		isIgnored, err := m.repo.isGenerator(ctx, head.hash, name)
		if err != nil {
			return false, err
		}
		if !isIgnored {
			return true, nil
		}
	}
	return false, nil
}

// goFilesOutsideModules returns the Go files that none of the go.mod files among the names covers.
func goFilesOutsideModules(names []string) []string {
	isModule := map[string]bool{}
	for _, name := range names {
		if path.Base(name) == "go.mod" {
			isModule[path.Dir(name)] = true
		}
	}

	return slices.DeleteFunc(names, func(name string) bool {
		for dir := name; dir != path.Dir(dir); dir = path.Dir(dir) {
			if isModule[dir] {
				return true
			}
		}
		return path.Ext(name) != ".go"
	})
}

// isGenerator reports whether a Go file begins like a program for "go generate", which no build includes.
func (r *repo) isGenerator(ctx context.Context, commit, name string) (bool, error) {
	const maxSize = 1 << 20
	var text strings.Builder
	err := r.readTo(ctx, &limitedWriter{w: &text, left: maxSize}, "cat-file", "blob", commit+":"+name)
	if errors.Is(err, errOutputLimit) {
		return false, nil
	}
	if err != nil {
		return false, err
	}

	header, _, _ := strings.Cut("\n"+text.String(), "\npackage ")
	return slices.ContainsFunc(strings.Split(header, "\n"), func(line string) bool {
		return strings.TrimSpace(line) == "//go:build ignore"
	}), nil
}
