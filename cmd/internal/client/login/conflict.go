package login

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// ConflictError means that a login would take other private modules from their source, or reveal
// their names. The go command cannot choose a proxy by the path of a module.
type ConflictError struct{ text string }

func (e *ConflictError) Error() string { return e.text }

func conflict(format string, args ...any) error { return &ConflictError{fmt.Sprintf(format, args...)} }

// protectOthers looks for private modules that come through GOPROXY, and that the mirror of l does
// not serve. It notes in s.Direct those that can keep their source, or returns a [ConflictError].
func (s *State) protectOthers(l *Login, have map[string]string, m Machine) error {
	getenv := m.Getenv
	s.Direct = slices.DeleteFunc(s.Direct, func(p string) bool { // the user has removed it
		return slices.Contains(patternsOf(s.Written["GONOPROXY"]), p) && !slices.Contains(patternsOf(have["GONOPROXY"]), p)
	})

	proxies := cmp.Or(getenv("GOPROXY"), have["GOPROXY"], m.DefaultProxy)
	if proxies == m.DefaultProxy { // the public proxy has no private modules
		proxies = "direct"
	}

	inUse := l.leads(proxies)
	if current := s.Find(""); inUse && current != nil && current.URL == l.URL { // a renewal moves no module
		return nil
	}

	// canStayAway reports whether the file can keep the modules of a pattern from the mirror.
	canStayAway := func(pattern string) bool {
		return !l.overlaps(pattern) && !excludes(getenv("GONOPROXY"), pattern) && !excludes(getenv("GONOSUMDB"), pattern)
	}

	stranded := l.stranded(have, getenv)
	for _, other := range s.Logins {
		if exposed := slices.DeleteFunc(l.beyond(other.Private), canStayAway); len(exposed) > 0 && other.URL != l.URL {
			return conflict("%s would get the private names %s of your other mirror: run modmirror logout %s first",
				l.URL, strings.Join(exposed, ","), other.URL)
		}
		stranded = other.beyond(stranded)
	}

	sources := s.otherSources(l, proxies)
	if inUse || len(stranded) == 0 || len(sources) == 0 {
		return nil
	}
	if sources[0] == "direct" && len(slices.DeleteFunc(slices.Clone(stranded), canStayAway)) == 0 {
		s.Direct = union(s.Direct, stranded)
		return nil
	}

	return conflict("GONOSUMDB or GOPRIVATE has %s, whose modules come from %s. The mirror does not serve all of them, "+
		"and would ask its upstream for their names. Ask its operator to serve them, or remove patterns that you do not "+
		"need. If each proxy may see the other's names, put `%s,` in front of GOPROXY. Then log in again",
		strings.Join(stranded, ","), strings.Join(sources, " or "), l.URL)
}

// stranded returns the patterns of private modules that come through GOPROXY, and not from the mirror.
// A module in GONOSUMDB is private, unless the pattern merely turns all verification off.
func (l *Login) stranded(file map[string]string, getenv func(string) string) []string {
	list := func(name string) []string {
		return patternsOf(cmp.Or(getenv(name), file[name], getenv("GOPRIVATE"), file["GOPRIVATE"]))
	}
	return slices.DeleteFunc(l.beyond(list("GONOSUMDB")), func(p string) bool { return p == "*" || covers(list("GONOPROXY"), p) })
}

// otherSources returns the entries of a value of GOPROXY that are no mirror with a login.
func (s *State) otherSources(l *Login, list string) (sources []string) {
	for _, proxy := range proxiesOf(list) {
		proxy = withoutUser(proxy)
		hasLogin := l.is(proxy) || slices.ContainsFunc(s.Logins, func(other Login) bool { return other.is(proxy) })
		if proxy != "off" && !hasLogin {
			sources = append(sources, proxy)
		}
	}
	return sources
}
