package git

import (
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"modmirror/mirror/artifact/names"
)

// Place is the location of a module: a repository, and the module path of its root.
type Place struct {
	URL  string // the repository's URL, without secrets
	Root string // the module path of its root directory, or of Dir
	Dir  string // the directory in which modules begin; "" for the root
}

// Rule finds the repositories of the modules of one entry.
type Rule struct {
	match    string // the pattern
	elems    int    // number of path elements in the pattern
	template string // the URL with {path}; "" if there is none
	host     string // set if there is no template
	dir      string // the directory in which modules begin; see [Rule.In]
}

// pathPlaceholder stands in a URL template for the root's path without the host.
const pathPlaceholder = "{path}"

// ParseRule returns the rule for the modules that match a pattern. template is the URL of their
// repositories, with the scheme https, http, ssh or file. {path} stands for the matched part of
// the module path, without the host; see places. Without a template, repositories are found as by
// the go command: on a known host, or through the page of each module path.
func ParseRule(match, template string) (Rule, error) {
	elems := strings.Split(match, "/")
	if template == "" {
		if strings.ContainsAny(elems[0], "*?[") {
			return Rule{}, fmt.Errorf("which host has the repositories of %s is not known: "+
				"add `git:` with their URL, or `upstream:` with that of a module proxy; "+
				"to have the modules refused, write the pattern alone", elems[0])
		}
		return Rule{match: match, host: elems[0]}, nil
	}

	u, err := url.Parse(strings.ReplaceAll(template, pathPlaceholder, "path"))
	switch {
	case err != nil:
		return Rule{}, errors.New("git is not a URL: write it as ssh://git@host/path.git, not as git@host:path.git")
	case !slices.Contains([]string{"https", "http", "ssh", "file"}, u.Scheme):
		return Rule{}, errors.New("git must have the scheme https, ssh or file")
	case (u.Scheme == "file") != (u.Host == "") || u.Path == "":
		return Rule{}, errors.New("git needs a host and a path, such as https://git.example.com/{path}.git, " +
			"or a directory, such as file:///srv/git/{path}.git")
	case strings.HasPrefix(u.Host, "-") || strings.Contains(u.Host, "path") && !strings.Contains(template, u.Host):
		return Rule{}, errors.New("git has {path} in its host: write out the name of the host")
	case u.RawQuery != "" || u.Fragment != "":
		return Rule{}, errors.New("git has a query or a fragment: leave it out")
	case u.User != nil && (u.Scheme != "ssh" || hasPassword(u.User)):
		return Rule{}, errors.New("git has a user or password in its URL: write them as user and password-file")
	case !strings.Contains(template, pathPlaceholder) && strings.ContainsAny(match, "*?["):
		return Rule{}, errors.New("all modules of the pattern would come from one repository: add {path} to git")
	}

	return Rule{match: match, elems: len(elems), template: template}, nil
}

// In returns the rule for modules that begin in a directory of their repository.
func (r Rule) In(dir string) (Rule, error) {
	switch clean := strings.Trim(dir, "/"); {
	case dir == "":
	case clean == "." || !isDirectory(clean) || !plainPath.MatchString(clean):
		return r, fmt.Errorf("directory: %q is not a directory in a repository: write it as lang/go", dir)
	default:
		r.dir = clean
	}
	return r, nil
}

// URL returns the URL of the repositories, with {path} for the part that varies.
func (r Rule) URL() string {
	if r.template == "" {
		return "https://" + r.host + "/" + pathPlaceholder
	}
	return r.template
}

func hasPassword(u *url.Userinfo) bool {
	_, ok := u.Password()
	return ok
}

// knownHosts are the git hosts that the go command knows, with the number of elements in a root.
var knownHosts = map[string]int{
	"github.com":        3,
	"bitbucket.org":     3,
	"git.openstack.org": 3,
	"git.apache.org":    2,
	"hub.jazz.net":      4,
}

