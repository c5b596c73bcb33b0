package artifact

import (
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// ParseList returns the versions in b, an upstream's /@v/list response for the module path, sorted
// and without duplicates. Each line has a version and an optional RFC 3339 time. Like the go
// command, ParseList skips pseudo-versions and versions that are not valid for path. The result is
// never nil.
func ParseList(b []byte, path string) []string {
	return validTags(path, func(yield func(string) bool) {
		for line := range strings.Lines(string(b)) {
			if fields := strings.Fields(line); len(fields) > 0 && !yield(fields[0]) {
				return
			}
		}
	})
}

// ValidTags is like [ParseList], for versions that another mirror has sent as values.
func ValidTags(versions []string, path string) []string {
	return validTags(path, slices.Values(versions))
}

func validTags(path string, versions iter.Seq[string]) []string {
	list := []string{}
	if module.CheckPath(path) != nil {
		return list
	}

	_, major, _ := module.SplitPathVersion(path)
	for v := range versions {
		isTag := v != "" && module.CanonicalVersion(v) == v && !module.IsPseudoVersion(v)
		if isTag && module.CheckPathMajor(v, major) == nil {
			list = append(list, strings.Clone(v))
		}
	}

	SortVersions(list)
	return slices.Compact(list)
}

// NewestPseudoVersion returns the newest pseudo-version in b, an upstream's /@v/list response for
// the module path, or "" if there is none. The go command uses that version if the upstream has no
// @latest. If a line includes a timestamp, it overrides the time encoded in the pseudo-version.
func NewestPseudoVersion(b []byte, path string) string {
	var best string
	var bestTime time.Time
	for line := range strings.Lines(string(b)) {
		fields := strings.Fields(line)
		if len(fields) == 0 || !module.IsPseudoVersion(fields[0]) {
			continue
		}
		if module.CanonicalVersion(fields[0]) != fields[0] || module.Check(path, fields[0]) != nil {
			continue
		}

		t, err := module.PseudoVersionTime(fields[0])
		if len(fields) > 1 {
			t, err = time.Parse(time.RFC3339, fields[1])
		}
		if err == nil && t.After(bestTime) {
			best, bestTime = fields[0], t
		}
	}

	return strings.Clone(best)
}

// FormatList returns the body of a /@v/list response, one version per line. The result is never
// nil.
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

// HighestThatFit returns the last of the sorted versions that fit into a list of size bytes.
func HighestThatFit(versions []string, size int) []string {
	first := len(versions)
	for first > 0 && size > len(versions[first-1]) {
		first--
		size -= len(versions[first]) + 1
	}
	return versions[first:]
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
	if !ok {
		return k
	}
	if suffix := strings.IndexAny(rest, "-+"); suffix >= 0 {
		rest = rest[:suffix] // drop the prerelease and build metadata
	}

	for i := range k.numbers {
		var digits string
		digits, rest, _ = strings.Cut(rest, ".")
		n, err := strconv.ParseUint(digits, 10, 64)
		if err != nil {
			return k
		}
		k.numbers[i] = n
	}

	k.ok = semver.IsValid(v)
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
