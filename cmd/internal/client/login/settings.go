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

// managedSettings are the settings of the go command that a login changes.
var managedSettings = []string{"GOPROXY", "GOSUMDB", "GOAUTH", "GOPRIVATE", "GONOPROXY", "GONOSUMDB"}

// HelperCommand is the modmirror subcommand that the go command runs through GOAUTH.
const HelperCommand = "goauth"

// Change describes an update to one go env setting. An empty value means unset.
type Change struct {
	Name string `json:"name"`
	From string `json:"from"`
	To   string `json:"to"`
}

// Plan returns the changes that make the go command use the current login, given the settings now
// in the go env file. If there is no login, the changes restore the original settings. Plan also
// updates s.Original, s.Written and s.Inherited. left has the logins that the user has just ended.
func (s *State) Plan(goEnv map[string]string, m Machine, left ...*Login) (changes []Change) {
	original := map[string]string{}
	for _, name := range managedSettings {
		original[name] = s.originalOf(name, goEnv[name])
	}

	lastProxies := s.Written["GOPROXY"]
	s.Original = original
	s.Written = maps.Clone(original)

	if l := s.current(); l != nil {
		s.Written["GOPROXY"] = l.proxy() + l.otherProxies(original, lastProxies, m.Getenv)
		s.updateInherited(l, patternsOf(m.Getenv("GOPRIVATE")))
		s.planSources(*l, m.Getenv)
		s.planAuth(m.Helper)
	}
	s.planLeft(goEnv, m, left)

	for _, name := range managedSettings {
		if goEnv[name] != s.Written[name] {
			changes = append(changes, Change{Name: name, From: goEnv[name], To: s.Written[name]})
		}
	}
	return changes
}

// otherProxies returns the end of the user's own GOPROXY that must stay after the mirror's entries.
// written is the GOPROXY of the last login.
//
// If the mirror does not find a module, the go command asks the next proxy, which leaks the name. So
// these proxies stay only if the user's other private modules may come from them.
func (l *Login) otherProxies(original map[string]string, written string, getenv func(string) string) string {
	// A name that the user has taken out of the login is no other proxy.
	mirror := Login{URL: l.URL, Failover: l.Failover, Listed: union(l.Listed, l.former)}
	own, rest := mirror.cutOwnEntries(original["GOPROXY"])

	// If an earlier login kept them, assume that they are still needed. The reason may have been an
	// environment variable, such as GONOSUMDB, that this shell lacks.
	_, writtenRest := mirror.cutOwnEntries(written)
	isNeeded := writtenRest == rest || len(l.otherPrivatePatterns(original, getenv)) > 0
	if own == "" || !isNeeded {
		return ""
	}
	return rest
}

// originalOf returns the value that a setting would have without any login, given its current
// value. It preserves edits that the user has made since the login.
func (s *State) originalOf(name, current string) string {
	written, ok := s.Written[name]
	switch {
	case !ok:
		return current
	case current == written:
		return s.Original[name]
	case name == "GOPROXY", name == "GOSUMDB":
		return current
	case name == "GOAUTH":
		added := without(split(written, ";"), append(split(s.Original[name], ";"), "netrc"))
		return strings.Join(without(split(current, ";"), added), ";")
	}

	// The user has edited this list since the login. Keep the edits, but restore the patterns that
	// the login removed. Otherwise those private module names would leak after a logout.
	originalPatterns := patternsOf(cmp.Or(s.Original[name], s.Original["GOPRIVATE"]))
	removed := without(originalPatterns, patternsOf(cmp.Or(written, s.Written["GOPRIVATE"])))
	defaultsToGOPRIVATE := name != "GOPRIVATE" && current == ""
	if len(removed) == 0 || defaultsToGOPRIVATE {
		return current
	}
	return strings.Join(union(patternsOf(current), removed), ",")
}

// updateInherited adds envPatterns, the patterns in the GOPRIVATE environment variable, to
// s.Inherited. Patterns from earlier logins are kept, unless they are gone from the variable and
// would disable checksum verification for too many modules: for example "*", or "example.com" after
// the user has narrowed it to "example.com/team".
func (s *State) updateInherited(l *Login, envPatterns []string) {
	var kept []string
	for _, old := range s.Inherited {
		wasNarrowed := slices.ContainsFunc(envPatterns, func(p string) bool { return covers([]string{old}, p) })
		isTooBroad := wasNarrowed || old == "*" || l.overlaps(old)
		if slices.Contains(envPatterns, old) || !isTooBroad {
			kept = append(kept, old)
		}
	}
	s.Inherited = union(kept, envPatterns)
}

