package artifact

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// ParseList returns the versions in an upstream's /@v/list of path, sorted and without duplicates.
// Each line has a version and an optional RFC 3339 time. Like the go command, ParseList skips
// pseudo-versions and versions that are not valid for path. The result is never nil.
func ParseList(b []byte, path string) []string {
	list := []string{}
	if module.CheckPath(path) != nil {
		return list
	}

	_, major, _ := module.SplitPathVersion(path)
	for line := range strings.Lines(string(b)) {
		f := strings.Fields(line)
		if len(f) == 0 || module.CanonicalVersion(f[0]) != f[0] || module.IsPseudoVersion(f[0]) {
			continue
		}
		if module.CheckPathMajor(f[0], major) == nil {
			list = append(list, strings.Clone(f[0]))
		}
	}

	SortVersions(list)
	return slices.Compact(list)
}

// NewestPseudoVersion returns the newest pseudo-version in an upstream's /@v/list of path, or "".
// The go command uses that version if the upstream has no @latest. A time on the line takes
// precedence over the time in the version.
func NewestPseudoVersion(b []byte, path string) string {
	best, bestTime := "", time.Time{}
	for line := range strings.Lines(string(b)) {
		f := strings.Fields(line)
		if len(f) == 0 || !module.IsPseudoVersion(f[0]) {
			continue
		}
		if module.CanonicalVersion(f[0]) != f[0] || module.Check(path, f[0]) != nil {
			continue
		}

		t, err := module.PseudoVersionTime(f[0])
		if len(f) > 1 {
			t, err = time.Parse(time.RFC3339, f[1])
		}
		if err == nil && t.After(bestTime) {
			best, bestTime = f[0], t
		}
	}

	return strings.Clone(best)
}

// FormatList returns the answer to /@v/list, one version per line. The result is never nil.
func FormatList(versions []string) []byte {
	size := 0
	for _, v := range versions {
		size += len(v) + 1
	}

	// Callers cache the result, so allocate no spare capacity.
	b := make([]byte, 0, size)
	for _, v := range versions {
		b = append(b, v...)
		b = append(b, '\n')
	}
	return b
}

// SortVersions sorts like [semver.Sort]. It parses each version only once, which is ten times
// faster for thousands of versions.
func SortVersions(versions []string) {
	keys := make([]sortKey, len(versions))
	for i, v := range versions {
		keys[i] = newSortKey(v)
	}

	slices.SortFunc(keys, sortKey.compare)
	for i, k := range keys {
		versions[i] = k.version
	}
}

// sortKey is a version with its parsed major, minor and patch numbers, which are enough to decide
// most comparisons.
type sortKey struct {
	version string
	numbers [3]uint64
	ok      bool // whether the version was parsed successfully
}

func newSortKey(v string) sortKey {
	k := sortKey{version: v}
	rest, ok := strings.CutPrefix(v, "v")
	for i := 0; i < 3 && ok; i++ {
		end := strings.IndexAny(rest, ".-+")
		if end < 0 {
			end = len(rest)
		}

		n, err := strconv.ParseUint(rest[:end], 10, 64)
		k.numbers[i] = n
		ok = err == nil
		if i < 2 { // a dot must follow the major and the minor number
			ok = ok && end < len(rest) && rest[end] == '.'
		}
		rest = rest[min(end+1, len(rest)):]
	}

	k.ok = ok && semver.IsValid(v)
	return k
}

func (k sortKey) compare(o sortKey) int {
	if k.ok && o.ok {
		if c := slices.Compare(k.numbers[:], o.numbers[:]); c != 0 {
			return c
		}
	}
	if c := semver.Compare(k.version, o.version); c != 0 {
		return c
	}
	return strings.Compare(k.version, o.version)
}
