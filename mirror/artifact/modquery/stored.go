package modquery

import "slices"

// Stored describes the versions of a module that a mirror has stored.
type Stored struct {
	Path    string
	Tagged  []string // all but those whose tag was deleted
	Offered []string // those of Tagged that clients are offered
	// GoMod describes the go.mod of a version, and reports whether that file is stored.
	GoMod func(version string) (GoMod, bool)
	// IsHarmful reports whether a version is removed, or blocked as malware.
	IsHarmful func(version string) bool
}

// Latest is the result of [Stored.Latest].
type Latest struct {
	Version string
	// IsOffered is false if the go command would select no candidate. Version then disregards
	// retractions, if necessary also refusals, and as a last resort deleted tags.
	IsOffered bool

	// These are the versions whose go.mod declares the module's retractions and its deprecation, or "".
	// A harmful version deprecates nothing, because its message could advertise other malware. Its
	// retractions count, as they do in lists.
	Retracting, Deprecating string
}

// Latest returns the candidate that the go command would select for @latest. The go.mod files of the
// other versions count too.
func (s Stored) Latest(candidates []string) Latest {
	var l Latest
	var newest GoMod
	l.Retracting, newest = s.newestGoMod(func(string) bool { return false })
	l.Deprecating, _ = s.newestGoMod(s.IsHarmful)

	isCandidate := make(map[string]bool, len(candidates))
	for _, v := range candidates {
		isCandidate[v] = true
	}

	c := Candidates{Path: s.Path, Versions: s.Offered}
	c.Allowed = func(v string) bool { return isCandidate[v] && !newest.Retract.Contains(v) }
	c.GoMod = func(v string) (GoMod, error) {
		m, _ := s.GoMod(v)
		m.Exists = m.Exists || newest.Exists // the newest version may be no candidate
		return m, nil
	}
	l.Version, _ = Select(c, LatestQuery) // c.GoMod never fails
	l.IsOffered = l.Version != ""

	c.Allowed = func(v string) bool { return isCandidate[v] }
	c.GoMod = func(string) (GoMod, error) { return GoMod{Exists: newest.Exists}, nil }
	for _, versions := range [][]string{s.Offered, s.Tagged, candidates} {
		if l.Version == "" {
			c.Versions = versions
			l.Version, _ = Select(c, LatestQuery)
		}
	}
	return l
}

// newestGoMod returns the newest tagged version whose go.mod is stored and is not skipped, or "".
func (s Stored) newestGoMod(skip func(version string) bool) (string, GoMod) {
	const maxTries = 50

	left := slices.DeleteFunc(slices.Clone(s.Tagged), isIncompatible)
	for range min(len(left), maxTries) {
		v := Newest(s.Path, left).Version
		if m, ok := s.GoMod(v); ok && !skip(v) {
			return v, m
		}
		left = slices.DeleteFunc(left, func(other string) bool { return other == v })
	}
	return "", GoMod{}
}
