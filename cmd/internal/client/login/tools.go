package login

import (
	"fmt"
	"runtime"
	"strings"

	"modmirror/mirror/base/printable"
)

// GOPRIVATE also keeps other tools from sending private names to public services. Without it, mise
// requests them from the GOPROXY of its environment, and gopls links them to pkg.go.dev. The
// remedies belong in the user's own files, so a login only prints them.

// ToolAdvice returns a note with the settings that other tools need, if the login has removed a
// private pattern from GOPRIVATE, or asks the user to remove one. changes are those of the login.
// Each renewal repeats the note until the user exports GOPROXY.
func (s *State) ToolAdvice(changes []Change, getenv func(string) string) (notes []string) {
	lists := []string{getenv("GOPRIVATE"), getenv("GONOPROXY"), s.Written["GOPRIVATE"]}
	for _, c := range changes {
		if c.Name == "GOPRIVATE" {
			lists = append(lists, c.From)
		}
	}

	l := s.current()
	isExported := l.isFirstIn(getenv("GOPROXY"))
	if !isExported {
		lists = append(lists, s.Original["GOPRIVATE"])
	}
	if l.firstPrivateMatch(strings.Join(lists, ",")) == "" {
		return nil
	}

	note := "Without GOPRIVATE, other tools send private names to public services. To prevent that, add:"
	if !isExported {
		note += "\n  to your shell profile, for mise and Bazel: " + s.exportProxy()
	}
	_, address, _ := strings.Cut(l.URL, "://")
	note += fmt.Sprintf("\n  to your editor's settings for gopls: \"linkTarget\": %q", address)

	// These tools find no netrc entry that has a port or a path. Without a token, mise lists versions
	// with the go command, and the mirror stores each of them.
	if l.Netrc && !strings.ContainsAny(address, ":/") {
		return []string{note}
	}
	return []string{note, "mise and Bazel also need an entry in netrc: " + l.URL + "/manual/developers#mise-and-bazel"}
}

// exportProxy returns the line of a shell profile that puts the login's GOPROXY in the environment.
func (s *State) exportProxy() string {
	own := s.current().proxy()
	format, quoted, saved := "export GOPROXY=%s", printable.Shell(own), "$(GOPROXY= go env GOPROXY)"
	if runtime.GOOS == "windows" {
		format, quoted, saved = `$env:GOPROXY = "%s"`, own, "$($env:GOPROXY = ''; go env GOPROXY)"
	}

	if s.Written["GOPROXY"] == own {
		return fmt.Sprintf(format, quoted)
	}
	return fmt.Sprintf(format, saved) // the user's other proxies must stay, and may have passwords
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