// planSources computes GOSUMDB, GOPRIVATE, GONOPROXY and GONOSUMDB in s.Written. It takes a copy of
// the login, and clears the copy's Served and GOSUMDB fields if the go command cannot use them.
func (s *State) planSources(l Login, getenv func(string) string) {
	goEnv := s.Written

	// The environment may override GOPROXY or GOSUMDB with another server. That server must not
	// learn the names of the mirror's private modules, so plan as if the mirror did not serve or
	// verify these modules.
	proxies := cmp.Or(getenv("GOPROXY"), goEnv["GOPROXY"])
	if !l.isFirstIn(proxies) {
		l.Served = nil
		l.GOSUMDB = ""
	}
	if database := getenv("GOSUMDB"); database != "" && database != l.GOSUMDB {
		l.GOSUMDB = ""
	}

	// A user with GOSUMDB=off or a custom database may have listed private modules only in
	// GONOPROXY. Add them to GONOSUMDB too, or their names would be sent to the mirror's database.
	// If the environment overrides GONOSUMDB and omits them, keep the user's GOSUMDB instead.
	var noSumDB []string
	replacesUserDatabase := l.GOSUMDB != "" && goEnv["GOSUMDB"] != "" && goEnv["GOSUMDB"] != l.GOSUMDB
	if replacesUserDatabase {
		userNoProxy := cmp.Or(getenv("GONOPROXY"), goEnv["GONOPROXY"], getenv("GOPRIVATE"), goEnv["GOPRIVATE"])
		noSumDB = l.unprotected(patternsOf(userNoProxy))
	}
	if slices.ContainsFunc(noSumDB, func(p string) bool { return envOmits(getenv("GONOSUMDB"), p) }) {
		l.GOSUMDB = ""
	}
	goEnv["GOSUMDB"] = cmp.Or(l.GOSUMDB, goEnv["GOSUMDB"])

	// The private modules of the user's other mirrors must not be looked up in a checksum database.
	// If such a mirror is not in GOPROXY, its modules are fetched directly from their repositories.
	noProxy := l.unprotected(s.Direct)
	for _, other := range s.Logins {
		noSumDB = union(noSumDB, l.unprotected(other.Private))
		if !other.isIn(proxies) {
			noProxy = union(noProxy, l.unprotected(other.Private))
		}
	}

	// If the mirror has no checksum database of its own, exempt its private modules from
	// verification, because the public database does not contain them.
	if l.GOSUMDB == "" {
		noSumDB = union(noSumDB, l.Private)
	}

	if private := patternsOf(goEnv["GOPRIVATE"]); slices.ContainsFunc(private, l.Serves) {
		goEnv["GOPRIVATE"] = strings.Join(slices.DeleteFunc(private, l.Serves), ",")
	}
	s.planList(&l, "GONOPROXY", slices.DeleteFunc(noProxy, l.overlaps))
	s.planList(&l, "GONOSUMDB", noSumDB)
}

// planList computes GONOPROXY or GONOSUMDB in s.Written. It removes the patterns of modules that
// the mirror serves, and appends those in add. Both settings default to GOPRIVATE only while they
// are empty. A newly written list must therefore repeat the GOPRIVATE patterns, including those
// from the environment.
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
		list = []string{"none"} // an empty value would fall back to GOPRIVATE
	}
	s.Written[name] = strings.Join(list, ",")
}

// planAuth computes GOAUTH in s.Written. Setting GOAUTH replaces its default, "netrc", so that
// entry must then be listed explicitly. The helper argument, a "modmirror goauth" command, comes
// first, because the first entry takes precedence.
func (s *State) planAuth(helper string) {
	entries := without(split(cmp.Or(s.Original["GOAUTH"], "netrc"), ";"), []string{"off"})
	readsNetrc := slices.Contains(entries, "netrc")
	allInNetrc := !slices.ContainsFunc(s.Logins, func(l Login) bool { return !l.Netrc || l.AlsoHelper })

	switch {
	case readsNetrc && (allInNetrc || helper == ""):
		return // the user's GOAUTH needs no change
	case helper == "":
		s.Written["GOAUTH"] = strings.Join(append(entries, "netrc"), ";")
	default:
		// If GOAUTH does not list "netrc", use the helper in any case. Adding that entry
		// would change which credentials are sent to other hosts.
		s.Written["GOAUTH"] = strings.Join(union([]string{helper}, slices.DeleteFunc(entries, isHelper)), ";")
	}
}

// isHelper reports whether an entry of GOAUTH runs modmirror, wherever that is installed.
func isHelper(entry string) bool {
	program, ok := strings.CutSuffix(entry, " "+HelperCommand)
	return ok && strings.Contains(filepath.Base(program), "modmirror")
}
