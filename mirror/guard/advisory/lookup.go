package advisory

import (
	"maps"
	"slices"
	"strings"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/artifact/toolchain"
)

// Has reports whether id is the advisory's ID or one of its aliases, ignoring case.
func (a *Advisory) Has(id string) bool {
	isID := func(s string) bool { return strings.EqualFold(s, id) }
	return isID(a.ID) || slices.ContainsFunc(a.Aliases, isID)
}

// Concerns reports whether the advisory is about any version of a module.
func (a *Advisory) Concerns(path string) bool {
	return slices.Contains(a.modules, names.Canonical(path)) || path == toolchain.Path && slices.Contains(a.modules, stdlib)
}

// Lookup returns the advisories with the given ID or alias that a client may see. If partial is true,
// one of them has a malformed path or version, so some affected versions may go undetected.
func (s *Feeds) Lookup(rights Rights, id string) (found []*Advisory, partial bool) {
	for _, source := range s.sources() {
		x := s.Index(source)
		if x == nil {
			continue
		}

		for _, p := range x.all {
			if p.has(id) && !rights.hides(p.unpack()) {
				found = append(found, p.unpack())
				partial = partial || p.malformed
			}
		}
	}
	return found, partial
}

// has is like [Advisory.Has], but avoids unpacking the advisory.
func (p *packedAdvisory) has(id string) bool {
	line := 0
	for text := range strings.SplitSeq(p.text, "\n") {
		line++
		if line != 2 && strings.EqualFold(text, id) { // the second line is the summary
			return true
		}
	}
	return false
}

// MarksMalware reports whether any feed has an advisory about a malicious module.
func (s *Feeds) MarksMalware() bool {
	return slices.ContainsFunc(s.sources(), func(source string) bool {
		x := s.Index(source)
		return x != nil && slices.ContainsFunc(x.all, func(p *packedAdvisory) bool { return p.malicious })
	})
}

// Modules returns the canonical paths that the feeds in use have advisories about, in no order.
func (s *Feeds) Modules() (paths []string) {
	for source := range *s.active.Load() {
		if x := s.Index(source); x != nil {
			paths = slices.AppendSeq(paths, maps.Keys(x.spans))
		}
	}
	return paths
}

// Names reports whether a feed has an advisory about any version of a module.
func (s *Feeds) Names(source, path string) bool { return s.Index(source).Names(path) }

// Names reports whether x has an advisory about any version of a module.
func (x *Index) Names(path string) bool {
	return x != nil && len(x.spans[names.Canonical(path)]) > 0
}
