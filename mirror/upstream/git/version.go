package git

import (
	"context"
	"errors"
	"io/fs"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// version returns the module version for a commit. It prefers the version that the client asked
// for, then the commit's highest tag, and otherwise builds a pseudo-version.
func (m *mod) version(ctx context.Context, c *commit, query string) (string, error) {
	if module.IsPseudoVersion(query) {
		v, err := m.checkVersion(ctx, c, query, query)
		if err != nil {
			return v, err
		}
		return v, m.checkPseudo(ctx, c, query)
	}

	// If the query names a version tag, the retractions need not be read.
	if tag, ok := strings.CutPrefix(c.ref, "refs/tags/"); ok && tag == m.rev(query) {
		if v, canonical := m.versionOfTag(tag); canonical {
			v, err := m.checkVersion(ctx, c, v, query)
			if err == nil || !errors.Is(err, fs.ErrNotExist) {
				return v, err
			}
		}
	}

	return m.versionFromTags(ctx, c, query)
}

// versionFromTags derives a commit's version from its tags. It prefers the tag that matches query,
// then the highest tag that is not retracted. If no tag is suitable, it builds a pseudo-version.
func (m *mod) versionFromTags(ctx context.Context, c *commit, query string) (string, error) {
	retracted, err := m.retracted(ctx)
	if err != nil {
		return "", err
	}

	highest, base := "", ""
	for _, tag := range c.tags {
		v, canonical := m.versionOfTag(tag)
		if query != "" && semver.Compare(v, query) == 0 {
			if canonical {
				return m.checkVersion(ctx, c, v, query)
			}
			// The tag has build metadata. Since v1.0.0+a and v1.0.0+b can be different commits,
			// neither may be served as v1.0.0. Use it as the base of a pseudo-version instead.
			base = v
		}

		if canonical && semver.Compare(highest, v) < 0 && !retracted(v) {
			ok, err := m.canHaveVersion(ctx, c, v, query)
			if err != nil {
				return "", err
			}
			if ok {
				highest = v
			}
		}
	}

	if highest != "" {
		return m.checkVersion(ctx, c, highest, query)
	}

	if base == "" {
		if base, err = m.pseudoBase(ctx, c, query, retracted); err != nil {
			return "", err
		}
	}
	pseudo := module.PseudoVersion(module.PathMajorPrefix(m.major), base, c.time, c.short())
	return m.checkVersion(ctx, c, pseudo, query)
}

// versionOfTag returns the module version that a tag stands for, or "" if there is none. It also
// reports whether the tag spells that version in canonical form.
func (m *mod) versionOfTag(tag string) (v string, canonical bool) {
	name, ok := strings.CutPrefix(tag, m.tagPrefix())
	if !ok || module.IsPseudoVersion(tag) {
		return "", false
	}

	v = semver.Canonical(name)
	if v == "" || !strings.HasPrefix(name, v) { // incomplete versions, such as v1 and v1.2, do not count
		return "", false
	}
	return v, v == name
}

// canHaveVersion reports whether v is a valid version for the module path at this commit, possibly
// as +incompatible.
func (m *mod) canHaveVersion(ctx context.Context, c *commit, v, query string) (bool, error) {
	if module.MatchPathMajor(v, m.major) {
		return true, nil
	}
	return m.canBeIncompatible(ctx, c, v, query)
}

// canBeIncompatible reports whether a commit can have a version such as v2.0.0+incompatible.
// Neither the root nor v2/ may have a go.mod.
func (m *mod) canBeIncompatible(ctx context.Context, c *commit, v, query string) (bool, error) {
	if m.dir != "" || m.major != "" {
		return false, nil
	}

	files := []string{"go.mod"}
	// The go command accepts an explicit +incompatible in spite of v2/go.mod (go.dev/issue/51324).
	if !strings.HasSuffix(query, "+incompatible") {
		files = append(files, path.Join(semver.Major(v), "go.mod"))
	}

	for _, name := range files {
		if f, err := m.repo.modFile(ctx, c.hash, name); f != nil || err != nil {
			return false, err
		}
	}
	return true, nil
}

// checkVersion checks that a commit is valid as version v of the module, given the client's query.
// It returns v, adding +incompatible if needed.
func (m *mod) checkVersion(ctx context.Context, c *commit, v, query string) (string, error) {
	if _, _, err := m.locate(ctx, c, v); err != nil {
		return "", err
	}

	plain := strings.TrimSuffix(query, "+incompatible")
	if v == plain {
		v = query
	}
	base := strings.TrimSuffix(v, "+incompatible")

	var invalidErr error
	switch {
	case !module.MatchPathMajor(base, m.major):
		ok, err := m.canBeIncompatible(ctx, c, base, query)
		switch {
		case err != nil:
			return "", err
		case ok:
			v = base + "+incompatible"
		case m.major != "":
			invalidErr = m.invalidVersion(v, "module path includes a major version suffix, so major version must match")
		default:
			invalidErr = m.invalidVersion(v,
				"module contains a go.mod file, so module path must match major version (%q)",
				path.Join(m.path, semver.Major(v)))
		}
	case strings.HasSuffix(v, "+incompatible"):
		invalidErr = m.invalidVersion(v, "+incompatible suffix not allowed: major version %s is compatible",
			semver.Major(v))
	}

	// A query for an exact version must not resolve to another version, as it would if a branch
	// were named v1.2.0. This error takes precedence over invalidErr.
	isExactQuery := query != "" && query == module.CanonicalVersion(query)
	if isExactQuery && plain != base {
		return "", m.invalidVersion(query, "resolves to version %s (%s is not a tag)", v, plain)
	}
	return v, invalidErr
}

// pseudoBase returns the base for a commit's pseudo-version: the highest version tagged on any of
// its ancestors, or "" if there is none.
func (m *mod) pseudoBase(ctx context.Context, c *commit, query string, retracted func(string) bool) (string, error) {
	var tags []string
	for _, tag := range m.tags(m.tagPrefix() + "v") {
		v, _ := m.versionOfTag(tag)
		if v == "" || retracted(v) {
			continue
		}

		ok, err := m.canHaveVersion(ctx, c, v, query)
		if err != nil {
			return "", err
		}
		if ok {
			tags = append(tags, tag)
		}
	}

	tags, err := m.ancestorTags(ctx, c.hash, tags)
	if err != nil {
		return "", err
	}

	highest := ""
	for _, tag := range tags {
		if v, _ := m.versionOfTag(tag); semver.Compare(v, highest) > 0 {
			highest = v
		}
	}
	return highest, nil
}

// checkPseudo checks that a pseudo-version matches its commit, and that its base tag is an
// ancestor. Otherwise a client could invent a version that is higher than all others.
func (m *mod) checkPseudo(ctx context.Context, c *commit, v string) error {
	invalid := func(format string, args ...any) error {
		return m.invalidVersion(v, "invalid pseudo-version: "+format, args...)
	}

	rev, err := module.PseudoVersionRev(v)
	if err != nil {
		return m.invalidVersion(v, "%v", err)
	}
	if short := c.short(); rev != short {
		switch {
		case strings.HasPrefix(rev, short):
			return invalid("revision is longer than canonical (expected %s)", short)
		case strings.HasPrefix(short, rev):
			return invalid("revision is shorter than canonical (expected %s)", short)
		}
		return invalid("does not match short name of revision (expected %s)", short)
	}

	t, err := module.PseudoVersionTime(v)
	if err != nil {
		return m.invalidVersion(v, "%v", err)
	}
	if !t.Equal(c.time) {
		return invalid("does not match version-control timestamp (expected %s)",
			c.time.Format(module.PseudoVersionTimestampFormat))
	}

	base, err := module.PseudoVersionBase(strings.TrimSuffix(v, "+incompatible"))
	if err != nil {
		return m.invalidVersion(v, "%v", err)
	}
	if base == "" {
		if m.major == "" && semver.Major(v) == "v1" {
			return invalid("major version without preceding tag must be v0, not v1")
		}
		return nil
	}

	var tags []string
	for _, tag := range m.tags(m.tagPrefix() + base) {
		if semver.Compare(tag[len(m.tagPrefix()):], base) == 0 {
			tags = append(tags, tag)
		}
	}
	switch {
	case slices.Contains(c.tags, m.tagPrefix()+base):
		return invalid("tag (%s) found on revision %s is already canonical, "+
			"so should not be replaced with a pseudo-version derived from that tag", m.tagPrefix()+base, rev)
	case len(tags) == 0:
		return invalid("preceding tag (%s) not found", base)
	}

	found, err := m.ancestorTags(ctx, c.hash, tags)
	if err == nil && len(found) == 0 {
		return invalid("revision %s is not a descendent of preceding tag (%s)", rev, tags[len(tags)-1])
	}
	return err
}
