package login

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/mod/module"
)

// bypassingPattern returns the first pattern of a list that matches private modules of the mirror.
func (l *Login) bypassingPattern(list string) string {
	for _, p := range split(list, ",") {
		if l.Serves(p) ||
			slices.ContainsFunc(l.Private, func(served string) bool { return module.MatchPrefixPatterns(p, served) }) {
			return p
		}
	}
	return ""
}

// Obstacles describes settings that keep the current login from working and that [State.Plan]
// cannot fix: environment variables, and patterns that also match modules outside the mirror.
func (s *State) Obstacles(getenv func(string) string) (problems []string) {
	l := s.Find("")
	const where = "your shell profile and your editor's settings"
	overrides := func(name string, harmful bool) {
		if harmful && getenv(name) != "" {
			problems = append(problems, fmt.Sprintf("the environment variable %s overrides the new setting: "+
				"remove it from %s, and log in again", name, where))
		}
	}

	overrides("GOPROXY", !l.isFirstIn(getenv("GOPROXY")))
	overrides("GOSUMDB", l.GOSUMDB != "" && getenv("GOSUMDB") != l.GOSUMDB)
	if len(problems) == 0 && l.GOSUMDB != "" && s.Written["GOSUMDB"] != l.GOSUMDB {
		problems = append(problems,
			"the mirror's checksum database is not in use, because it would get other private names: "+
				"add the patterns of `go env GONOPROXY` to GONOSUMDB in "+where+", and log in again")
	}
	// Skip the remaining checks. The module patterns may change once the user has fixed these
	// problems and logged in again.
	if len(problems) > 0 {
		return problems
	}

	// GOAUTH may supply credentials for other hosts, so suggest extending it rather than removing
	// it.
	own, _, _ := strings.Cut(cmp.Or(s.Written["GOAUTH"], "netrc"), ";")
	hasToken := func(entry string) bool {
		return isHelper(entry) || l.Netrc && entry == "netrc" || !l.Netrc && entry == own
	}
	if auth := getenv("GOAUTH"); auth == "off" {
		overrides("GOAUTH", true)
	} else if auth != "" && !slices.ContainsFunc(split(auth, ";"), hasToken) {
		if l.Netrc {
			own = "netrc"
		}
		problems = append(problems, fmt.Sprintf("the environment variable GOAUTH overrides the new setting: "+
			"put `%s;` in front of its value in %s", own, where))
	}

	// effective returns the value that the go command uses for GONOPROXY or GONOSUMDB, both of
	// which default to GOPRIVATE. It also says where the value comes from, and how to change it.
	effective := func(name string) (list, source, todo string) {
		for _, name := range []string{name, "GOPRIVATE"} {
			if getenv(name) != "" {
				return getenv(name), "the environment variable " + name,
					"narrow it to the modules that the mirror does not serve, in " + where
			}
			if s.Written[name] != "" {
				return s.Written[name], name, "narrow it with go env -w, to the modules that the mirror does not serve"
			}
		}
		return "", "", ""
	}

	list, source, todo := effective("GONOPROXY")
	if p := l.bypassingPattern(list); p != "" {
		problems = append(problems, fmt.Sprintf("%s has %s, so these modules bypass the mirror: %s", source, p, todo))
	}
	list, source, todo = effective("GONOSUMDB")
	if p := l.bypassingPattern(list); p != "" && l.GOSUMDB != "" {
		problems = append(problems, fmt.Sprintf("%s has %s, so these modules are not verified: %s", source, p, todo))
	}

	lacking := slices.DeleteFunc(slices.Clone(l.Private), func(p string) bool { return covers(patternsOf(list), p) })
	if l.GOSUMDB == "" && len(lacking) > 0 {
		problems = append(problems, fmt.Sprintf("the environment variable GONOSUMDB overrides the new setting: "+
			"add %s to it in %s", strings.Join(lacking, ","), where))
	}
	return problems
}

// Leftovers returns notes about the settings that remain after a login, such as the patterns of
// modules that the mirror does not serve.
func (s *State) Leftovers(getenv func(string) string) (notes []string) {
	l := s.Find("")
	for _, name := range []string{"GOPRIVATE", "GONOPROXY", "GONOSUMDB"} {
		where := name
		if getenv(name) != "" {
			where = "the environment variable " + name
		}
		patterns := split(cmp.Or(getenv(name), s.Written[name]), ",")
		patterns = slices.DeleteFunc(patterns, func(p string) bool {
			return p == "none" || l.bypassingPattern(p) != ""
		})
		if len(patterns) > 0 {
			notes = append(notes,
				fmt.Sprintf("%s still has %s. Keep that only for private modules that the mirror does not serve.",
					where, strings.Join(patterns, ",")))
		}
	}

	proxies := cmp.Or(getenv("GOPROXY"), s.Written["GOPROXY"])
	if later := without(s.otherSources(l, proxies), []string{"direct"}); l.isFirstIn(proxies) && len(later) > 0 {
		notes = append(notes,
			fmt.Sprintf("GOPROXY also has %s. That gets the private names that the mirror does not find, "+
				"and after a | also those that it refuses. Remove it unless you trust it.", strings.Join(later, " and ")))
	}

	for _, other := range s.Logins {
		if patterns := l.notPrivate(other.Private); len(patterns) > 0 && !other.isIn(proxies) {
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
			"GOSUMDB is off, so the go command verifies no new module. The mirror answers lookups: unset it.")
	}
	return notes
}
