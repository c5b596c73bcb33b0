package git

import (
	"errors"
	"fmt"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"

	"modmirror/mirror/artifact/names"
)

// Place is the location of a module: a repository, and the module path of its root.
type Place struct {
	URL  string // the repository's URL, without secrets
	Root string // the module path that maps to the directory Dir in the repository
	Dir  string // the subdirectory that contains the modules; "" for the top level
}

// Rule maps the module paths that match a pattern to repository URLs.
type Rule struct {
	match    string // the module path pattern
	elems    int    // number of path elements in the pattern
	template string // the repository URL, which may contain a placeholder; "" if not configured
	host     string // the host name in the pattern; only set if template is empty
	dir      string // the subdirectory that contains the modules; see [Rule.In]
}

// ParseRule returns the rule for modules that match a pattern. The template is their repository
// URL, with the scheme https, http, ssh or file. In it, {path} stands for the matched part of the
// module path, without the host, and {name} for the last element of that part. If the template is
// empty, repositories are found as the go command finds them: from a list of well-known hosts, or
// through go-import pages.
func ParseRule(match, template string) (Rule, error) {
	elems := strings.Split(match, "/")
	if template == "" {
		if strings.ContainsAny(elems[0], "*?[") {
			return Rule{}, fmt.Errorf("the git host of %s is not known: "+
				"write one entry for each git host, or add `upstream:` with the URL of a module proxy; "+
				"to have all other modules refused, write the pattern alone", elems[0])
		}
		return Rule{match: match, host: elems[0]}, nil
	}

	rule := Rule{match: match, elems: len(elems), template: template}
	u, err := url.Parse(names.Expand(template, "host/path"))
	switch {
	case err != nil:
		return Rule{}, errors.New("git is not a URL: write it as ssh://git@host/path.git, not as git@host:path.git")
	case !slices.Contains([]string{"https", "http", "ssh", "file"}, u.Scheme):
		return Rule{}, errors.New("git must have the scheme https, ssh or file")
	case (u.Scheme == "file") != (u.Host == "") || u.Path == "":
		return Rule{}, errors.New("git needs a host and a path, such as https://git.example.com/{path}.git, " +
			"or a directory, such as file:///srv/git/{path}.git")
	case strings.HasPrefix(u.Host, "-") || strings.Contains(u.Host, "path") && !strings.Contains(template, u.Host):
		return Rule{}, errors.New("git has {path} or {name} in its host: write out the name of the host")
	case u.RawQuery != "" || u.Fragment != "":
		return Rule{}, errors.New("git has a query or a fragment: leave it out")
	case u.User != nil && (u.Scheme != "ssh" || hasPassword(u.User)):
		return Rule{}, errors.New("git has a user or password in its URL: write them as user and password-file")
	case rule.isSingleRepo() && strings.ContainsAny(match, "*?["):
		return Rule{}, errors.New("all modules of the pattern would come from one repository: " +
			"add {path} or {name} to git")
	case rule.hasName() && strings.Count(template, "{") > 1:
		return Rule{}, errors.New("git has {name} and a second placeholder: keep only one")
	case rule.hasName() && !endsInOnlyWildcard(elems):
		return Rule{}, errors.New("{name} needs a pattern with a wildcard in its last element only, " +
			"such as dev.azure.com/acme/shop/*: write an entry for each project")
	}

	return rule, nil
}

// endsInOnlyWildcard reports whether the last element of a pattern, which must not be its host, is
// the only one that varies. With {name}, any other wildcard would give a repository many paths.
func endsInOnlyWildcard(elems []string) bool {
	first := slices.IndexFunc(elems, func(elem string) bool { return strings.ContainsAny(elem, "*?[") })
	return first > 0 && first == len(elems)-1
}

// In returns a copy of the rule for modules that live in a subdirectory of their repository.
func (r Rule) In(dir string) (Rule, error) {
	if dir == "" {
		return r, nil
	}

	clean := strings.Trim(dir, "/")
	if clean == "." || !isDirectory(clean) || !plainPath().MatchString(clean) {
		return r, fmt.Errorf("directory: %q is not a directory in a repository: write it as lang/go", dir)
	}
	r.dir = clean
	return r, nil
}

// URL returns the URL of the repositories, with a placeholder for the part that varies.
func (r Rule) URL() string {
	if r.template == "" {
		return "https://" + r.host + "/" + names.PathPlaceholder
	}
	return r.template
}

func hasPassword(u *url.Userinfo) bool {
	_, ok := u.Password()
	return ok
}

// knownHosts maps the hosts built into the go command to the number of path elements in a
// repository root. For example, github.com/owner/repo has three.
var knownHosts = map[string]int{
	"github.com":        3,
	"bitbucket.org":     3,
	"git.openstack.org": 3,
	"git.apache.org":    2,
	"hub.jazz.net":      4,
}

// knownElem matches a valid path element on one of the knownHosts.
var knownElem = regexp.MustCompile(`^[\w.\-]+$`)

