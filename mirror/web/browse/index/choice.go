package index

import (
	"slices"
	"strings"

	"modmirror/mirror/artifact/gomod"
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

// candidates returns the versions of e that have a zip, in the web pages' order of preference. That
// is newest first, except that retracted versions follow the others. If the module has a go.mod,
// +incompatible versions come last.
func (x *Index) candidates(s *state, e *entry) []*version {
	x.mu.Lock()
	retracted := s.retracted[e]
	hasGoMod := e.newestGoMod != nil
	x.mu.Unlock()

	penalty := func(v *version) int {
		switch {
		case hasGoMod && v.isIncompatible():
			return 2
		case retracted.Contains(v.name):
			return 1
		}
		return 0
	}

	all := slices.DeleteFunc(x.versionsOf(e), func(v *version) bool { return v.gone.Load() || !v.hasZip.Load() })
	slices.SortStableFunc(all, func(a, b *version) int { return penalty(a) - penalty(b) })
	return all
}
