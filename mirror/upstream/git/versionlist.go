package git

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// versions returns the module's tagged versions in ascending order.
func (m *mod) versions(ctx context.Context) ([]string, error) {
	var list, incompatible []string
	for _, tag := range m.tags(m.tagPrefix()) {
		v := tag[len(m.tagPrefix()):]
		if v == "" || v != semver.Canonical(v) || module.IsPseudoVersion(v) {
			continue
		}

		switch {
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
		if !has {
			for _, v := range incompatible[:n] {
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

// newestOf returns the highest release in a sorted list, or else the highest prerelease, or "". It
// ignores the versions for which skip returns true.
func newestOf(versions []string, skip func(string) bool) (newest string) {
	for _, v := range versions {
		hasRelease := newest != "" && semver.Prerelease(newest) == ""
		if !skip(v) && (semver.Prerelease(v) == "" || !hasRelease) {
			newest = v
		}
	}
	return newest
}
