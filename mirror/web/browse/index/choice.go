package index

import (
	"iter"
	"maps"
	"slices"
	"strings"

	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/artifact/modquery"
)

const maxRetractionBytes = 16 << 10 // a module's retractions are ignored if they exceed this size

func (v *version) isIncompatible() bool { return strings.HasSuffix(v.name, "+incompatible") }

// recordRetractions records the retractions in f if it is the module's newest go.mod so far. It
// ignores the synthetic go.mod of a version that has no real one. The caller must hold Index.mu.
func (s *state) recordRetractions(v *version, f *gomod.File) {
	e := v.entry
	isGenerated := f.Go == "" && len(f.Require)+len(f.Retract) == 0
	if isGenerated || v.isIncompatible() {
		return
	}
	if e.newestGoMod != nil && newestFirst(v, e.newestGoMod) > 0 {
		return
	}

	e.newestGoMod = v
	delete(s.retracted, e)
	if len(f.Retract) > 0 && f.Retract.Size() <= maxRetractionBytes {
		s.retracted[e] = f.Retract
	}

	// The new go.mod may change which version is preferred, so queue the module for indexing again
	// if it is already indexed or queued.
	if e.packages.Load() != noPackages || s.pending[e] > 0 {
		s.pending[e]++
	}
}

// candidates yields the versions of e that have a zip. Each is the one that the go command would
// select without those before it. Retracted versions come last.
func (x *Index) candidates(s *state, e *entry) iter.Seq[*version] {
	x.mu.Lock()
	goMod := modquery.GoMod{Exists: e.newestGoMod != nil, Retract: s.retracted[e]}
	x.mu.Unlock()

	left := map[string]*version{}
	for _, v := range x.versionsOf(e) {
		if !v.gone.Load() && v.hasZip.Load() {
			left[v.name] = v
		}
	}

	c := modquery.Candidates{Path: e.path, GoMod: func(string) (modquery.GoMod, error) { return goMod, nil }}
	return func(yield func(*version) bool) {
		for len(left) > 0 {
			c.Versions = slices.Collect(maps.Keys(left))
			name, _ := modquery.Select(c, modquery.LatestQuery) // c.GoMod never fails
			if name == "" {
				goMod.Retract = nil
			} else if !yield(left[name]) {
				return
			}
			delete(left, name)
		}
	}
}