// knownElem matches a valid path element on such a host.
var knownElem = regexp.MustCompile(`^[\w.\-]+$`)

// hasPages reports whether the host must be asked where repositories are.
func (r Rule) hasPages() bool { return r.template == "" && knownHosts[r.host] == 0 }

// maxDepth is the number of elements that the root of a repository can have beyond the pattern.
const maxDepth = 10

// places returns the candidate repositories of a module, for a rule without pages. The first one
// that exists counts. A path without a candidate is [fs.ErrNotExist]. For host/a/b/c, the roots
// are:
//
//	pattern  protocol      roots
//	host/*   over https    host/a
//	host/*   otherwise     host/a, host/a/b/c, host/a/b
//	host                   host/a/b/c, host/a/b, host/a
func (r Rule) places(modulePath string) ([]Place, error) {
	elems := strings.Split(modulePath, "/")
	n := r.rootElems()
	if len(elems) < n {
		return nil, absent("%s is above repositories, and no module", modulePath)
	}

	if r.template == "" {
		if slices.ContainsFunc(elems[1:], func(elem string) bool { return !knownElem.MatchString(elem) }) {
			return nil, absent("%s leads to no repository", modulePath)
		}
		root := strings.Join(elems[:n], "/")
		return []Place{{URL: "https://" + root, Root: root}}, nil
	}

	hostOnly := r.elems == 1
	if r.isSingle() || !hostOnly && strings.HasPrefix(r.template, "http") {
		return r.placesAt(elems[:n]), nil
	}

	// A root cannot go on after an element that ends with ".git".
	deepest := min(len(elems), n+maxDepth)
	isEnd := func(elem string) bool { return strings.HasSuffix(elem, gitSuffix) }
	if i := slices.IndexFunc(elems[n-1:deepest], isEnd); i >= 0 {
		deepest = n + i
		if hostOnly {
			return r.placesAt(elems[:deepest]), nil
		}
	}

	var deeper []Place
	for depth := deepest; depth > n; depth-- {
		deeper = append(deeper, r.placesAt(elems[:depth])...)
	}
	if hostOnly {
		return append(deeper, r.placesAt(elems[:n])...), nil
	}
	return append(r.placesAt(elems[:n]), deeper...), nil
}

// rootElems returns the least number of elements in the root of a repository.
func (r Rule) rootElems() int {
	switch {
	case r.template == "":
		return knownHosts[r.host]
	case r.isSingle():
		return r.elems
	}
	return max(r.elems, 2)
}

// placesAt returns the URLs of the repository with a root. In a module path, ".git" only marks the
// end of the root, and some hosts reject it. Others have it in the name, so it is the second
// choice.
func (r Rule) placesAt(root []string) []Place {
	at := func(path string) Place {
		return Place{URL: strings.ReplaceAll(r.template, pathPlaceholder, path), Root: strings.Join(root, "/"), Dir: r.dir}
	}

	path := strings.Join(root[1:], "/")
	if plain, ok := strings.CutSuffix(path, gitSuffix); ok && !r.isSingle() {
		return []Place{at(plain), at(path)}
	}
	return []Place{at(path)}
}

// Repository returns a name that all modules of a repository share, in all spellings. For a rule
// with pages, all repositories with the same host and first element share it too.
func (r Rule) Repository(modulePath string) string {
	modulePath = names.Canonical(modulePath)
	if r.hasPages() {
		elems := strings.SplitN(modulePath, "/", 3)
		return strings.Join(elems[:min(2, len(elems))], "/")
	}

	elems := strings.Split(modulePath, "/")
	return strings.Join(elems[:min(r.rootElems(), len(elems))], "/")
}

// isSingle reports whether all modules come from the one repository that the entry names.
func (r Rule) isSingle() bool {
	return r.template != "" && !strings.Contains(r.template, pathPlaceholder)
}
