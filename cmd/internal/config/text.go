package config

import (
	"os"
	"os/user"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
)

// Unquote strips surrounding whitespace and one pair of quotes from a pasted value.
func Unquote(s string) string {
	s = strings.TrimSpace(s)
	if m := inQuotes().FindStringSubmatch(s); m != nil {
		return strings.TrimSpace(m[1])
	}
	return s
}

var inQuotes = LazyRegexp("^[\"'`“‘„«]([^\"'`“”‘’«»]*)[\"'`”’“»]$")

// MeansNo reports whether s is a word such as "no", "none" or "off".
func MeansNo(s string) bool {
	words := []string{"no", "n", "none", "off", "false", "null", "nil", "disable", "disabled", "skip", "n/a"}
	return slices.Contains(words, strings.ToLower(s))
}

var homePrefix = LazyRegexp(`^(?:~([\w.-]*)|\$HOME|\$\{HOME\})(/.*|)$`)

// ReadPath interprets a path as a shell would. It strips surrounding quotes and whitespace, and
// expands ~, ~user and $HOME. If the unexpanded path exists, it is returned unchanged. Earlier
// releases did not expand paths, so their data may be in a directory literally named "~".
func ReadPath(literal string) string {
	path := Unquote(literal)
	if m := homePrefix().FindStringSubmatch(filepath.ToSlash(path)); m != nil {
		if home := homeOf(m[1]); home != "" {
			path = home + m[2]
		}
	}

	if path != literal && isPresent(literal) {
		return literal
	}
	return path
}

// otherHome, if not nil, is the directory that ~ expands to. A command sets it while reading the
// settings of a node that runs as another user.
var otherHome atomic.Pointer[string]

// UseHomeOf makes ~ expand to the given user's home directory, until the returned function is
// called.
func UseHomeOf(uid int) (restore func()) {
	if u, err := user.LookupId(strconv.Itoa(uid)); err == nil && uid != os.Geteuid() {
		otherHome.Store(&u.HomeDir)
	}
	return func() { otherHome.Store(nil) }
}

// homeOf returns the home directory of a user, or "". The name "" means the user of this process.
func homeOf(name string) string {
	if home := otherHome.Load(); home != nil && name == "" {
		return *home
	}
	if home, err := os.UserHomeDir(); err == nil && name == "" {
		return home
	}

	u, err := user.Current()
	if name != "" {
		u, err = user.Lookup(name)
	}
	if err != nil {
		return ""
	}
	return u.HomeDir
}

func isPresent(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// LazyRegexp returns a function that compiles pattern on first use, to keep program startup fast.
func LazyRegexp(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}
