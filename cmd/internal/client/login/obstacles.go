package login

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Obstacles describes settings that keep the current login from working and that [State.Plan]
// cannot fix: environment variables, and patterns that also match modules outside the mirror.
func (s *State) Obstacles(getenv func(string) string) []string {
	l := s.current()

	// Report problems with GOPROXY and GOSUMDB on their own. Once the user has fixed them, the next
	// login may write different module patterns, so advice about the patterns would be premature.
	if problems := s.serverObstacles(l, getenv); len(problems) > 0 {
		return problems
	}
	return append(s.authObstacles(l, getenv("GOAUTH")), s.patternObstacles(l, getenv)...)
}

// envLocations tells the user where environment variables are usually set.
const envLocations = "your shell profile and your editor's settings (on Windows, also your account's variables)"

func overrideMessage(variable string) string {
	return fmt.Sprintf("the environment variable %s overrides the new setting: "+
		"remove it from %s, and log in again", variable, envLocations)
}

// serverObstacles checks that GOPROXY and GOSUMDB point at the mirror.
func (s *State) serverObstacles(l *Login, getenv func(string) string) (problems []string) {
	if proxies := getenv("GOPROXY"); proxies != "" && !l.isFirstIn(proxies) {
		problems = append(problems, fmt.Sprintf("the environment variable GOPROXY overrides the new setting: "+
			"remove it from %s, add `%s` to your shell profile, and log in again", envLocations, s.exportProxy()))
	}
	if l.GOSUMDB == "" {
		return problems
	}

	if database := getenv("GOSUMDB"); database != "" && database != l.GOSUMDB {
		problems = append(problems, overrideMessage("GOSUMDB"))
	}
	if len(problems) == 0 && s.Written["GOSUMDB"] != l.GOSUMDB {
		problems = append(problems,
			"the mirror's checksum database is not in use, because it would get other private names: "+
				"add the patterns of `go env GONOPROXY` to GONOSUMDB in "+envLocations+", and log in again")
	}
	return problems
}

// authObstacles checks that the go command can find the login's token, given the value of the
// GOAUTH environment variable.
func (s *State) authObstacles(l *Login, goauth string) []string {
	switch goauth {
	case "":
		return nil
	case "off":
		return []string{overrideMessage("GOAUTH")}
	}

	tokenEntry := "netrc"
	if !l.Netrc {
		tokenEntry, _, _ = strings.Cut(cmp.Or(s.Written["GOAUTH"], "netrc"), ";")
	}
	entries := split(goauth, ";")
	if slices.Contains(entries, tokenEntry) || slices.ContainsFunc(entries, isHelper) {
		return nil
	}

	// GOAUTH may supply credentials for other hosts, so suggest extending rather than removing it.
	return []string{fmt.Sprintf("the environment variable GOAUTH overrides the new setting: "+
		"put `%s;` in front of its value in %s", tokenEntry, envLocations)}
}

// patternObstacles checks how GONOPROXY and GONOSUMDB treat the mirror's private modules. GONOPROXY
// must not match them. GONOSUMDB must match them if, and only if, the mirror has no checksum
// database of its own.
func (s *State) patternObstacles(l *Login, getenv func(string) string) (problems []string) {
	noProxy, source, advice := s.effectiveList("GONOPROXY", getenv)
	if p := l.firstPrivateMatch(noProxy); p != "" {
		problems = append(problems, fmt.Sprintf("%s has %s, so these modules bypass the mirror: %s", source, p, advice))
	}

	noSumDB, source, advice := s.effectiveList("GONOSUMDB", getenv)
	if p := l.firstPrivateMatch(noSumDB); p != "" && l.GOSUMDB != "" {
		problems = append(problems, fmt.Sprintf("%s has %s, so these modules are not verified: %s", source, p, advice))
	}

	missing := slices.DeleteFunc(slices.Clone(l.Private), func(p string) bool { return covers(patternsOf(noSumDB), p) })
	if l.GOSUMDB == "" && len(missing) > 0 {
		problems = append(problems, fmt.Sprintf("the environment variable GONOSUMDB overrides the new setting: "+
			"add %s to it in %s", strings.Join(missing, ","), envLocations))
	}
	return problems
}

// effectiveList returns the value that the go command uses for GONOPROXY or GONOSUMDB, both of
// which default to GOPRIVATE. It also returns a description of where the value is set, and advice
// on how to change it.
func (s *State) effectiveList(setting string, getenv func(string) string) (list, source, advice string) {
	for _, name := range []string{setting, "GOPRIVATE"} {
		if getenv(name) != "" {
			return getenv(name), "the environment variable " + name,
				"narrow it to the modules that the mirror does not serve, in " + envLocations
		}
		if s.Written[name] != "" {
			return s.Written[name], name, "narrow it with go env -w, to the modules that the mirror does not serve"
		}
	}
	return "", "", ""
}

// Leftovers returns notes about the settings that remain after a login, such as the patterns of
// modules that the mirror does not serve.
func (s *State) Leftovers(getenv func(string) string) (notes []string) {
	l := s.current()
	for _, name := range []string{"GOPRIVATE", "GONOPROXY", "GONOSUMDB"} {
		where := name
		if getenv(name) != "" {
			where = "the environment variable " + name
		}
		patterns := split(cmp.Or(getenv(name), s.Written[name]), ",")
		patterns = slices.DeleteFunc(patterns, func(p string) bool {
			return p == "none" || l.firstPrivateMatch(p) != ""
		})
		if len(patterns) > 0 {
			notes = append(notes,
				fmt.Sprintf("%s still has %s. Keep that only for private modules that the mirror does not serve.",
					where, strings.Join(patterns, ",")))
		}
	}

	proxies := cmp.Or(getenv("GOPROXY"), s.Written["GOPROXY"])
	fallbacks := without(s.otherSources(l, proxies), []string{"direct"})
	if l.isFirstIn(proxies) && len(fallbacks) > 0 {
		notes = append(notes,
			fmt.Sprintf("GOPROXY also has %s. That proxy receives the private names that the mirror does not find, "+
				"and after a | also those that it refuses. Remove it unless you trust it.",
				strings.Join(fallbacks, " and ")))
	}

	if exported := getenv("GOPROXY"); l.isFirstIn(exported) {
		isExported := func(name string) bool { return (&Login{URL: name}).isIn(exported) }
		if missing := slices.DeleteFunc(l.Names(), isExported); len(missing) > 0 {
			notes = append(notes, fmt.Sprintf("The environment variable GOPROXY lacks %s, so the go command does not "+
				"fail over to it. Replace the variable in your shell profile: %s", strings.Join(missing, " and "), s.exportProxy()))
		}
	}

	for _, other := range s.Logins {
		if patterns := l.unprotected(other.Private); len(patterns) > 0 && !other.isIn(proxies) {
			notes = append(notes, fmt.Sprintf("The go command uses one mirror at a time, so %s now comes from its "+
				"repositories. To switch back, run modmirror login %s.", strings.Join(patterns, ","), other.URL))
		}
	}

	for _, name := range []string{"GONOPROXY", "GONOSUMDB"} {
		if s.Original[name] == "" && s.Written[name] != "" {
			notes = append(notes,
				name+" no longer follows GOPRIVATE. If you change GOPRIVATE, run modmirror login again.")
		}
	}

	if cmp.Or(getenv("GOSUMDB"), s.Written["GOSUMDB"]) == "off" {
		notes = append(notes,
			"GOSUMDB is off, so the go command verifies no new module. The mirror serves lookups: unset it.")
	}
	return notes
}
