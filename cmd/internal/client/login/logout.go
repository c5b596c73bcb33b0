package login

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// After a logout, the user's projects still require the mirror's private modules. The user's own
// settings need not cover them: a login needs no GOPRIVATE, and even asks to narrow it.

// planLeft adds the private patterns of the mirrors that the user has left to s.Written, and updates
// s.Left. goEnv has the settings before this login or logout.
func (s *State) planLeft(goEnv map[string]string, m Machine, left []*Login) {
	// Forget the patterns that the user has removed, and those that the current mirror protects.
	s.Left = slices.DeleteFunc(s.Left, func(p string) bool {
		return !covers(patternsOf(goEnv["GOPRIVATE"]+","+goEnv["GONOPROXY"]+","+goEnv["GONOSUMDB"]), p)
	})
	if l := s.current(); l != nil {
		s.Left = l.unprotected(s.Left)
	}

	for _, l := range left {
		exposed := slices.DeleteFunc(s.exposed(l, m.Getenv), func(p string) bool { return s.usesOwnProxy(p, m) })
		s.Left = union(s.Left, exposed)
	}

	for _, p := range s.Left {
		for _, name := range []string{"GONOPROXY", "GONOSUMDB"} {
			list := effective(name, s.Written, m.Getenv)
			if covers(list, p) || m.Getenv(name) != "" {
				continue
			}

			if s.Written[name] == "" && m.Getenv("GOPRIVATE") == "" {
				name = "GOPRIVATE"
			}
			s.Written[name] = strings.Join(append(list, p), ",")
		}
	}
}

// usesOwnProxy reports whether the user has chosen another proxy for the modules of a pattern, by
// exempting them from verification only.
func (s *State) usesOwnProxy(pattern string, m Machine) bool {
	proxies := proxiesOf(cmp.Or(m.Getenv("GOPROXY"), s.Written["GOPROXY"]))
	if s.current() != nil || len(proxies) == 0 {
		return false
	}

	isPublic := slices.Contains(proxiesOf(m.DefaultProxy), strings.TrimSuffix(proxies[0], "/"))
	return !isPublic && covers(without(effective("GONOSUMDB", s.Written, m.Getenv), []string{"*"}), pattern+"/*")
}

// privateRoots returns the GOPRIVATE patterns that protect the private modules of the mirror.
func (l *Login) privateRoots() (patterns []string) {
	for _, p := range l.Private {
		// The go command also requests the parents of a module, which host/*/* does not match.
		for strings.HasSuffix(p, "/*") {
			p = strings.TrimSuffix(p, "/*")
		}
		patterns = union(patterns, []string{p})
	}
	return patterns
}

// exposed returns the private patterns of a mirror that the user has left, if the go command would
// send their names to another proxy or checksum database.
func (s *State) exposed(left *Login, getenv func(string) string) []string {
	patterns := left.privateRoots()
	goEnv := s.Written
	proxies := proxiesOf(cmp.Or(getenv("GOPROXY"), goEnv["GOPROXY"]))
	if l := s.current(); l != nil {
		patterns = l.unprotected(patterns)
	} else if len(proxies) > 0 && left.isEntry(withoutUser(proxies[0])) {
		return nil // the go command still uses the mirror
	}

	return slices.DeleteFunc(patterns, func(p string) bool {
		return covers(effective("GONOPROXY", goEnv, getenv), p) && covers(effective("GONOSUMDB", goEnv, getenv), p)
	})
}

// LeakWarning returns a warning if the logout from a mirror could not protect its private names, or
// "". The environment overrides the settings that a logout writes.
func (s *State) LeakWarning(left *Login, getenv func(string) string) string {
	patterns := s.exposed(left, getenv)
	if len(patterns) == 0 {
		return ""
	}
	return fmt.Sprintf("WARNING: the go command can send the private names %s to your GOPROXY or GOSUMDB. If these are "+
		"public, add the names to GOPRIVATE, and to GONOPROXY and GONOSUMDB if they are set. Check %s.",
		Printable(strings.Join(patterns, ",")), envLocations)
}
