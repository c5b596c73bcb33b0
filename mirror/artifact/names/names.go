// Package names parses and compares module paths, patterns and versions. Access rights, the
// settings for private modules, the policy, removals and the ledger all use it, so they all
// interpret a name the same way.
//
// A git host serves one repository under many spellings. These have the same canonical path:
//
//	git.example.com/acme/app
//	git.example.com/Acme/App
//	git.example.com/!acme/app
//	git.example.com/acme/app.git
//
// A canonical path is for comparing only. Sources, records and the catalog keep the real spelling,
// because the hash of a zip depends on it (go.dev/ref/mod#go-sum-files).
//
// A [Range] is a set of versions, such as >=v1.4.0 <v1.4.3.
package names

import (
	"fmt"
	"go/version"
	"net/url"
	"path"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/mod/module"
)

const gitSuffix = ".git"

// Canonical returns a module path in lower case, without escapes, and without ".git" at the end of
// any element but the host. It does not allocate if the path is canonical.
func Canonical(modulePath string) string {
	p := fold(modulePath)
	if _, rest, _ := strings.Cut(p, "/"); !strings.Contains(rest, gitSuffix) {
		return p
	}

	elems := strings.Split(p, "/")
	for i := 1; i < len(elems); i++ {
		elems[i] = stem(elems[i])
	}
	return strings.Join(elems, "/")
}

// fold returns s in lower case, without the "!" that escapes an upper-case letter.
func fold(s string) string {
	for i := range len(s) { // a fast path, because most paths are already folded
		c := s[i]
		isUpper := 'A' <= c && c <= 'Z'
		if isUpper || c == '!' || c >= utf8.RuneSelf {
			return strings.ReplaceAll(strings.ToLower(s), "!", "")
		}
	}
	return s
}

// stem strips all ".git" suffixes from a path element. Stripping one is not enough, because the
// mirror and the git host may each remove one: "app.git.git" can refer to "app".
func stem(elem string) string {
	for len(elem) > len(gitSuffix) && strings.HasSuffix(elem, gitSuffix) {
		elem = elem[:len(elem)-len(gitSuffix)]
	}
	return elem
}

const incompatible = "+incompatible"

// Key returns a normalized form of mv that is the same for all spellings of the module version.
func Key(mv module.Version) module.Version {
	return module.Version{Path: Canonical(mv.Path), Version: VersionKey(mv.Version)}
}

// VersionKey returns a version without "+incompatible", as in [Key].
func VersionKey(version string) string { return strings.TrimSuffix(version, incompatible) }

// ParseVersion parses a user-supplied module path and exact version, such as
// "example.com/Lib@1.2.3". The result preserves the case of the path and is valid for the go
// command.
func ParseVersion(text string) (module.Version, error) {
	p, v, _ := strings.Cut(strings.TrimPrefix(strings.TrimSpace(text), "https://"), "@")
	p = unescape(strings.TrimSuffix(p, "/"))
	if err := module.CheckPath(p); err != nil {
		return module.Version{}, fmt.Errorf("%.100q is not one module; write it like example.com/m@v1.2.3", p)
	}

	v = "v" + strings.TrimPrefix(strings.TrimPrefix(v, "V"), "v")
	if unescaped, err := module.UnescapeVersion(v); err == nil {
		v = unescaped
	}
	if module.CanonicalVersion(v) != v {
		return module.Version{}, fmt.Errorf("%.100q names no exact version; write it like %.100s@v1.2.3", text, p)
	}

	if err := module.Check(p, v); err != nil {
		// People often leave out "+incompatible".
		_, major, _ := module.SplitPathVersion(p)
		if major != "" || module.Check(p, v+incompatible) != nil {
			return module.Version{}, err
		}
		v += incompatible
	}

	return module.Version{Path: p, Version: v}, nil
}

// unescape turns "!a" into "A", and likewise its URL-encoded form "%21a". It returns s unchanged if
// s contains an invalid escape.
func unescape(s string) string {
	parts := strings.Split(strings.ReplaceAll(s, "%21", "!"), "!")
	for i := 1; i < len(parts); i++ {
		if parts[i] == "" || parts[i][0] < 'a' || parts[i][0] > 'z' {
			return s
		}
		parts[i] = strings.ToUpper(parts[i][:1]) + parts[i][1:]
	}
	return strings.Join(parts, "")
}

// Release returns the version to use when comparing or sorting mv. That is mv.Version, except for a
// toolchain, where it is the Go release:
//
//	v0.0.1-go1.26.3.linux-amd64    v1.26.3
//	v0.0.1-go1.27rc1.linux-amd64   v1.27.0-rc1
func Release(mv module.Version) string {
	name, ok := strings.CutPrefix(mv.Version, "v0.0.1-")
	if !ok || mv.Path != toolchain {
		return mv.Version
	}

	name = strings.TrimSuffix(name, path.Ext(name))
	lang := version.Lang(name)
	rest, ok := strings.CutPrefix(name, lang)
	switch {
	case lang == "" || !ok:
		return mv.Version
	case rest == "":
		rest = ".0"
	case rest[0] != '.':
		rest = ".0-" + rest
	}

	return "v" + lang[len("go"):] + rest
}

const toolchain = "golang.org/toolchain"

// IsInside reports whether path can name a package below the root of a module. Both paths
// must be canonical. example.com/m/v2/x is not inside example.com/m, but in another major version.
func IsInside(path, modulePath string) bool {
	rest, ok := strings.CutPrefix(path, modulePath)
	if !ok || !strings.HasPrefix(rest, "/") {
		return false
	}

	next, _, _ := strings.Cut(rest[1:], "/")
	_, major, ok := module.SplitPathVersion(modulePath + "/" + next)
	return !ok || major == ""
}

// OfURL returns the host and path of a git repository's URL, as a canonical path.
func OfURL(rawURL string) string {
	u, err := url.Parse(rawURL)
	if err != nil {
		return rawURL
	}
	p := strings.TrimSuffix(strings.ToLower(path.Clean("/"+u.Path)), "/"+gitSuffix)
	return Canonical(u.Hostname() + strings.TrimRight(p, "/"))
}

// The placeholders in the URL template of a private entry. For the repository root
// git.example.com/shop/cart, they stand for shop/cart and cart.
const (
	PathPlaceholder = "{path}"
	NamePlaceholder = "{name}"
)

// CutPlaceholder splits a URL template at its first placeholder. Without one, it returns the template
// and two empty strings.
func CutPlaceholder(template string) (before, placeholder, after string) {
	for _, p := range []string{PathPlaceholder, NamePlaceholder} {
		if before, after, ok := strings.Cut(template, p); ok {
			return before, p, after
		}
	}
	return template, "", ""
}

// Expand replaces the placeholders of a URL template, for a repository root or a pattern of such roots.
func Expand(template, root string) string {
	_, below, _ := strings.Cut(root, "/")
	return strings.ReplaceAll(strings.ReplaceAll(template, PathPlaceholder, below), NamePlaceholder, path.Base(root))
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