// hasPages reports whether repositories must be discovered through go-import pages.
func (r Rule) hasPages() bool { return r.template == "" && knownHosts[r.host] == 0 }

// maxDepth limits how many path elements a repository root may have beyond those in the pattern.
const maxDepth = 10

// places returns the repositories that may contain a module, for a rule that does not use go-import
// pages. The caller uses the first one that exists. If there are no candidates, the error matches
// [fs.ErrNotExist]. For the module host/a/b/c, the candidate roots are:
//
//	pattern  protocol      roots
//	host/*   over https    host/a
//	host/*   with {name}   host/a
//	host/*   otherwise     host/a, host/a/b/c, host/a/b
//	host                   host/a/b/c, host/a/b, host/a
func (r Rule) places(modulePath string) ([]Place, error) {
	elems := strings.Split(modulePath, "/")
	minDepth := r.rootElems()
	if len(elems) < minDepth {
		return nil, notFound("%s is a parent path of repositories, not a module", modulePath)
	}

	if r.template == "" {
		if slices.ContainsFunc(elems[1:], func(elem string) bool { return !knownElem.MatchString(elem) }) {
			return nil, notFound("%s leads to no repository", modulePath)
		}
		root := strings.Join(elems[:minDepth], "/")
		return []Place{{URL: "https://" + root, Root: root}}, nil
	}

	// The host never sees the elements before {name}, so it cannot reject a ".git" in them.
	if r.hasName() && !strings.EqualFold(strings.Join(elems[:minDepth-1], "/"), path.Dir(r.match)) {
		return nil, notFound("%s leads to no repository; begin the path with %s", modulePath, path.Dir(r.match))
	}

	// Azure DevOps has two paths for a repository, and {name} would take the "_git" of one for its name.
	isAzure := strings.Contains(r.template, "/_git/") || strings.Contains(r.template, "/v3/") // over https or ssh
	if isAzure && r.hasName() && elems[minDepth-1] == "_git" {
		return nil, notFound("%s leads to no repository; the operator must copy the private entry, "+
			"and write `match: %s/_git/*` in the copy", modulePath, path.Dir(r.match))
	}

	hostOnly := r.elems == 1
	if r.isSingleRepo() || r.hasName() || !hostOnly && strings.HasPrefix(r.template, "http") {
		return r.placesAt(elems[:minDepth]), nil
	}

	// An element ending in ".git" marks the end of the repository root, so look no deeper.
	deepest := min(len(elems), minDepth+maxDepth)
	isEnd := func(elem string) bool { return strings.HasSuffix(elem, gitSuffix) }
	if i := slices.IndexFunc(elems[minDepth-1:deepest], isEnd); i >= 0 {
		deepest = minDepth + i
		if hostOnly {
			return r.placesAt(elems[:deepest]), nil
		}
	}

	var deeper []Place
	for depth := deepest; depth > minDepth; depth-- {
		deeper = append(deeper, r.placesAt(elems[:depth])...)
	}
	if hostOnly {
		return append(deeper, r.placesAt(elems[:minDepth])...), nil
	}
	return append(r.placesAt(elems[:minDepth]), deeper...), nil
}

// rootElems returns the minimum number of path elements in a repository root.
func (r Rule) rootElems() int {
	switch {
	case r.template == "":
		return knownHosts[r.host]
	case r.isSingleRepo():
		return r.elems
	}
	return max(r.elems, 2)
}

// placesAt returns the URLs to try for a repository root. In a module path, ".git" merely marks the
// end of the root, and some hosts reject it, so the URL without it comes first. The URL with the
// suffix follows, for hosts where it is part of the name.
func (r Rule) placesAt(root []string) []Place {
	rootPath := strings.Join(root, "/")
	at := func(spelling string) Place {
		return Place{URL: names.Expand(r.template, spelling), Root: rootPath, Dir: r.dir}
	}

	if plain, ok := strings.CutSuffix(rootPath, gitSuffix); ok && !r.isSingleRepo() {
		return []Place{at(plain), at(rootPath)}
	}
	return []Place{at(rootPath)}
}

// Repository returns a key that is the same for all modules in a repository, however their paths
// are spelled (see [names.Canonical]). If the rule uses go-import pages, the key is just the host
// and the first path element, so several repositories may share it.
func (r Rule) Repository(modulePath string) string {
	modulePath = names.Canonical(modulePath)
	if r.hasPages() {
		elems := strings.SplitN(modulePath, "/", 3)
		return strings.Join(elems[:min(2, len(elems))], "/")
	}

	elems := strings.Split(modulePath, "/")
	return strings.Join(elems[:min(r.rootElems(), len(elems))], "/")
}

// isSingleRepo reports whether the rule maps all its modules to one fixed repository.
func (r Rule) isSingleRepo() bool {
	return r.template != "" && !strings.Contains(r.template, names.PathPlaceholder) && !r.hasName()
}

func (r Rule) hasName() bool { return strings.Contains(r.template, names.NamePlaceholder) }
