package login

import (
	"cmp"
	"net/url"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact/names"
)

// split returns the trimmed, non-empty elements of a list.
func split(list, separator string) (elements []string) {
	for e := range strings.SplitSeq(list, separator) {
		e = strings.TrimSpace(e)
		if e != "" {
			elements = append(elements, e)
		}
	}
	return elements
}

// union returns the elements of a, followed by the elements of b that are not in a.
func union(a, b []string) []string { return slices.Concat(a, without(b, a)) }

// without returns the elements of a that are not in b.
func without(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(e string) bool { return slices.Contains(b, e) })
}

// patternsOf returns the patterns in a value of GOPRIVATE, GONOPROXY or GONOSUMDB.
func patternsOf(list string) []string { return without(split(list, ","), []string{"none"}) }

// effective returns the patterns that the go command uses for GONOPROXY or GONOSUMDB.
func effective(name string, goEnv map[string]string, getenv func(string) string) []string {
	return patternsOf(cmp.Or(getenv(name), goEnv[name], getenv("GOPRIVATE"), goEnv["GOPRIVATE"]))
}

// covers reports whether the list of patterns matches every module under the given pattern.
func covers(patterns []string, pattern string) bool {
	return module.MatchPrefixPatterns(strings.Join(patterns, ","), strings.TrimSuffix(pattern, "/")+"/*")
}

// envOmits reports whether the value of an environment variable such as GONOPROXY is non-empty and
// does not cover the pattern. "modmirror login" cannot add the pattern in that case, because the
// environment overrides go env -w.
func envOmits(variable, pattern string) bool {
	return variable != "" && !covers(patternsOf(variable), pattern)
}

// Serves reports whether the mirror serves every module that matches a GOPRIVATE pattern as a
// private module.
func (l *Login) Serves(pattern string) bool { return covers(l.Served, pattern) }

// unprotected returns those patterns that l.Private does not fully cover. If the mirror were asked
// for such a module, it would leak the name to its upstream.
//
// A mirror with the private pattern host/*/* also keeps shorter paths, such as host/a, from its
// upstream. Each pattern is therefore padded with wildcards, so that host/*/* covers "host".
func (l *Login) unprotected(patterns []string) []string {
	return slices.DeleteFunc(slices.Clone(patterns), func(p string) bool {
		return covers(l.Private, strings.TrimSuffix(p, "/")+"/*/*/*")
	})
}

// overlaps reports whether a pattern can match private modules of the mirror.
func (l *Login) overlaps(pattern string) bool {
	p, err := names.Compile(pattern)
	return err == nil && slices.ContainsFunc(l.Private, func(private string) bool {
		_, ok := p.Intersect(names.StoredPattern(private))
		return ok
	})
}

// firstPrivateMatch returns the first pattern in a comma-separated list that matches private
// modules of the mirror, or "" if there is none.
func (l *Login) firstPrivateMatch(list string) string {
	for _, p := range split(list, ",") {
		matches := func(private string) bool { return module.MatchPrefixPatterns(p, private) }
		if l.Serves(p) || slices.ContainsFunc(l.Private, matches) {
			return p
		}
	}
	return ""
}

// proxiesOf splits a GOPROXY list into its entries.
func proxiesOf(list string) []string { return split(strings.ReplaceAll(list, "|", ","), ",") }

// isEntry reports whether a GOPROXY entry refers to this login's mirror.
func (l *Login) isEntry(proxy string) bool {
	name, err := nameOf(proxy)
	return err == nil && (l.hasName(name) || slices.Contains(l.Listed, name))
}

// proxy returns the mirror's entries for GOPROXY.
func (l *Login) proxy() string { return cmp.Or(l.Proxy, l.Address()) }

// cutOwnEntries splits a GOPROXY list after the mirror's entries at its front. If there are any, rest
// is empty or begins with a separator.
func (l *Login) cutOwnEntries(list string) (own, rest string) {
	end := 0
	for start := 0; start < len(list); start = end + 1 {
		length := strings.IndexAny(list[start:]+",", ",|")
		if !l.isEntry(list[start : start+length]) {
			break
		}
		end = start + length
	}
	return list[:end], list[end:]
}

// isIn reports whether a GOPROXY list contains the mirror.
func (l *Login) isIn(list string) bool { return slices.ContainsFunc(proxiesOf(list), l.isEntry) }

// isFirstIn reports whether a value of GOPROXY begins with the mirror. An entry with a password
// does not count, because the go command would send the password instead of the login's token.
func (l *Login) isFirstIn(list string) bool { return slices.IndexFunc(proxiesOf(list), l.isEntry) == 0 }

// withoutUser strips the user name and password from a GOPROXY entry.
func withoutUser(proxy string) string {
	u, err := url.Parse(proxy)
	if err != nil || u.Host == "" {
		return proxy[strings.LastIndexByte(proxy, '@')+1:]
	}

	u.User = nil
	return u.String()
}
