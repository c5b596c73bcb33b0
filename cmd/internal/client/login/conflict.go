package login

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// A login points GOPROXY at the mirror, but the user may have private modules that the mirror does
// not serve. For example, with GONOSUMDB=other.example and the default GOPROXY, those modules are
// fetched directly from their repositories. A login preserves that by adding the pattern to
// GONOPROXY. If they come from another proxy instead, no setting can preserve it, and the login is
// refused.

// ConflictError means that a login would harm private modules that the mirror does not serve. The
// go command cannot choose a proxy by module path. It would no longer reach their source, or would
// reveal their names.
type ConflictError struct{ text string }

func (e *ConflictError) Error() string { return e.text }

func conflict(format string, args ...any) error { return &ConflictError{fmt.Sprintf(format, args...)} }

// protectOthers looks for private modules that are fetched through GOPROXY and that the new mirror
// does not serve. If they can still be fetched directly, it adds their patterns to s.Direct.
// Otherwise it returns a [ConflictError].
func (s *State) protectOthers(l *Login, have map[string]string, m Machine) error {
	getenv := m.Getenv
	// Forget the patterns that the user has removed from GONOPROXY since the last login.
	s.Direct = slices.DeleteFunc(s.Direct, func(p string) bool {
		return slices.Contains(patternsOf(s.Written["GONOPROXY"]), p) &&
			!slices.Contains(patternsOf(have["GONOPROXY"]), p)
	})

	proxies := cmp.Or(getenv("GOPROXY"), have["GOPROXY"], m.DefaultProxy)
	// The public proxy has no private modules, so by default they are fetched directly.
	if proxies == m.DefaultProxy {
		proxies = "direct"
	}

	inUse := l.isFirstIn(proxies)
	// Renewing the current login does not change where any module comes from.
	if current := s.Find(""); inUse && current != nil && current.URL == l.URL {
		return nil
	}

	// canBypass reports whether go env -w can make the modules of a pattern bypass the mirror.
	canBypass := func(pattern string) bool {
		return !l.overlaps(pattern) && !excludes(getenv("GONOPROXY"), pattern) &&
			!excludes(getenv("GONOSUMDB"), pattern)
	}

	elsewhere := l.privateElsewhere(have, getenv)
	for _, other := range s.Logins {
		exposed := slices.DeleteFunc(l.notPrivate(other.Private), canBypass)
		if len(exposed) > 0 && other.URL != l.URL {
			return conflict("%s would get the private names %s of your other mirror: run modmirror logout %s first",
				l.URL, strings.Join(exposed, ","), other.URL)
		}
		elsewhere = other.notPrivate(elsewhere)
	}

	sources := s.otherSources(l, proxies)
	if inUse || len(elsewhere) == 0 || len(sources) == 0 {
		return nil
	}
	if sources[0] == "direct" && len(slices.DeleteFunc(slices.Clone(elsewhere), canBypass)) == 0 {
		s.Direct = union(s.Direct, elsewhere)
		return nil
	}

	return conflict("GONOSUMDB or GOPRIVATE has %s, whose modules come from %s. The mirror does not serve all of them, "+
		"and would ask its upstream for their names. Ask its operator to serve them, or remove patterns that you do not "+
		"need. If each proxy may see the other's names, put `%s,` in front of GOPROXY. Then log in again",
		strings.Join(elsewhere, ","), strings.Join(sources, " or "), l.URL)
}

// privateElsewhere returns the patterns of private modules that are fetched through GOPROXY but are
// not private at the mirror. Everything in GONOSUMDB is assumed to be private, except for "*",
// which merely turns verification off.
func (l *Login) privateElsewhere(file map[string]string, getenv func(string) string) []string {
	list := func(name string) []string {
		return patternsOf(cmp.Or(getenv(name), file[name], getenv("GOPRIVATE"), file["GOPRIVATE"]))
	}
	return slices.DeleteFunc(l.notPrivate(list("GONOSUMDB")), func(p string) bool {
		return p == "*" || covers(list("GONOPROXY"), p)
	})
}

// otherSources returns the entries of a GOPROXY list, omitting "off" and any mirror that the user
// is logged in to or is logging in to.
func (s *State) otherSources(l *Login, list string) (sources []string) {
	for _, proxy := range proxiesOf(list) {
		proxy = withoutUser(proxy)
		hasLogin := l.isEntry(proxy) || slices.ContainsFunc(s.Logins, func(other Login) bool {
			return other.isEntry(proxy)
		})
		if proxy != "off" && !hasLogin {
			sources = append(sources, proxy)
		}
	}
	return sources
}
