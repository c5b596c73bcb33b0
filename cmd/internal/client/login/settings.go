package login

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/mod/module"
)

// variables are the settings of the go command that a login changes.
var variables = []string{"GOPROXY", "GOSUMDB", "GOAUTH", "GOPRIVATE", "GONOPROXY", "GONOSUMDB"}

// HelperCommand is the command of modmirror that GOAUTH runs.
const HelperCommand = "goauth"

// Change is a change of one setting. An empty value is unset.
type Change struct {
	Name string `json:"name"`
	From string `json:"from"`
	To   string `json:"to"`
}

// Plan returns the changes that make the go command use the current login. Without a login, they
// restore the original settings. have is the go command's configuration file, and helper the
// command line for GOAUTH. A setting that the user has changed since becomes its original value.
func (s *State) Plan(have map[string]string, helper string) (changes []Change) {
	original := map[string]string{}
	for _, name := range variables {
		original[name] = have[name]
		if written, ok := s.Written[name]; ok && written == have[name] {
			original[name] = s.Original[name]
		}
	}
	if auth := split(original["GOAUTH"], ";"); slices.ContainsFunc(auth, isHelper) {
		original["GOAUTH"] = strings.Join(slices.DeleteFunc(auth, isHelper), ";")
	}
	want := original
	if l := s.Find(""); l != nil {
		want = l.settings(original, helper)
	}
	s.Original, s.Written = original, want
	for _, name := range variables {
		if have[name] != want[name] {
			changes = append(changes, Change{name, have[name], want[name]})
		}
	}
	return changes
}

// settings returns the user's settings, changed for l.
func (l *Login) settings(original map[string]string, helper string) map[string]string {
	want := maps.Clone(original)
	want["GOPROXY"] = l.URL
	want["GOSUMDB"] = cmp.Or(l.GOSUMDB, original["GOSUMDB"])

	// GOAUTH replaces its default, netrc, so the other credentials must be named. The first entry wins.
	auth := slices.DeleteFunc(split(cmp.Or(original["GOAUTH"], "netrc"), ";"), func(s string) bool { return s == "off" })
	if !l.Netrc {
		want["GOAUTH"] = strings.Join(append([]string{helper}, auth...), ";")
	} else if !slices.Contains(auth, "netrc") {
		want["GOAUTH"] = strings.Join(append([]string{"netrc"}, auth...), ";")
	}

	// Patterns of modules that the mirror does not serve stay, or their names would leak.
	others := func(name string) []string { return slices.DeleteFunc(split(original[name], ","), l.Serves) }
	want["GOPRIVATE"] = strings.Join(others("GOPRIVATE"), ",")
	for _, name := range []string{"GONOPROXY", "GONOSUMDB"} {
		want[name] = strings.Join(others(name), ",")
		if want[name] == "" && original[name] != "" && want["GOPRIVATE"] != "" {
			want[name] = "none" // an empty value would stand for GOPRIVATE
		}
	}
	if l.GOSUMDB == "" && len(l.Private) > 0 { // the public checksum database does not know them
		unchecked := split(cmp.Or(want["GONOSUMDB"], want["GOPRIVATE"]), ",")
		unchecked = slices.DeleteFunc(unchecked, func(p string) bool { return p == "none" })
		want["GONOSUMDB"] = strings.Join(append(unchecked, l.Private...), ",")
	}
	return want
}

// Serves reports whether all modules of a GOPRIVATE pattern are private modules that the mirror serves.
func (l *Login) Serves(pattern string) bool {
	return module.MatchPrefixPatterns(strings.Join(l.Served, ","), strings.TrimSuffix(pattern, "/")+"/*")
}

// bypasses returns the first pattern of a list that matches private modules of the mirror.
func (l *Login) bypasses(list string) string {
	for _, p := range split(list, ",") {
		if l.Serves(p) || slices.ContainsFunc(l.Private, func(served string) bool { return module.MatchPrefixPatterns(p, served) }) {
			return p
		}
	}
	return ""
}

// Obstacles describes the settings that defeat the current login, and that Plan cannot change:
// environment variables, and patterns that also match modules outside the mirror.
func (s *State) Obstacles(getenv func(string) string) (problems []string) {
	l := s.Find("")
	const advice = "remove it from your shell profile and your editor's settings"
	overrides := func(name string, harmful bool) {
		if harmful && getenv(name) != "" {
			problems = append(problems, fmt.Sprintf("the environment variable %s overrides the new setting: %s", name, advice))
		}
	}
	first, _, _ := strings.Cut(strings.ReplaceAll(getenv("GOPROXY"), "|", ","), ",")
	overrides("GOPROXY", strings.TrimSuffix(strings.TrimRight(first, "/"), "/uncompressed") != l.URL)
	overrides("GOSUMDB", l.GOSUMDB != "" && getenv("GOSUMDB") != l.GOSUMDB)
	overrides("GOAUTH", !slices.ContainsFunc(split(getenv("GOAUTH"), ";"), func(entry string) bool {
		return isHelper(entry) || l.Netrc && entry == "netrc"
	}))

	// effective returns the list that the go command uses for name, and where it comes from.
	effective := func(name string) (list, source, todo string) {
		for _, name := range []string{name, "GOPRIVATE"} {
			if getenv(name) != "" {
				return getenv(name), "the environment variable " + name, advice
			}
			if s.Written[name] != "" {
				return s.Written[name], name, "narrow it with go env -w, to the modules that the mirror does not serve"
			}
		}
		return "", "", ""
	}
	list, source, todo := effective("GONOPROXY")
	if p := l.bypasses(list); p != "" {
		problems = append(problems, fmt.Sprintf("%s has %s, so these modules bypass the mirror: %s", source, p, todo))
	}
	list, source, todo = effective("GONOSUMDB")
	if p := l.bypasses(list); p != "" && l.GOSUMDB != "" {
		problems = append(problems, fmt.Sprintf("%s has %s, so these modules are not verified: %s", source, p, todo))
	}
	overrides("GONOSUMDB", l.GOSUMDB == "" && slices.ContainsFunc(l.Private, func(served string) bool {
		return !module.MatchPrefixPatterns(list, served+"/*")
	}))
	return problems
}

// Leftovers returns the patterns that stay in force, because the mirror does not serve their modules.
func (s *State) Leftovers(getenv func(string) string) (notes []string) {
	l := s.Find("")
	for _, name := range []string{"GOPRIVATE", "GONOPROXY", "GONOSUMDB"} {
		where := name
		if getenv(name) != "" {
			where = "the environment variable " + name
		}
		patterns := split(cmp.Or(getenv(name), s.Written[name]), ",")
		patterns = slices.DeleteFunc(patterns, func(p string) bool { return p == "none" || l.bypasses(p) != "" })
		if len(patterns) > 0 {
			notes = append(notes, fmt.Sprintf("%s still has %s. Keep that only for private modules that the mirror does not serve.",
				where, strings.Join(patterns, ",")))
		}
	}
	if cmp.Or(getenv("GOSUMDB"), s.Written["GOSUMDB"]) == "off" {
		notes = append(notes, "GOSUMDB is off, so the go command verifies no new module. The mirror answers lookups: unset it.")
	}
	return notes
}

// isHelper reports whether an entry of GOAUTH runs modmirror, wherever that is installed.
func isHelper(entry string) bool { return strings.HasSuffix(entry, " "+HelperCommand) }

// split returns the trimmed, non-empty elements of a list.
func split(list, separator string) (elements []string) {
	for e := range strings.SplitSeq(list, separator) {
		if e = strings.TrimSpace(e); e != "" {
			elements = append(elements, e)
		}
	}
	return elements
}
