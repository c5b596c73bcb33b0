package private

import (
	"fmt"
	"slices"
	"strings"
)

// Review describes the effect of one entry in the private module list, and which other entries it
// overrides.
type Review struct {
	Match     string
	Effect    string   // "public", "refused", "read by anyone" or "needs a permission"
	Overrides []string // the entries over which this one takes precedence for some modules
	Warning   string   // set if the entry never applies to any module, to explain why
}

// effects maps each strictness level to its [Review.Effect].
var effects = [...]string{
	levelPublic:     "public",
	levelAnyone:     "read by anyone",
	levelNeedsRight: "needs a permission",
	levelRefused:    "refused",
}

// Review describes the effect of each entry. It compares every pair of entries using example paths,
// so it takes quadratic time.
func (l *List) Review() (all []Review) {
	s := l.load()
	for i := range s.entries {
		e := &s.entries[i]
		r := Review{Match: e.Match, Effect: effects[e.strictness()], Warning: s.whyUnused(e)}
		for j := range s.entries {
			if o := &s.entries[j]; o != e && s.overrides(e, o) {
				r.Overrides = append(r.Overrides, o.Match)
			}
		}
		all = append(all, r)
	}
	return all
}

// overrides reports whether e takes precedence over o for some path that both match.
func (s *snapshot) overrides(e, o *entry) bool {
	both, ok := e.pattern.Intersect(o.pattern)
	return ok && slices.ContainsFunc(both.Examples(), func(path string) bool { return s.of(path) == &e.Entry })
}

// whyUnused explains why e applies to no module. It returns "" if e applies to at least one.
func (s *snapshot) whyUnused(e *entry) string {
	why := "no module path matches it"
	for _, path := range e.pattern.Examples() {
		if !e.pattern.IsGlob() {
			// Spell the example path as the operator wrote the pattern, so that a ".git" suffix is
			// preserved.
			path = e.Match + strings.TrimPrefix(path, e.pattern.Prefix())
		}

		winner, hostErr := s.of(path), e.CheckHost(path)
		switch {
		case hostErr != nil && e.strictness() != levelRefused:
			why = hostErr.Error()
		case winner == &e.Entry:
			return ""
		default:
			why = fmt.Sprintf("the entry %s takes precedence for all its modules", winner.Match)
		}
	}

	return why
}
