package login

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strings"
)

// This file computes the go command's settings. Each login and logout starts again from the user's
// own settings (State.Original), and derives the new ones (State.Written). The mirror's private
// modules must be fetched through the mirror, and no private module name may leak to another
// server. For a mirror that serves git.example.com and has no checksum database of its own:
//
//	Original  GOPRIVATE=git.example.com,other.example
//	Written   GOPRIVATE=other.example
//	          GONOSUMDB=other.example,git.example.com
//	          GOPROXY=https://goproxy.example.com

// variables are the settings of the go command that a login changes.
var variables = []string{"GOPROXY", "GOSUMDB", "GOAUTH", "GOPRIVATE", "GONOPROXY", "GONOSUMDB"}

// HelperCommand is the modmirror subcommand that the go command runs through GOAUTH.
const HelperCommand = "goauth"

// Change describes an update to one go env setting. An empty value means unset.
type Change struct {
	Name string `json:"name"`
	From string `json:"from"`
	To   string `json:"to"`
}

// Plan returns the changes that make the go command use the current login, given the settings now
// in the go env file. If there is no login, the changes restore the original settings.
func (s *State) Plan(have map[string]string, m Machine) (changes []Change) {
	original := map[string]string{}
	for _, name := range variables {
		original[name] = s.originalOf(name, have[name])
	}

	// If an earlier login left GOPROXY unchanged, respect that. It may have seen environment
	// variables that are not set in this shell.
	keptProxies := s.Written["GOPROXY"] == original["GOPROXY"]
	s.Original, s.Written = original, maps.Clone(original)

	if l := s.Find(""); l != nil {
		// If the mirror does not find a module, the go command asks the next proxy in GOPROXY,
		// which leaks the name. So keep further proxies only if they are needed.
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

// originalOf returns the value that a setting would have without any login, given its current
// value. It preserves edits that the user has made since the login.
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

	// The user has edited this list since the login. Keep the edits, but restore the patterns that
	// the login removed. Otherwise those private module names would leak after a logout.
	had := patternsOf(cmp.Or(s.Original[name], s.Original["GOPRIVATE"]))
	removed := without(had, patternsOf(cmp.Or(written, s.Written["GOPRIVATE"])))
	if len(removed) == 0 || name != "GOPRIVATE" && have == "" {
		return have
	}
	return strings.Join(union(patternsOf(have), removed), ",")
}

// inherit adds the patterns from the GOPRIVATE environment variable to s.Inherited. It drops
// remembered patterns that the user has since narrowed, or was told to narrow. Keeping them would
// disable checksum verification for too many modules.
func (s *State) inherit(l *Login, patterns []string) {
	s.Inherited = union(slices.DeleteFunc(s.Inherited, func(old string) bool {
		isNarrowed := slices.ContainsFunc(patterns, func(p string) bool { return covers([]string{old}, p) })
		return !slices.Contains(patterns, old) && (isNarrowed || old == "*" || l.overlaps(old))
	}), patterns)
}

// planSources computes GOSUMDB, GOPRIVATE, GONOPROXY and GONOSUMDB in s.Written.
func (s *State) planSources(l Login, getenv func(string) string) {
	want := s.Written

	// The environment may override GOPROXY or GOSUMDB with another server. That server must not
	// learn the names of the mirror's private modules, so keep excluding them.
	proxies := cmp.Or(getenv("GOPROXY"), want["GOPROXY"])
	if !l.isFirstIn(proxies) {
		l.Served, l.GOSUMDB = nil, ""
	}
	if cmp.Or(getenv("GOSUMDB"), l.GOSUMDB) != l.GOSUMDB {
		l.GOSUMDB = ""
	}

	// A user with GOSUMDB=off or a custom database may have listed private modules only in
	// GONOPROXY. Before switching to the mirror's database, add them to GONOSUMDB too. If the
	// environment prevents that, do not switch.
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

	// If the mirror has no checksum database of its own, exempt its private modules from
	// verification, because the public database does not know them.
	if l.GOSUMDB == "" {
		unchecked = union(unchecked, l.Private)
	}

	if private := patternsOf(want["GOPRIVATE"]); slices.ContainsFunc(private, l.Serves) {
		want["GOPRIVATE"] = strings.Join(slices.DeleteFunc(private, l.Serves), ",")
	}
	s.planList(&l, "GONOPROXY", slices.DeleteFunc(direct, l.overlaps))
	s.planList(&l, "GONOSUMDB", unchecked)
}

// planList removes the mirror's patterns from GONOPROXY or GONOSUMDB, and appends the given ones.
// Both settings default to GOPRIVATE only while they are empty. A newly written list must therefore
// repeat the GOPRIVATE patterns, including those from the environment.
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

// planAuth computes GOAUTH in s.Written. Setting GOAUTH replaces its default, "netrc", so that
// entry must then be listed explicitly. Our helper comes first, because the first entry takes
// precedence.
func (s *State) planAuth(helper string) {
	entries := without(split(cmp.Or(s.Original["GOAUTH"], "netrc"), ";"), []string{"off"})
	readsNetrc := slices.Contains(entries, "netrc")
	allInNetrc := !slices.ContainsFunc(s.Logins, func(l Login) bool { return !l.Netrc })

	switch {
	case readsNetrc && (allInNetrc || helper == ""):
	case helper == "":
		s.Written["GOAUTH"] = strings.Join(append(entries, "netrc"), ";")
	default:
		// If GOAUTH does not list "netrc", use the helper even with --netrc. Adding that entry
		// would change which credentials are sent to other hosts.
		s.Written["GOAUTH"] = strings.Join(union([]string{helper}, slices.DeleteFunc(entries, isHelper)), ";")
	}
}

// isHelper reports whether an entry of GOAUTH runs modmirror, wherever that is installed.
func isHelper(entry string) bool {
	program, ok := strings.CutSuffix(entry, " "+HelperCommand)
	return ok && strings.Contains(filepath.Base(program), "modmirror")
}
