package advisory

import (
	"slices"
	"strings"
)

// Has reports whether id is the id or an alias of a, in any case.
func (a *Advisory) Has(id string) bool {
	return strings.EqualFold(a.ID, id) || slices.ContainsFunc(a.Aliases, func(alias string) bool { return strings.EqualFold(alias, id) })
}

// Lookup returns the advisories of all feeds that have an id or alias.
// If partial is true, a feed gives versions for the id that cannot be compared.
func (s *Feeds) Lookup(id string) (found []*Advisory, partial bool) {
	for _, source := range s.sources() {
		x := s.Index(source)
		if x == nil {
			continue
		}

		for _, p := range x.all {
			if p.has(id) {
				found, partial = append(found, p.unpack()), partial || p.unreadable
			}
		}
	}
	return found, partial
}

// has is [Advisory.Has] without unpacking p.
func (p *packed) has(id string) bool {
	line := 0
	for text := range strings.SplitSeq(p.text, "\n") {
		if line++; line != 2 && strings.EqualFold(text, id) { // the second line is the summary
			return true
		}
	}
	return false
}

// MarksMalware reports whether any feed has an advisory about a malicious module.
func (s *Feeds) MarksMalware() bool {
	return slices.ContainsFunc(s.sources(), func(source string) bool {
		x := s.Index(source)
		return x != nil && slices.ContainsFunc(x.all, func(p *packed) bool { return p.malicious })
	})
}
