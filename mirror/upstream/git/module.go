package git

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
)

// This file maps between git commits and module versions, following the rules of the go command
// (go.dev/ref/mod#vcs). To resolve example.com/m/sub@v1.2.0, it finds the commit tagged sub/v1.2.0,
// checks that sub/go.mod there has a matching major version, and builds the .info file. A commit
// without a suitable tag gets a pseudo-version based on the highest tag among its ancestors.
//
// Throughout the file, a parameter named "asked" is the client's query: a version, tag, branch or
// hash, or "" for @latest.

// origin is the Origin field of a .info file, in the go command's format.
type origin struct {
	VCS       string `json:",omitempty"`
	URL       string `json:",omitempty"`
	Subdir    string `json:",omitempty"`
	Hash      string `json:",omitempty"`
	TagPrefix string `json:",omitempty"`
	TagSum    string `json:",omitempty"`
	Ref       string `json:",omitempty"`

	// The remaining fields are set only for private modules. The go command ignores them.
	ReadAs   string `json:",omitempty"` // the module's path in the repository that was actually read
	Vanity   bool   `json:",omitempty"`
	Spelling string `json:",omitempty"` // the module path in go.mod, if it differs only in case
}

// info is the content of a .info file.
type info struct {
	Version string
	Time    time.Time
	Origin  *origin `json:",omitempty"`
}

// mod is a module in a repository.
type mod struct {
	view
	path string
	// dir is the module's directory in the repository, or "" for the root. A module with a major
	// version suffix may instead be in a subdirectory of dir, such as v2.
	dir   string
	major string // the path's major version suffix: "/v2", or ".v2" for gopkg.in
	root  string // the module path of the repository's root
	isTop bool   // whether the module path is that of the repository root
	detour
}

// module returns the module with the given path in the repository.
func (v view) module(modulePath string, p Place) (*mod, error) {
	root := p.Root
	prefix, major, ok := module.SplitPathVersion(modulePath)
	inRepository := modulePath == root || isWithin(prefix, root)
	if !ok || !inRepository {
		return nil, absent("%s cannot be the path of a module in the repository of %s", modulePath, root)
	}

	m := &mod{view: v, path: modulePath, major: major, root: root, isTop: modulePath == root}
	if !m.isTop {
		m.dir = strings.Trim(strings.TrimPrefix(prefix, root), "/")
	}
	m.dir = path.Join(m.dir, p.Dir) // in the same order as the go command joins them
	m.detour = m.findDetour()
	return m, nil
}

func (m *mod) tagPrefix() string {
	if m.dir == "" {
		return ""
	}
	return m.dir + "/"
}

// invalidVersion returns the error for a version that the module cannot have.
func (m *mod) invalidVersion(version, format string, args ...any) error {
	return fmt.Errorf("%s@%s: invalid version: %w", m.path, version, absent(format, args...))
}

// absent returns an error that matches [fs.ErrNotExist], but has only the given text.
func absent(format string, args ...any) error { return absentError(fmt.Sprintf(format, args...)) }

type absentError string

func (e absentError) Error() string { return string(e) }
func (absentError) Unwrap() error   { return fs.ErrNotExist }

// versions returns the versions that have a tag, in order.
func (m *mod) versions(ctx context.Context) ([]string, error) {
	var list, incompatible []string
	for _, tag := range m.tags(m.tagPrefix()) {
		v := tag[len(m.tagPrefix()):]
		switch {
		case v == "" || v != semver.Canonical(v) || module.IsPseudoVersion(v):
		case module.CheckPathMajor(v, m.major) == nil:
			list = append(list, v)
		case m.dir == "" && m.major == "" && semver.Compare(v, "v2.0.0-0") >= 0:
			incompatible = append(incompatible, v)
		}
	}
	semver.Sort(list)
	semver.Sort(incompatible)

	if len(incompatible) == 0 {
		return list, nil
	}
	if len(list) > 0 {
		// Once a module has a go.mod, +incompatible versions are not listed (go.dev/issue/34189).
		if has, err := m.hasGoMod(ctx, list[len(list)-1]); has || err != nil {
			return list, err
		}
	}

	// List the +incompatible versions of a major version only if its highest version has no go.mod.
	for len(incompatible) > 0 {
		major := semver.Major(incompatible[0])
		n := slices.IndexFunc(incompatible, func(v string) bool { return semver.Major(v) != major })
		if n < 0 {
			n = len(incompatible)
		}

		has, err := m.hasGoMod(ctx, incompatible[n-1])
		if err != nil {
			return nil, err
		}
		for _, v := range incompatible[:n] {
			if !has {
				list = append(list, v+"+incompatible")
			}
		}
		incompatible = incompatible[n:]
	}
	return list, nil
}

