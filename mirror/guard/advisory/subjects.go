package advisory

import (
	"maps"
	"slices"
	"strings"
)

// Subjects returns, sorted, each path on which [Rights.Hides] may have to decide for the feeds in use.
// Unlike [Feeds.Modules], it includes those of advisories that can match no version.
func (s *Feeds) Subjects() []string {
	paths := map[string]bool{}
	for _, source := range s.sources() {
		if x := s.Index(source); x != nil {
			x.addSubjects(paths)
		}
	}
	return slices.Sorted(maps.Keys(paths))
}

func (x *Index) addSubjects(paths map[string]bool) {
	for _, p := range x.all {
		for path := range strings.FieldsSeq(p.modules) {
			paths[path] = true
		}
	}
	if x.vulndb == nil {
		return
	}

	all, err := x.vulndb.contents()
	if err != nil {
		return // ServeVulnDB serves nothing from this database
	}
	for _, modules := range all.affectedModules {
		for _, path := range modules {
			paths[path] = true
		}
	}
}
