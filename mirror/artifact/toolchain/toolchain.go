// Package toolchain names and orders Go toolchains (go.dev/doc/toolchain).
//
// Go 1.26.1 for Linux is the module version golang.org/toolchain@v0.0.1-go1.26.1.linux-amd64.
// Semantic versioning misorders these versions: it puts go1.9rc2 above go1.26.1.
package toolchain

import (
	"cmp"
	"go/version"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/module"
)

// Path is the path of the module whose versions are the toolchains.
const Path = "golang.org/toolchain"

const versionPrefix = "v0.0.1-"

// Toolchain is a release of Go for one platform.
type Toolchain struct {
	Release  string // such as go1.26.1
	Platform string // such as linux-amd64
}

var namePattern = regexp.MustCompile(`^(go[a-z0-9.]+)\.([a-z0-9]+-[a-z0-9]+)$`)

// Parse parses a name such as go1.26.1.linux-amd64, or the module version for that name.
func Parse(name string) (t Toolchain, ok bool) {
	m := namePattern.FindStringSubmatch(strings.TrimPrefix(name, versionPrefix))
	if m == nil || !version.IsValid(m[1]) {
		return t, false
	}
	return Toolchain{Release: m[1], Platform: m[2]}, true
}

func (t Toolchain) String() string { return t.Release + "." + t.Platform }

// Module returns the module version that contains t.
func (t Toolchain) Module() module.Version {
	return module.Version{Path: Path, Version: versionPrefix + t.String()}
}

// ParseList returns the toolchains in the module's version list, newest first.
func ParseList(list []byte) (all []Toolchain) {
	for v := range strings.FieldsSeq(string(list)) {
		if t, ok := Parse(v); ok {
			all = append(all, t)
		}
	}

	slices.SortFunc(all, func(a, b Toolchain) int {
		return cmp.Or(version.Compare(b.Release, a.Release), strings.Compare(a.String(), b.String()))
	})
	return slices.Compact(all)
}

// Releases returns the releases that a result of [ParseList] has for all the given platforms.
func Releases(all []Toolchain, platforms ...string) (releases []string) {
	listed := map[Toolchain]bool{}
	for _, t := range all {
		listed[t] = true
	}

	for _, t := range all {
		if !slices.ContainsFunc(platforms, func(p string) bool { return !listed[Toolchain{t.Release, p}] }) {
			releases = append(releases, t.Release)
		}
	}
	return slices.Compact(releases)
}

// IsStable reports whether a release is neither a beta nor a release candidate.
func IsStable(release string) bool { return strings.TrimRight(release, "0123456789.") == "go" }

// IsSeries reports whether name, such as go1.26, stands for a series of releases. Before Go 1.21,
// such a name was that of a release.
func IsSeries(name string) bool {
	return version.Lang(name) == name && version.Compare(name, "go1.21") >= 0
}

// First returns the first stable release of a series, and any other name unchanged.
func First(name string) string {
	if IsSeries(name) {
		return name + ".0"
	}
	return name
}

// Newest returns the newest stable release in a result of [Releases], or "" if there is none. A
// series other than "" limits the choice.
func Newest(releases []string, series string) string {
	for _, r := range releases {
		if IsStable(r) && (series == "" || version.Lang(r) == series) {
			return r
		}
	}
	return ""
}

// MaySwitchTo reports whether any go command downloads a toolchain to satisfy name. It switches
// only to a newer release, and Go 1.21.0 was the first that can switch.
func MaySwitchTo(name string) bool { return version.Compare(name, "go1.21.0") > 0 }

// Switch returns the release to which a go command switches if a dependency requires at least
// minimum, or "" if there is none (go.dev/doc/toolchain#switch). The candidates are the newest
// release of each series, back to the second stable one. The oldest sufficient candidate wins.
func Switch(releases []string, minimum string) (chosen string) {
	stable := 0
	for _, r := range releases {
		isCandidate := stable < 2 && version.Lang(r) != version.Lang(chosen)
		if !isCandidate || version.Compare(r, minimum) < 0 {
			continue
		}

		chosen = r
		if IsStable(r) {
			stable++
		}
	}
	return chosen
}
