package login

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// This file computes the settings of the go command. Each login and logout starts again from the
// user's own settings (State.Original), and derives the new ones (State.Written). For a mirror that
// serves git.example.com and has no own checksum database:
//
//	Original  GOPRIVATE=git.example.com,other.example
//	Written   GOPRIVATE=other.example
//	          GONOSUMDB=other.example,git.example.com
//	          GOPROXY=https://goproxy.example.com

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
// restore the original settings. have is the go command's configuration file.
func (s *State) Plan(have map[string]string, m Machine) (changes []Change) {
	original := map[string]string{}
	for _, name := range variables {
		original[name] = s.originalOf(name, have[name])
	}

	// An earlier login may have kept GOPROXY because of variables that this shell lacks.
	keptProxies := s.Written["GOPROXY"] == original["GOPROXY"]
	s.Original, s.Written = original, maps.Clone(original)

	if l := s.Find(""); l != nil {
		// Later entries of GOPROXY get the names that the mirror lacks, so they stay only if they
		// are needed.
		isNeeded := keptProxies || len(l.privateElsewhere(original, m.Getenv)) > 0
		if !l.isFirstIn(original["GOPROXY"]) || !isNeeded {
			s.Written["GOPROXY"] = l.URL
		}

		s.inherit(l, patternsOf(m.Getenv("GOPRIVATE")))
		s.planSources(*l, m.Getenv)
		s.planAuth(m.Helper)
	}

	for _, name := range variables {
		if have[name] != s.Written[name] {
			changes = append(changes, Change{name, have[name], s.Written[name]})
		}
	}
	return changes
}

// originalOf returns the value that a setting would have without any login. The user's later
// changes stay.
func (s *State) originalOf(name, have string) string {
	written, ok := s.Written[name]
	switch {
	case !ok:
		return have
	case have == written:
		return s.Original[name]
	case name == "GOPROXY", name == "GOSUMDB":
		return have
	case name == "GOAUTH":
		added := without(split(written, ";"), append(split(s.Original[name], ";"), "netrc"))
		return strings.Join(without(split(have, ";"), added), ";")
	}

	// A pattern that a login has removed comes back, or its names would leak after the logout.
	had := patternsOf(cmp.Or(s.Original[name], s.Original["GOPRIVATE"]))
	removed := without(had, patternsOf(cmp.Or(written, s.Written["GOPRIVATE"])))
	if len(removed) == 0 || name != "GOPRIVATE" && have == "" {
		return have
	}
	return strings.Join(union(patternsOf(have), removed), ",")
}

// inherit adds the patterns of the environment variable GOPRIVATE to s.Inherited. It drops old
// patterns that the user has narrowed, or was told to narrow, because they would turn verification
// off.
func (s *State) inherit(l *Login, patterns []string) {
	s.Inherited = union(slices.DeleteFunc(s.Inherited, func(old string) bool {
		isNarrowed := slices.ContainsFunc(patterns, func(p string) bool { return covers([]string{old}, p) })
		return !slices.Contains(patterns, old) && (isNarrowed || old == "*" || l.overlaps(old))
	}), patterns)
}

// planSources sets the checksum database and the patterns in s.Written.
func (s *State) planSources(l Login, getenv func(string) string) {
	want := s.Written

	// If the environment names other servers, these must not get the names of the mirror's modules.
	proxies := cmp.Or(getenv("GOPROXY"), want["GOPROXY"])
	if !l.isFirstIn(proxies) {
		l.Served, l.GOSUMDB = nil, ""
	}
	if cmp.Or(getenv("GOSUMDB"), l.GOSUMDB) != l.GOSUMDB {
		l.GOSUMDB = ""
	}

	// With GOSUMDB=off or another database, a private module may be in GONOPROXY alone.
	var unchecked []string
	if former := want["GOSUMDB"]; l.GOSUMDB != "" && former != "" && former != l.GOSUMDB {
		unchecked = l.notPrivate(patternsOf(cmp.Or(getenv("GONOPROXY"), want["GONOPROXY"],
			getenv("GOPRIVATE"), want["GOPRIVATE"])))
	}
	if slices.ContainsFunc(unchecked, func(p string) bool { return excludes(getenv("GONOSUMDB"), p) }) {
		l.GOSUMDB = ""
	}
	want["GOSUMDB"] = cmp.Or(l.GOSUMDB, want["GOSUMDB"])

	direct := l.notPrivate(s.Direct)
	for _, other := range s.Logins {
		unchecked = union(unchecked, l.notPrivate(other.Private))
		if !other.isIn(proxies) {
			direct = union(direct, l.notPrivate(other.Private))
		}
	}

	if l.GOSUMDB == "" { // the public checksum database does not know the mirror's private modules
		unchecked = union(unchecked, l.Private)
	}

	if private := patternsOf(want["GOPRIVATE"]); slices.ContainsFunc(private, l.Serves) {
		want["GOPRIVATE"] = strings.Join(slices.DeleteFunc(private, l.Serves), ",")
	}
	s.planList(&l, "GONOPROXY", slices.DeleteFunc(direct, l.overlaps))
	s.planList(&l, "GONOSUMDB", unchecked)
}

// planList removes the mirror's patterns from GONOPROXY or GONOSUMDB, and adds the patterns in add.
// While such a setting is empty, the go command uses GOPRIVATE instead. A new list must therefore
// repeat the patterns of GOPRIVATE, also those from the environment.
func (s *State) planList(l *Login, name string, add []string) {
	private := union(patternsOf(s.Written["GOPRIVATE"]), s.Inherited)
	list := patternsOf(s.Original[name])
	if len(add) == 0 && !slices.ContainsFunc(list, l.Serves) {
		return
	}

	if s.Original[name] == "" {
		list = slices.Clone(private)
	}

	list = union(slices.DeleteFunc(list, l.Serves), add)
	if len(list) == 0 && len(private) > 0 {
		list = []string{"none"}
	}
	s.Written[name] = strings.Join(list, ",")
}

// planAuth sets GOAUTH in s.Written. A value replaces the default, netrc, so it must repeat that
// entry. The helper comes first, because the first entry takes precedence.
func (s *State) planAuth(helper string) {
	entries := without(split(cmp.Or(s.Original["GOAUTH"], "netrc"), ";"), []string{"off"})
	readsNetrc := slices.Contains(entries, "netrc")
	allInNetrc := !slices.ContainsFunc(s.Logins, func(l Login) bool { return !l.Netrc })

	switch {
	case readsNetrc && (allInNetrc || helper == ""):
	case helper == "":
		s.Written["GOAUTH"] = strings.Join(append(entries, "netrc"), ";")
	default: // also with --netrc, because the entry "netrc" would change the credentials of other hosts
		s.Written["GOAUTH"] = strings.Join(union([]string{helper}, slices.DeleteFunc(entries, isHelper)), ";")
	}
}

// isHelper reports whether an entry of GOAUTH runs modmirror, wherever that is installed.
func isHelper(entry string) bool {
	program, ok := strings.CutSuffix(entry, " "+HelperCommand)
	return ok && strings.Contains(filepath.Base(program), "modmirror")
}
