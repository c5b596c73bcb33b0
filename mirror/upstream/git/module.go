package git

import (
	"context"
	"fmt"
	"path"
	"strings"
	"time"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
)

// mod is a module in a repository. Its methods map between git commits and module versions,
// following the rules of the go command (go.dev/ref/mod#vcs).
//
// To resolve example.com/m/sub@v1.2.0, a mod finds the commit tagged sub/v1.2.0, checks that
// sub/go.mod there has a matching major version, and builds the .info file. A commit without a
// suitable tag gets a pseudo-version based on the highest tag among its ancestors.
//
// In all methods, query is the revision that the client requested: a version, tag, branch or hash,
// or "" for @latest.
type mod struct {
	view
	path string
	// dir is the module's directory in the repository, or "" for the root. A module with a major
	// version suffix may instead be in a subdirectory of dir, such as v2.
	dir    string
	major  string // the path's major version suffix: "/v2", or ".v2" for gopkg.in
	root   string // the module path of the repository's root
	isRoot bool   // whether the module path is that of the repository root
	detour

	asOf time.Time // when the refs were known to be current
}

// module returns the module with the given path in the repository.
func (v view) module(modulePath string, p Place) (*mod, error) {
	root := p.Root
	prefix, major, ok := module.SplitPathVersion(modulePath)
	inRepository := modulePath == root || isWithin(prefix, root)
	if !ok || !inRepository {
		return nil, notFound("%s cannot be the path of a module in the repository of %s", modulePath, root)
	}

	m := &mod{view: v, path: modulePath, major: major, root: root, isRoot: modulePath == root}
	if !m.isRoot {
		m.dir = strings.Trim(strings.TrimPrefix(prefix, root), "/")
	}
	m.dir = path.Join(m.dir, p.Dir) // in the same order as the go command joins them
	m.detour = m.findDetour()
	return m, nil
}

// tagPrefix returns the text that precedes the version in the module's tags, such as "sub/".
func (m *mod) tagPrefix() string {
	if m.dir == "" {
		return ""
	}
	return m.dir + "/"
}

// invalidVersion returns the error for a version that the module cannot have.
func (m *mod) invalidVersion(version, format string, args ...any) error {
	return fmt.Errorf("%s@%s: invalid version: %w", m.path, version, notFound(format, args...))
}

// rev returns the tag or hash for a version. It returns any other query unchanged.
func (m *mod) rev(query string) string {
	if !semver.IsValid(query) {
		return query
	}
	if module.IsPseudoVersion(query) {
		rev, _ := module.PseudoVersionRev(query)
		return rev
	}
	return m.tagPrefix() + strings.TrimSuffix(query, "+incompatible")
}

