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
// GONOPROXY. If they come from another proxy instead, no go setting can keep them on that proxy,
// and the login is refused.

// ConflictError means that a login was refused because the user depends on private modules that the
// mirror does not serve. The go command cannot choose a proxy per module, so after the login it
// would either fail to fetch those modules or leak their names.
type ConflictError struct{ text string }

func (e *ConflictError) Error() string { return e.text }

func conflictErrorf(format string, args ...any) error {
	return &ConflictError{text: fmt.Sprintf(format, args...)}
}

// protectOtherModules looks for private modules that are fetched through GOPROXY and that l's
// mirror does not serve. If they can still be fetched directly, it adds their patterns to s.Direct.
// Otherwise it returns a [ConflictError]. goEnv holds the settings saved by go env -w.
func (s *State) protectOtherModules(l *Login, goEnv map[string]string, m Machine) error {
	getenv := m.Getenv
	// Forget the patterns that the user has removed from GONOPROXY since the last login.
	s.Direct = slices.DeleteFunc(s.Direct, func(p string) bool {
		return slices.Contains(patternsOf(s.Written["GONOPROXY"]), p) &&
			!slices.Contains(patternsOf(goEnv["GONOPROXY"]), p)
	})

	proxies := cmp.Or(getenv("GOPROXY"), goEnv["GOPROXY"], m.DefaultProxy)
	// The default GOPROXY is the public proxy followed by "direct". The public proxy has no private
	// modules, so for them the default amounts to "direct".
	if proxies == m.DefaultProxy {
		proxies = "direct"
	}

	mirrorIsFirst := l.isFirstIn(proxies)
	// Renewing the current login does not change where any module comes from.
	if current := s.current(); mirrorIsFirst && current != nil && l.replaces(current) {
		return nil
	}

	// canBypass reports whether go env -w can make the modules of a pattern bypass the mirror.
	canBypass := func(pattern string) bool {
		return !l.overlaps(pattern) && !envOmits(getenv("GONOPROXY"), pattern) &&
			!envOmits(getenv("GONOSUMDB"), pattern)
	}

	// The private modules of the user's other mirrors must be able to bypass the new mirror.
	// State.Plan arranges that, so their patterns need no further handling here.
	otherPatterns := l.otherPrivatePatterns(goEnv, getenv)
	for _, other := range s.Logins {
		exposed := slices.DeleteFunc(l.unprotected(other.Private), canBypass)
		if len(exposed) > 0 && !l.replaces(&other) {
			return conflictErrorf("%s would get the private names %s of your other mirror: run modmirror logout %s first",
				l.URL, strings.Join(exposed, ","), other.URL)
		}
		otherPatterns = other.unprotected(otherPatterns)
	}

	sources := s.otherSources(l, proxies)
	if mirrorIsFirst || len(otherPatterns) == 0 || len(sources) == 0 {
		return nil
	}

	cannotBypass := func(pattern string) bool { return !canBypass(pattern) }
	if sources[0] == "direct" && !slices.ContainsFunc(otherPatterns, cannotBypass) {
		s.Direct = union(s.Direct, otherPatterns)
		return nil
	}

	return conflictErrorf("GONOSUMDB or GOPRIVATE has %s, whose modules come from %s. The mirror does not serve all of them, "+
		"and would send their names to its upstream. Ask its operator to serve them, or remove patterns that you do not "+
		"need. If each proxy may see the other's names, put `%s,` in front of GOPROXY. Then log in again",
		strings.Join(otherPatterns, ","), strings.Join(sources, " or "), l.proxy())
}

// otherPrivatePatterns returns the patterns of modules that the user treats as private and fetches
// through GOPROXY, but that the mirror does not treat as private. Every pattern in GONOSUMDB counts
// as private, except for "*", which merely turns verification off.
func (l *Login) otherPrivatePatterns(goEnv map[string]string, getenv func(string) string) []string {
	return slices.DeleteFunc(l.unprotected(effective("GONOSUMDB", goEnv, getenv)), func(p string) bool {
		return p == "*" || covers(effective("GONOPROXY", goEnv, getenv), p)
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
