package layout

import (
	"net/http"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/printable"
)

const maxTarget = 4 << 10 // maximum length in bytes of the argument to SplitTarget

// ParseTarget strips prefix from the request's path, and parses the remainder as
// PATH[@VERSION[/REST]]. PATH is a module or import path. Capital letters may be written as they
// are, or escaped as in the GOPROXY protocol ("!a"). The version "latest" is returned as "".
func ParseTarget(r *http.Request, prefix string) (m module.Version, rest string, err error) {
	m, rest, err = SplitTarget(strings.TrimPrefix(r.URL.Path, prefix))
	if err == nil && module.CanonicalVersion(m.Version) != m.Version {
		return m, "", BadRequest("%q is not a version such as v1.2.3", printable.Truncate(m.Version, 200))
	}
	return m, rest, err
}

// SplitTarget is like [ParseTarget], but takes the path with its prefix already removed. It also
// accepts a query, such as a branch name, as the version.
func SplitTarget(target string) (m module.Version, rest string, err error) {
	if len(target) > maxTarget {
		return m, "", BadRequest("the path is too long")
	}

	path, after, _ := strings.Cut(target, "@")
	version, rest, _ := strings.Cut(after, "/")
	m = module.Version{Path: unescape(strings.TrimSuffix(path, "/")), Version: unescape(version)}

	host, _, _ := strings.Cut(m.Path, "/")
	if module.CheckImportPath(m.Path) != nil || !strings.Contains(host, ".") {
		return m, "", BadRequest("%q is not the path of a module or package", printable.Truncate(path, 200))
	}

	if m.Version == "latest" {
		m.Version = ""
	}
	if _, err := module.EscapeVersion(m.Version); err != nil && m.Version != "" {
		return m, "", BadRequest("%q is not a version such as v1.2.3", printable.Truncate(version, 200))
	}
	return m, rest, nil
}

// unescape replaces "!a" with "A", and so on. It leaves other text unchanged.
func unescape(s string) string {
	isLower := func(c byte) bool { return 'a' <= c && c <= 'z' }

	b := make([]byte, 0, len(s))
	for i := 0; i < len(s); i++ {
		c := s[i]
		if c == '!' && i+1 < len(s) && isLower(s[i+1]) {
			i++
			c = s[i] - 'a' + 'A'
		}
		b = append(b, c)
	}
	return string(b)
}