// hasGoMod reports whether a tag has a go.mod at the root of the repository.
func (m *mod) hasGoMod(ctx context.Context, tag string) (bool, error) {
	c, err := m.find(ctx, tag)
	if err != nil {
		return false, err
	}
	f, err := m.repo.modFile(ctx, c.hash, "go.mod")
	return f != nil, err
}

// rev returns the tag or hash for a version. It returns any other query unchanged.
func (m *mod) rev(asked string) string {
	if !semver.IsValid(asked) {
		return asked
	}
	if module.IsPseudoVersion(asked) {
		rev, _ := module.PseudoVersionRev(asked)
		return rev
	}
	return m.tagPrefix() + strings.TrimSuffix(asked, "+incompatible")
}

// stat resolves a version, tag, branch or commit and returns its .info data.
func (m *mod) stat(ctx context.Context, asked string) (*info, error) {
	c, err := m.find(ctx, m.rev(asked))
	if err != nil {
		return nil, fmt.Errorf("%s@%s: invalid version: %w", m.path, asked, err)
	}
	return m.info(ctx, c, asked)
}

// latest returns the info for the newest commit on the default branch.
func (m *mod) latest(ctx context.Context) (*info, error) {
	c, err := m.find(ctx, "HEAD")
	if err != nil {
		return nil, fmt.Errorf("%s: no commits: %w", m.path, err)
	}
	c.ref = "HEAD"
	return m.info(ctx, c, "")
}

// info builds the .info for a commit. The asked argument is the client's query, or "" for @latest.
func (m *mod) info(ctx context.Context, c *commit, asked string) (*info, error) {
	version, err := m.version(ctx, c, asked)
	if err != nil {
		return nil, err
	}

	o := &origin{VCS: "git", URL: m.repo.url, Subdir: m.dir, Hash: c.hash, Ref: c.ref}
	if module.IsPseudoVersion(version) && (version != asked || !strings.HasPrefix(version, "v0.0.0-")) {
		o.TagPrefix = m.tagPrefix()
		if m.major != "" {
			o.TagPrefix += m.major[1:] + "."
		}
		o.TagSum = m.tagSum(o.TagPrefix)
	}

	_, f, err := m.locate(ctx, c, version)
	if err != nil {
		return nil, err
	}

	o.ReadAs = m.readAs
	o.Vanity = m.isVanity(f.path())
	o.Spelling = m.respelled(f.path())
	return &info{version, c.time, o}, nil
}

// permanent returns a copy of i without the fields that can change over time. These are TagPrefix
// and TagSum, and Ref for a pseudo-version.
func (i *info) permanent() *info {
	o := *i.Origin
	o.TagPrefix, o.TagSum = "", ""
	if module.IsPseudoVersion(i.Version) {
		o.Ref = ""
	}
	return &info{i.Version, i.Time, &o}
}

// JSON returns the info as the go command writes it.
func (i *info) JSON() []byte {
	b, err := json.Marshal(i)
	if err != nil {
		// This cannot happen: timeOf has validated the year, and no other field can fail to encode.
		panic(err)
	}
	return b
}