// locate returns the directory of the module in a commit, and its go.mod, which is nil if none is
// needed. Only the major version in the go.mod must match the path, because a fork that is used
// with replace keeps the original path.
func (m *mod) locate(ctx context.Context, c *commit, version string) (dir string, gomod *modFile, err error) {
	rev := m.rev(version)
	invalid := func(format string, args ...any) (string, *modFile, error) {
		return "", nil, m.invalidVersion(version, "%s at revision %s", fmt.Sprintf(format, args...), rev)
	}

	name := path.Join(m.dir, "go.mod")
	gomod, err = m.repo.modFile(ctx, c.hash, name)
	if err != nil {
		return "", nil, err
	}
	declared := gomod.path()
	forksGopkgIn := m.major == "" && strings.HasPrefix(declared, "gopkg.in/") // go.dev/issue/34254
	dirMatches := gomod != nil && (matchesMajor(declared, m.major) || forksGopkgIn)

	// A module whose path ends with /v2 can also be in the subdirectory v2.
	mayUseSubdir := m.major != "" && !m.isRoot && m.major[0] == '/'
	basePath := strings.TrimSuffix(m.path, m.major)
	if mayUseSubdir {
		subdir := path.Join(m.dir, m.major[1:])
		subdirMod, err := m.repo.modFile(ctx, c.hash, path.Join(subdir, "go.mod"))
		if err != nil {
			return "", nil, err
		}

		if subdirMod != nil {
			subdirMatches := matchesMajor(subdirMod.path(), m.major)
			switch {
			case subdirMatches && dirMatches:
				return invalid("%s/%s and ...%s/go.mod both have ...%s module paths", basePath, name, m.major, m.major)
			case subdirMatches:
				return subdir, subdirMod, nil
			case subdirMod.tooLarge():
				return invalid("%s/%s/go.mod is larger than %d MiB", m.root, subdir, artifact.MaxMod>>20)
			case subdirMod.path() == "":
				return invalid("%s/%s/go.mod is missing module path", m.root, subdir)
			}
			return invalid("%s/%s/go.mod has non-...%s module path %q", m.root, subdir, m.major, subdirMod.path())
		}
	}

	if gomod != nil {
		switch {
		case dirMatches:
			return m.dir, gomod, nil
		case gomod.tooLarge():
			return invalid("%s is larger than %d MiB", name, artifact.MaxMod>>20)
		case declared == "":
			return invalid("%s is missing module path", name)
		case m.major != "":
			return invalid("%s has non-...%s module path %q", name, m.major, declared)
		}
		return invalid("%s has post-%s module path %q", name, semver.Major(version), declared)
	}

	switch {
	case m.dir == "" && !strings.HasPrefix(m.major, "/"):
		// A module at the repository root needs no go.mod unless its path ends in /vN. A path
		// ending in /vN needs a go.mod even if "vN" is the name of the repository.
		return "", nil, nil
	case mayUseSubdir:
		return invalid("missing %s/go.mod and ...%s/go.mod", basePath, m.major)
	}
	return invalid("missing %s/go.mod", m.path)
}

// matchesMajor reports whether the module path declared in a go.mod is compatible with the given
// major version suffix.
func matchesMajor(declared, major string) bool {
	_, declaredMajor, ok := module.SplitPathVersion(declared)
	if declared == "" || !ok {
		return false
	}

	if major == "" {
		v := module.PathMajorPrefix(declaredMajor)
		return v == "" || v == "v0" || v == "v1"
	}
	return declaredMajor != "" && declaredMajor[1:] == major[1:]
}

// revision holds everything needed to produce the .info, go.mod and zip of a version.
type revision struct {
	info        *info
	commit      *commit
	dir         string    // the module's directory in the commit
	requestedAt time.Time // the zip needs no newer refs than a request at this time
	burst       *burst    // the burst that the request has joined, if any
	gomod       []byte
	file        *modFile // the parsed go.mod; nil if the repository has none
	// filesErr is the error to return for go.mod and zip requests if the requested version resolved
	// to a different one, such as v2.0.0 to v2.0.0+incompatible.
	filesErr error
}

// resolve returns the revision of a canonical version.
func (m *mod) resolve(ctx context.Context, version string) (*revision, error) {
	c, err := m.find(ctx, m.rev(version))
	if err != nil {
		return nil, fmt.Errorf("%s@%s: invalid version: %w", m.path, version, err)
	}

	rev := &revision{commit: c}
	if rev.info, err = m.info(ctx, c, version); err != nil {
		return nil, err
	}
	if rev.info.Version != version {
		rev.filesErr = m.invalidVersion(version, "resolves to version %s", rev.info.Version)
		return rev, nil
	}

	if rev.dir, rev.file, err = m.locate(ctx, c, version); err != nil {
		return nil, err
	}

	// These checks are for private modules. Public ones are verified against the checksum database.
	if m.repo.source.public == nil {
		if err := m.checkRemoved(ctx, c, version); err != nil {
			return nil, err
		}
		if err := m.checkSpelling(ctx, rev.file.path(), version); err != nil {
			return nil, err
		}
	}

	switch {
	case rev.file == nil:
		rev.gomod = fmt.Appendf(nil, "module %s\n", modfile.AutoQuote(m.path))
	case rev.file.data != nil:
		rev.gomod = rev.file.data
	default:
		rev.gomod, err = m.repo.readBlob(ctx, rev.file.blob)
	}
	return rev, err
}
