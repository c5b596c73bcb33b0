package config

import (
	"os"
	"os/user"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/spf13/pflag"
)

// Unquote strips surrounding whitespace and one pair of quotes from a pasted value.
func Unquote(s string) string {
	s = strings.TrimSpace(s)
	if m := inQuotes().FindStringSubmatch(s); m != nil {
		return strings.TrimSpace(m[1])
	}
	return s
}

var inQuotes = lazyRegexp("^[\"'`“‘„«]([^\"'`“”‘’«»]*)[\"'`”’“»]$")

// MeansNo reports whether s is a word such as "no", "none" or "off".
func MeansNo(s string) bool {
	words := []string{"no", "n", "none", "off", "false", "null", "nil", "disable", "disabled", "skip", "n/a"}
	return slices.Contains(words, strings.ToLower(s))
}

var homePrefix = lazyRegexp(`^(?:~([\w.-]*)|\$HOME|\$\{HOME\})(/.*|)$`)

// ReadPath interprets a path as a shell would. It strips surrounding quotes and whitespace, and
// expands ~, ~user and $HOME. If the literal path exists, it is returned unchanged, because an
// earlier release may have stored its data there.
func ReadPath(written string) string {
	path := Unquote(written)
	if m := homePrefix().FindStringSubmatch(path); m != nil {
		if home := homeOf(m[1]); home != "" {
			path = home + m[2]
		}
	}

	if path != written && isPresent(written) {
		return written
	}
	return path
}

// otherHome overrides what ~ expands to while a command reads the settings of another user's node.
var otherHome atomic.Pointer[string]

// UseHomeOf makes ~ expand to the given user's home directory, until the returned function is
// called.
func UseHomeOf(uid int) (done func()) {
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

// takesPath reports whether a flag takes a path, judging by the placeholder in its usage text.
func takesPath(f *pflag.Flag) bool {
	name, _ := pflag.UnquoteUsage(f)
	return name == "file" || name == "directory"
}

// stringValue wraps a string flag to expand paths and detect likely mistakes.
type stringValue struct {
	pflag.Value
	flag     *pflag.Flag
	repeated bool // whether the flag was given more than once, with different values
}

func (s *stringValue) Set(text string) error {
	if takesPath(s.flag) {
		text = ReadPath(text)
	}
	// Treat --access-log=off and the like as disabled, rather than creating a file named "off".
	if s.flag.Name == "access-log" && MeansNo(text) {
		text = ""
	}

	if s.flag.Changed && text != s.String() {
		s.repeated = true
	}
	return s.Value.Set(text)
}

// Warnings implements [warner]. Repeating a flag causes only a warning, because scripts do that to
// override an earlier value.
func (s *stringValue) Warnings() []string {
	remarks := textWarnings(s.String())
	if s.repeated {
		remarks = append(remarks, "it is given several times, and only the last value counts")
	}
	return remarks
}

// lazyRegexp compiles a pattern at its first use, so that it does not slow the start of each command.
func lazyRegexp(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}
