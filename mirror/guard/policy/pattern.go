package policy

import (
	"strings"

	"modmirror/mirror/artifact/names"
)

// entry pairs a rule with one of its module path patterns.
type entry struct {
	*rule
	pattern string         // the pattern as written in the policy
	glob    *names.Pattern // the compiled pattern, or nil if it has no wildcard
}

// index groups patterns by their canonical path prefix before the first wildcard, so that lookups
// stay fast even with a long allow list.
type index map[string][]entry

func (x index) add(p names.Pattern, r *rule) {
	e := entry{rule: r, pattern: p.String()}
	if p.IsGlob() {
		e.glob = &p
	}
	x[p.Prefix()] = append(x[p.Prefix()], e)
}

// find appends the entries that match a module path, the most specific first.
func (x index) find(found []entry, modulePath names.Path) []entry {
	if len(x) == 0 {
		return found
	}

	// Look up the path, then each of its parents, and finally the empty prefix.
	for key := names.Canonical(string(modulePath)); ; key = key[:max(strings.LastIndexByte(key, '/'), 0)] {
		for _, e := range x[key] {
			if e.glob == nil || e.glob.Matches(modulePath) {
				found = append(found, e)
			}
		}
		if key == "" {
			return found
		}
	}
}

func (x index) has(modulePath names.Path) bool {
	var room [4]entry
	return len(x.find(room[:0], modulePath)) > 0
}