// version returns the module version for a commit. It prefers the version that the client asked
// for, then the commit's highest tag, and otherwise builds a pseudo-version.
func (m *mod) version(ctx context.Context, c *commit, asked string) (string, error) {
	if module.IsPseudoVersion(asked) {
		v, err := m.checkVersion(ctx, c, asked, asked)
		if err == nil {
			err = m.checkPseudo(ctx, c, asked)
		}
		return v, err
	}

	// If the query names a version tag, the retractions need not be read.
	if tag, ok := strings.CutPrefix(c.ref, "refs/tags/"); ok && tag == m.rev(asked) {
		if v, canonical := m.ofTag(tag); canonical {
			v, err := m.checkVersion(ctx, c, v, asked)
			if err == nil || !errors.Is(err, fs.ErrNotExist) {
				return v, err
			}
		}
	}

	retracted, err := m.retracted(ctx)
	if err != nil {
		return "", err
	}

	highest, base := "", ""
	for _, tag := range c.tags {
		v, canonical := m.ofTag(tag)
		if asked != "" && semver.Compare(v, asked) == 0 {
			if canonical {
				return m.checkVersion(ctx, c, v, asked)
			}
			// The tag has build metadata. Since v1.0.0+a and v1.0.0+b can be different commits,
			// neither may be served as v1.0.0. Use it as the base of a pseudo-version instead.
			base = v
		}

		if canonical && semver.Compare(highest, v) < 0 && !retracted(v) {
			ok, err := m.canHave(ctx, c, v, asked)
			if err != nil {
				return "", err
			}
			if ok {
				highest = v
			}
		}
	}

	if highest != "" {
		return m.checkVersion(ctx, c, highest, asked)
	}

	if base == "" {
		if base, err = m.base(ctx, c, asked, retracted); err != nil {
			return "", err
		}
	}
	pseudo := module.PseudoVersion(module.PathMajorPrefix(m.major), base, c.time, c.short())
	return m.checkVersion(ctx, c, pseudo, asked)
}

// base returns the base for a commit's pseudo-version: the highest version tagged on any of its
// ancestors, or "" if there is none.
func (m *mod) base(ctx context.Context, c *commit, asked string, retracted func(string) bool) (string, error) {
	var tags []string
	for _, tag := range m.tags(m.tagPrefix() + "v") {
		v, _ := m.ofTag(tag)
		if v == "" || retracted(v) {
			continue
		}

		ok, err := m.canHave(ctx, c, v, asked)
		if err != nil {
			return "", err
		}
		if ok {
			tags = append(tags, tag)
		}
	}

	tags, err := m.ancestorTags(ctx, c.hash, tags)
	highest := ""
	for _, tag := range tags {
		if v, _ := m.ofTag(tag); semver.Compare(v, highest) > 0 {
			highest = v
		}
	}
	return highest, err
}

