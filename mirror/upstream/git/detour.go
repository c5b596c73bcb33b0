package git

import (
	"cmp"
	"fmt"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// detour records that a private module was read from a different repository than its path suggests.
// This happens when the host redirects a renamed repository, or when a go-import page points
// elsewhere on the host. The mirror may have access to repositories that the client does not, so
// the .info file records the real one:
//
//	"Origin":{"VCS":"git",…,"ReadAs":"git.example.com/hr/payroll/v2"}
//
// The .info file is stored with the version, so every node can apply the access rules of both the
// requested path and the real one.
type detour struct {
	// readAs is the module's path in the repository that was actually read. It is empty if that is
	// the requested path.
	readAs string
	// redirected is true if an HTTP redirect led to the other repository.
	redirected bool
}

// findDetour checks whether a redirect or go-import page led to a different repository than the
// module path suggests. It returns the zero value if not.
func (m *mod) findDetour() detour {
	root := m.repo.realRoot(m.refs)
	if root == "" {
		return detour{}
	}

	readAs := path.Join(root, m.dir)
	if strings.HasPrefix(m.major, "/") && !(m.isRoot && strings.HasSuffix(readAs, m.major)) {
		readAs += m.major
	}
	if names.Canonical(readAs) == names.Canonical(m.path) {
		return detour{}
	}

	redirected := m.refs.movedTo != "" && names.Canonical(root) != names.Canonical(m.repo.rootAt(m.repo.remote.url))
	return detour{readAs: readAs, redirected: redirected}
}

// isVanity reports whether the module path is a deliberate alias for its repository. That is the
// case if a go-import page points to the repository and its go.mod declares the path, or if the
// configuration maps the path to this one repository.
func (m *mod) isVanity(declared string) bool {
	if m.readAs == "" {
		return false
	}
	return m.repo.source.rule.isSingleRepo() || !m.redirected && names.Canonical(declared) == names.Canonical(m.path)
}

// checkRefused returns an error if a redirect or go-import page led from m.path to a module in
// another repository, and the mirror is configured not to serve that module.
func (m *mod) checkRefused() error {
	if refuses := m.repo.clones.config.Refuses; m.readAs != "" && refuses != nil && refuses(m.readAs) {
		return fmt.Errorf("%s leads to another repository, which is private: %w", m.path, artifact.ErrWithheld)
	}
	return nil
}

// realRoot returns the module path of the repository that the refs actually came from, after any
// redirect or go-import page. It returns "" if neither was involved, or if the repository is
// public.
func (r *repo) realRoot(refs *refs) string {
	if r.source.public != nil || refs.movedTo == "" && !r.source.rule.hasPages() {
		return ""
	}
	return r.rootAt(cmp.Or(refs.movedTo, r.remote.url))
}

// rootAt maps a repository URL back to a module path, using the longest `git:` URL template in the
// configuration that matches. If none matches, it returns the URL's host and path.
func (r *repo) rootAt(rawURL string) string {
	hostAndPath := names.OfURL(rawURL)
	own := r.source.rule
	if own.hasPages() && names.WithoutRoute(hostAndPath) == names.Canonical(r.name) {
		return r.name
	}
	if !own.hasPages() && hostAndPath == names.OfURL(r.remote.url) {
		return r.name
	}

	r.clones.mu.Lock()
	rules := []Rule{own}
	for _, s := range r.clones.sources {
		rules = append(rules, s.rule)
	}
	r.clones.mu.Unlock()
	// The configured pattern may have a wildcard in its host, so use the concrete path instead.
	rules[0].match = r.name

	root, longest := hostAndPath, 0
	if own.hasName() { // the paths of other projects lack "_git" too
		root = names.WithoutRoute(root)
	}
	for _, rule := range rules {
		before, placeholder, after := names.CutPlaceholder(names.OfURL(rule.URL()))
		host, _, _ := strings.Cut(rule.match, "/")
		middle, begins := strings.CutPrefix(hostAndPath, before)
		middle, ends := strings.CutSuffix(middle, after)

		isBetterMatch := begins && ends && len(before) > longest
		// A module path cannot be derived from a pattern whose host has a wildcard.
		if !isBetterMatch || strings.ContainsAny(host, "*?[") {
			continue
		}

		switch {
		case placeholder == names.PathPlaceholder:
			root, longest = host+"/"+middle, len(before)
		case placeholder == names.NamePlaceholder && !strings.Contains(middle, "/"):
			root, longest = path.Dir(rule.match)+"/"+middle, len(before)
		case middle == "":
			root, longest = rule.match, len(before)
		}
	}
	return root
}

// plainPath matches a path without characters that some servers read as separators or escapes.
var plainPath = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[\pL\pN_.~+@/ ,=()-]*$`)
})

// isPlain reports whether a URL is simple enough that the mirror and any server will agree on which
// repository it refers to.
func isPlain(u *url.URL) bool {
	if u.RawQuery != "" || u.ForceQuery || u.Fragment != "" {
		return false
	}

	isAmbiguous := func(elem string) bool { return strings.HasSuffix(elem, ".") || strings.HasSuffix(elem, " ") }
	return plainPath().MatchString(u.Path) && !slices.ContainsFunc(strings.Split(u.Path, "/"), isAmbiguous)
}
