package names

import (
	"net/url"
	"path"
	"slices"
	"strings"
)

// OfURL returns the host and path of a git repository's URL, as a canonical path.
func OfURL(rawURL string) string {
	u, err := url.Parse(rawURL)
	if err != nil {
		return rawURL
	}
	p := strings.TrimSuffix(strings.ToLower(path.Clean("/"+u.Path)), "/"+gitSuffix)
	return Canonical(u.Hostname() + strings.TrimRight(p, "/"))
}

// WithoutRoute removes the fixed element "scm" or "_git" from a path returned by [OfURL]. Bitbucket
// Data Center and Azure DevOps put these elements into every repository URL.
func WithoutRoute(p string) string {
	elems := strings.Split(p, "/")
	if len(elems) == 4 && elems[1] == "scm" {
		elems = slices.Delete(elems, 1, 2)
	}
	return strings.Join(slices.DeleteFunc(elems, func(e string) bool { return e == "_git" }), "/")
}
