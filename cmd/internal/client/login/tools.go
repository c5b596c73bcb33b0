package login

import (
	"fmt"
	"runtime"
	"strings"
)

// GOPRIVATE also keeps other tools from sending private names to public services. Without it, mise
// requests them from the GOPROXY of its environment, and gopls links them to pkg.go.dev. The
// remedies belong in the user's own files, so a login only prints them.

// ToolAdvice returns a note with the settings that other tools need, if the login has removed a
// private pattern from GOPRIVATE or GONOPROXY, or asks the user to. changes are those of the login.
func (s *State) ToolAdvice(changes []Change, getenv func(string) string) (notes []string) {
	lists := []string{getenv("GOPRIVATE"), getenv("GONOPROXY"), s.Written["GOPRIVATE"]}
	for _, c := range changes {
		if c.Name == "GOPRIVATE" {
			lists = append(lists, c.From)
		}
	}

	l := s.current()
	if l.firstPrivateMatch(strings.Join(lists, ",")) == "" {
		return nil
	}

	note := "Without GOPRIVATE, other tools send private names to public services. To prevent that, add:"
	if !l.isFirstIn(getenv("GOPROXY")) {
		note += "\n  to your shell profile, for mise and Bazel: " + s.exportProxy()
	}
	_, address, _ := strings.Cut(l.URL, "://")
	return []string{note + fmt.Sprintf("\n  to your editor's settings for gopls: \"linkTarget\": %q", address)}
}

// exportProxy returns the line of a shell profile that puts the login's GOPROXY in the environment.
func (s *State) exportProxy() string {
	value := s.current().URL
	if s.Written["GOPROXY"] != value {
		value = "$(go env GOPROXY)" // the user's other proxies must stay, and may have passwords
	}

	if runtime.GOOS == "windows" {
		return `$env:GOPROXY = "` + value + `"`
	}
	return "export GOPROXY=" + value
}

// ExportedProxyAdvice returns a note for a logout from l, if the environment still names the mirror.
// That variable may then be all that protects the private names.
func (l *Login) ExportedProxyAdvice(getenv func(string) string) (notes []string) {
	if len(l.Private) == 0 || !l.isFirstIn(getenv("GOPROXY")) {
		return nil
	}
	return []string{fmt.Sprintf("The environment variable GOPROXY still names the mirror. Before you remove it, "+
		"export GOPRIVATE with %s and your other private patterns.", Printable(strings.Join(l.privateRoots(), ",")))}
}
