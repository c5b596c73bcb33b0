package export

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/cmd/internal/feature/bundle"
)

// version is a module version that has been selected for export.
type version struct {
	Module   module.Version
	Files    []file // the zip, if included, comes last
	Database string // the checksum database; empty for a private module
	ID       int64
	Record   []byte
}

func (v version) hasZip() bool { return v.Files[len(v.Files)-1].Offset == onNode }

// selection holds the versions and version lists chosen for an export. Only the module paths stay
// in memory. The rest is stored as JSON in an on-disk table, under these keys:
//
//	asked PATH@VERSION    the last request ([want]) for that version that the node answered
//	version PATH NUMBER   a [version]; among duplicates, the highest NUMBER wins
//	list PATH             the bundle files with the module's version list and @latest response
type selection struct {
	*bundle.Table
	modules        map[string]moduleSummary // by path
	describedCount int                      // number of versions that the node has described
	err            error                    // the first JSON encoding or decoding error
}

// moduleSummary describes the versions of one module.
type moduleSummary struct {
	rows  int32 // number of "version" keys that the module has in the table
	fresh bool  // at least one version was requested with [want.Fresh]
}

func newSelection(tempDir string) *selection {
	return &selection{Table: bundle.NewTable(tempDir), modules: map[string]moduleSummary{}}
}

// Err returns the first error in reading or writing the on-disk table. Callers must check it,
// because a failed read looks like a missing row.
func (s *selection) Err() error { return cmp.Or(s.Table.Err(), s.err) }

func (s *selection) put(key string, v any) {
	value, err := json.Marshal(v)
	s.err = cmp.Or(s.err, err)
	s.Put(key, value)
}

func (s *selection) get(key string, v any) bool {
	value, ok := s.Get(key)
	if ok {
		s.err = cmp.Or(s.err, json.Unmarshal(value, v))
	}
	return ok
}

func (s *selection) markDescribed(w bundle.Want) {
	s.describedCount++
	s.put("asked "+w.Module.String(), w)
}

func (s *selection) wantOf(mv module.Version) (w bundle.Want, asked bool) {
	asked = s.get("asked "+mv.String(), &w)
	return w, asked
}

// setList also selects the module, which may have no version in the bundle.
func (s *selection) setList(path string, files []file) {
	if _, isSelected := s.modules[path]; !isSelected {
		s.modules[path] = moduleSummary{}
	}
	s.put("list "+path, files)
}

func (s *selection) listOf(path string) (files []file) {
	s.get("list "+path, &files)
	return files
}

func versionKey(path string, row int32) string { return fmt.Sprintf("version %s %d", path, row) }

func (s *selection) add(v version, fresh bool) {
	path := v.Module.Path
	m := s.modules[path]
	s.put(versionKey(path, m.rows), v)
	s.modules[path] = moduleSummary{rows: m.rows + 1, fresh: m.fresh || fresh}
}

// paths returns the module paths, sorted.
func (s *selection) paths() []string { return slices.Sorted(maps.Keys(s.modules)) }

// versionsOf returns the versions of a module, sorted.
func (s *selection) versionsOf(path string) []version {
	byName := map[string]version{}
	for row := range s.modules[path].rows {
		var v version
		if s.get(versionKey(path, row), &v) {
			byName[v.Module.Version] = v
		}
	}
	return slices.SortedFunc(maps.Values(byName), func(a, b version) int {
		return semver.Compare(a.Module.Version, b.Module.Version)
	})
}
