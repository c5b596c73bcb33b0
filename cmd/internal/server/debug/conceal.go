package debug

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/auth/private"
)

// concealer removes secrets and private names from text. Unlike the redaction of log messages, it
// also hides private module patterns and the paths of URLs.
type concealer struct{ entries *private.List }

var (
	// urlRest matches the path and query of a URL, where a hosted proxy or webhook may put its
	// token.
	urlRest = regexp.MustCompile(`(://[^\s/?"',|]*)[/?][^\s"',|]+`)
	// word matches text that may contain a module path or a pattern.
	word = regexp.MustCompile(`[\w!%.~+/@*?-]*\.(?:[a-zA-Z*]|\d+/)[\w!%.~+/@*?-]*`)
	// escapes strips the "!" that marks capitals in escaped paths, since matching ignores case.
	escapes = strings.NewReplacer("%21", "", "!", "")
)

func (c concealer) text(s string) string {
	s = urlRest.ReplaceAllString(config.HideCredentials(s), "$1/***")
	if c.entries.IsEmpty() {
		return s
	}

	// The "word" regexp misses glob patterns that contain brackets or lack a dot, so replace those
	// first. A pattern that consists only of wildcards reveals nothing, and is kept.
	for _, e := range c.entries.Entries() {
		isGlob := strings.ContainsAny(e.Match, "[*?") && strings.Trim(e.Match, "*?/") != ""
		if isGlob && word.FindString(e.Match) != e.Match {
			s = strings.ReplaceAll(s, e.Match, c.placeholder(e.Match))
		}
	}

	return word.ReplaceAllStringFunc(s, func(w string) string {
		if c.containsPrivatePath(w) {
			return c.placeholder(w)
		}
		return w
	})
}

// containsPrivatePath reports whether a private module path begins at the start of s or after any
// slash in it, as in "/pkg/corp.example/m@v1.0.0".
func (c concealer) containsPrivatePath(s string) bool {
	for {
		path, _, _ := strings.Cut(escapes.Replace(s), "@")
		if c.entries.IsHidden(strings.TrimRight(path, "/.")) {
			return true
		}

		_, rest, found := strings.Cut(s, "/")
		if !found {
			return false
		}
		s = rest
	}
}

// placeholder returns the replacement for a private name. Configured patterns are numbered, so that
// the operator can still tell which one a message refers to.
func (c concealer) placeholder(name string) string {
	if i := slices.IndexFunc(c.entries.Entries(), func(e private.Entry) bool { return e.Match == name }); i >= 0 {
		return fmt.Sprintf("(private entry %d)", i+1)
	}
	return "(private)"
}

// jsonString matches a string in valid JSON.
var jsonString = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)

// json returns v as JSON, with secrets and private names removed from all keys and strings.
func (c concealer) json(v any) ([]byte, error) {
	b, err := json.MarshalIndent(v, "", "\t")
	b = jsonString.ReplaceAllFunc(b, func(quoted []byte) []byte {
		var s string
		_ = json.Unmarshal(quoted, &s)      // cannot fail: the input was just marshaled
		quoted, _ = json.Marshal(c.text(s)) // marshaling a string cannot fail
		return quoted
	})
	return append(b, '\n'), err
}

// setting is a flag of "modmirror serve", with its value on the running node.
type setting struct {
	Name    string `json:"name"`
	Value   string `json:"value"`
	Changed bool   `json:"changed,omitempty"` // the value is not the default
}

func settingsOf(running config.Node) (all []setting) {
	var c config.Node
	fs := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	c.Flags(fs)
	// The flags are bound to the fields of c, so after this assignment they report the running
	// values.
	c = running

	fs.VisitAll(func(f *pflag.Flag) {
		value := f.Value.String()
		all = append(all, setting{Name: f.Name, Value: config.Redact(f.Name, value), Changed: value != f.DefValue})
	})
	return all
}
