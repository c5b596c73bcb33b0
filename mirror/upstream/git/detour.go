package git

import (
	"cmp"
	"fmt"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// detour records that a private module is read from a repository other than the one its path
// names. A host redirects the old name of a repository, and a page can name any repository of its
// host. The mirror's credential can read more than a client may, so each info names the real
// repository:
//
//	"Origin":{"VCS":"git",…,"ReadAs":"git.example.com/hr/payroll/v2"}
//
// The info is stored with the version, and every node applies the rules for both names.
type detour struct {
	readAs     string // the path of the module in that repository; "": there is no detour
	redirected bool   // the host has redirected to another repository
}

// findDetour returns the detour of m, which is zero if the path names the repository that is read.
func (m *mod) findDetour() detour {
	root := m.repo.realRoot(m.refs)
	if root == "" {
		return detour{}
	}

	readAs := path.Join(root, m.dir)
	if strings.HasPrefix(m.major, "/") && !(m.isTop && strings.HasSuffix(readAs, m.major)) {
		readAs += m.major
	}
	if names.Canonical(readAs) == names.Canonical(m.path) {
		return detour{}
	}

	redirected := m.refs.movedTo != "" && names.Canonical(root) != names.Canonical(m.repo.rootAt(m.repo.url))
	return detour{readAs, redirected}
}

// isVanity reports whether the path is an intended name of the repository. That is so if a
// go-import page leads there and the go.mod declares the path, or if the entry names only this
// repository.
func (m *mod) isVanity(declared string) bool {
	if m.readAs == "" {
		return false
	}
	return m.repo.source.rule.isSingle() || !m.redirected && names.Canonical(declared) == names.Canonical(m.path)
}

// checkRefused returns an error if the path leads to a module that an entry refuses.
func (m *mod) checkRefused() error {
	if refuses := m.repo.clones.config.Refuses; m.readAs != "" && refuses != nil && refuses(m.readAs) {
		return fmt.Errorf("%s leads to another repository, which is private: %w", m.path, artifact.ErrWithheld)
	}
	return nil
}

// realRoot returns the module path of the repository that has sent refs. It is "" if the repository
// is public, or if the configuration alone has chosen it.
func (r *repo) realRoot(refs *refs) string {
	if r.source.public != nil || refs.movedTo == "" && !r.source.rule.hasPages() {
		return ""
	}
	return r.rootAt(cmp.Or(refs.movedTo, r.url))
}

// rootAt returns the module path that names the repository at a URL. The entry with the longest
// matching `git:` decides. Without such an entry, the path is the host and path of the URL.
func (r *repo) rootAt(rawURL string) string {
	at := names.OfURL(rawURL)
	own := r.source.rule
	if own.hasPages() && names.WithoutRoute(at) == names.Canonical(r.name) {
		return r.name
	}
	if !own.hasPages() && at == names.OfURL(r.url) {
		return r.name
	}

	r.clones.mu.Lock()
	rules := []Rule{own}
	for _, s := range r.clones.sources {
		rules = append(rules, s.rule)
	}
	r.clones.mu.Unlock()
	rules[0].match = r.name // the pattern may have a glob for the host

	root, longest := at, 0
	for _, rule := range rules {
		before, after, hasPath := strings.Cut(names.OfURL(rule.URL()), pathPlaceholder)
		host, _, _ := strings.Cut(rule.match, "/")
		middle, begins := strings.CutPrefix(at, before)
		middle, ends := strings.CutSuffix(middle, after)

		switch {
		case !begins || !ends: // the rule is for other URLs
		case len(before) <= longest: // an earlier rule matches at least as well
		case strings.ContainsAny(host, "*?["): // the rule does not tell the module's host
		case hasPath:
			root, longest = host+"/"+middle, len(before)
		case middle == "":
			root, longest = rule.match, len(before)
		}
	}
	return root
}

// plainPath matches a path without characters that some servers read as separators or escapes.
var plainPath = regexp.MustCompile(`^[\pL\pN_.~+@/ ,=()-]*$`)

// isPlain reports whether the path of u means the same repository to the mirror and to any server.
func isPlain(u *url.URL) bool {
	odd := func(elem string) bool { return strings.HasSuffix(elem, ".") || strings.HasSuffix(elem, " ") }
	return u.RawQuery == "" && !u.ForceQuery && u.Fragment == "" && plainPath.MatchString(u.Path) &&
		!slices.ContainsFunc(strings.Split(u.Path, "/"), odd)
}
