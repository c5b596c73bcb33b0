package names

import (
	"slices"
	"strings"

	"golang.org/x/mod/module"
)

// Selector is a set of module versions. The zero Selector contains every version of every module.
type Selector struct {
	Patterns []Pattern // nil selects all modules
	Versions Range
}

// ParseSelector parses a comma-separated list of patterns and an optional range of versions:
//
//	github.com/acme/*,example.com/lib@>=v1.4.0 <v1.4.3
func ParseSelector(text string) (s Selector, err error) {
	list, versions, _ := strings.Cut(text, "@")
	list = strings.TrimSpace(list)
	if list != "" {
		for item := range strings.SplitSeq(list, ",") {
			p, err := ParsePattern(strings.TrimPrefix(strings.TrimSpace(item), "https://"))
			if err != nil {
				return Selector{}, err
			}
			s.Patterns = append(s.Patterns, p)
		}
	}

	s.Versions, err = ParseRange(versions)
	return s, err
}

// Contains reports whether s selects mv. A range can select a toolchain by its [Release] or by its
// module version, such as v0.0.1-go1.22.0.linux-amd64.
func (s Selector) Contains(mv module.Version) bool {
	folded := Fold(mv.Path)
	version := Release(mv)
	if strings.Contains(s.Versions.String(), "0.0.1-go") {
		version = mv.Version
	}
	return s.Versions.Contains(version) &&
		(s.Patterns == nil || slices.ContainsFunc(s.Patterns, func(p Pattern) bool { return p.Matches(folded) }))
}