// ofTag returns the module version that a tag stands for, or "" if there is none. It also reports
// whether the tag has that version in canonical form.
func (m *mod) ofTag(tag string) (v string, canonical bool) {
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

// canHave reports whether v is a valid version for the module path at this commit, possibly as
// +incompatible.
func (m *mod) canHave(ctx context.Context, c *commit, v, asked string) (bool, error) {
	if module.MatchPathMajor(v, m.major) {
		return true, nil
	}
	return m.canBeIncompatible(ctx, c, v, asked)
}

// canBeIncompatible reports whether a commit can have a version such as v2.0.0+incompatible.
// Neither the root nor v2/ may have a go.mod.
func (m *mod) canBeIncompatible(ctx context.Context, c *commit, v, asked string) (bool, error) {
	if m.dir != "" || m.major != "" {
		return false, nil
	}

	files := []string{"go.mod"}
	// The go command accepts an explicit +incompatible in spite of v2/go.mod (go.dev/issue/51324).
	if !strings.HasSuffix(asked, "+incompatible") {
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
func (m *mod) checkVersion(ctx context.Context, c *commit, v, asked string) (string, error) {
	if _, _, err := m.locate(ctx, c, v); err != nil {
		return "", err
	}

	plain := strings.TrimSuffix(asked, "+incompatible")
	if v == plain {
		v = asked
	}
	base := strings.TrimSuffix(v, "+incompatible")

	var wrong error
	switch {
	case !module.MatchPathMajor(base, m.major):
		ok, err := m.canBeIncompatible(ctx, c, base, asked)
		switch {
		case err != nil:
			return "", err
		case ok:
			v = base + "+incompatible"
		case m.major != "":
			wrong = m.invalidVersion(v, "module path includes a major version suffix, so major version must match")
		default:
			wrong = m.invalidVersion(v, "module contains a go.mod file, so module path must match major version (%q)",
				path.Join(m.path, semver.Major(v)))
		}
	case strings.HasSuffix(v, "+incompatible"):
		wrong = m.invalidVersion(v, "+incompatible suffix not allowed: major version %s is compatible", semver.Major(v))
	}

	if asked != "" && asked == module.CanonicalVersion(asked) && plain != base {
		return "", m.invalidVersion(asked, "resolves to version %s (%s is not a tag)", v, plain)
	}
	return v, wrong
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
	has, declared := gomod != nil, gomod.path()
	forksGopkgIn := m.major == "" && strings.HasPrefix(declared, "gopkg.in/") // go.dev/issue/34254
	fits := has && (isMajor(declared, m.major) || forksGopkgIn)

	// A module whose path ends with /v2 can also be in the subdirectory v2.
	inMajor := m.major != "" && !m.isTop && m.major[0] == '/'
	here := strings.TrimSuffix(m.path, m.major)
	if inMajor {
		dir := path.Join(m.dir, m.major[1:])
		below, err := m.repo.modFile(ctx, c.hash, path.Join(dir, "go.mod"))
		if err != nil {
			return "", nil, err
		}

		ok, theirs := below != nil, below.path()
		switch {
		case ok && isMajor(theirs, m.major) && fits:
			return invalid("%s/%s and ...%s/go.mod both have ...%s module paths", here, name, m.major, m.major)
		case ok && isMajor(theirs, m.major):
			return dir, below, nil
		case ok && below.tooLarge():
			return invalid("%s/%s/go.mod is larger than %d MiB", m.root, dir, artifact.MaxMod>>20)
		case ok && theirs == "":
			return invalid("%s/%s/go.mod is missing module path", m.root, dir)
		case ok:
			return invalid("%s/%s/go.mod has non-...%s module path %q", m.root, dir, m.major, theirs)
		}
	}

	switch {
	case fits:
		return m.dir, gomod, nil
	case has && gomod.tooLarge():
		return invalid("%s is larger than %d MiB", name, artifact.MaxMod>>20)
	case has && declared == "":
		return invalid("%s is missing module path", name)
	case has && m.major != "":
		return invalid("%s has non-...%s module path %q", name, m.major, declared)
	case has:
		return invalid("%s has post-%s module path %q", name, semver.Major(version), declared)
	case m.dir == "" && !strings.HasPrefix(m.major, "/"):
		// A module at the repository root needs no go.mod unless its path ends in /vN. That
		// exception applies even if "vN" is the name of the repository.
		return "", nil, nil
	case inMajor:
		return invalid("missing %s/go.mod and ...%s/go.mod", here, m.major)
	}
	return invalid("missing %s/go.mod", m.path)
}

// isMajor reports whether the module path declared in a go.mod is compatible with the given major
// version suffix.
func isMajor(declared, major string) bool {
	_, theirs, ok := module.SplitPathVersion(declared)
	if declared == "" || !ok {
		return false
	}

	if major == "" {
		v := module.PathMajorPrefix(theirs)
		return v == "" || v == "v0" || v == "v1"
	}
	return theirs != "" && theirs[1:] == major[1:]
}

// retracted returns a function that reports whether a version is retracted. Retractions are read
// from the newest version that is not +incompatible.
func (m *mod) retracted(ctx context.Context) (func(string) bool, error) {
	none := func(string) bool { return false }
	versions, err := m.versions(ctx)
	if err != nil {
		return nil, err
	}

	newest := newestOf(versions, func(v string) bool { return strings.HasSuffix(v, "+incompatible") })
	if newest == "" {
		return none, nil
	}

	var gomod *modFile
	c, err := m.find(ctx, m.rev(newest))
	if err == nil {
		_, gomod, err = m.locate(ctx, c, newest)
	}
	if errors.Is(err, fs.ErrNotExist) || err == nil && gomod == nil {
		return none, nil
	}
	if err != nil {
		return nil, err
	}
	return gomod.retract.Contains, nil
}

// newestOf returns the highest release in a sorted list, or else the highest prerelease, or "".
func newestOf(versions []string, skip func(string) bool) (newest string) {
	for _, v := range versions {
		hasRelease := newest != "" && semver.Prerelease(newest) == ""
		if !skip(v) && (semver.Prerelease(v) == "" || !hasRelease) {
			newest = v
		}
	}
	return newest
}

// revision holds everything needed to produce the .info, go.mod and zip of a version.
type revision struct {
	info   *info
	commit *commit
	dir    string    // the module's directory in the commit
	since  time.Time // the version was resolved using refs listed after this time
	gomod  []byte
	file   *modFile // the parsed go.mod; nil if the repository has none
	// noFiles is the error to return for go.mod and zip requests if the requested version resolved
	// to a different one, such as v2.0.0 to v2.0.0+incompatible.
	noFiles error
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
		rev.noFiles = m.invalidVersion(version, "resolves to version %s", rev.info.Version)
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
