package names

import (
	"strings"
	"testing"

	"golang.org/x/mod/module"
)

func TestPatternMistakeNamesItsCause(t *testing.T) {
	for text, cause := range map[string]string{
		"a.io/team/.*": "not regular expressions; write a.io/team/*", `^.*\.a\.io/.+$`: "write *.a.io/*", "a.io/team-.*": "write a.io/team-*",
		"a.io/(x|y)": "not regular expressions", "https://a.io/x": "URL; write a.io/x", "git@a.io:x/y": "URL; write a.io/x/y", "a.io:8443/*": "write a.io/*",
		".a.io": "write *.a.io", "a.io/.../x": "last element", "a.io/**/x": "one element only", "a.io/{x": "braces", "!a.io": "negated", "a.io/[!x]*": "[^a]",
		"a.io/* b.io": "commas", "a.io/*@v1": "version", "a.io//*": "slash", "acme/*": "host", "a.io/x\u2011y*": `"\u2011"`, "*.a_b.io": `"_" in its host`, "": "empty",
	} {
		if _, err := ParsePattern(text); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("ParsePattern(%q): %v; want an error with %q", text, err, cause)
		}
	}
}

// A pattern that matches a module must never be reported as unable to match, or a node would refuse
// a working configuration.
func FuzzCanMatch(f *testing.F) {
	for pattern, path := range map[string]string{
		"example?com": "example.com", `a\.io/[^a-c]*`: "a.io/x", "gopkg.in/yaml.*": "gopkg.in/yaml.v3", "*/*.git": "a.io/x.git", "a[.]io/~x": "a.io/~x", "a.io/con*": "a.io/conf",
	} {
		f.Add(pattern, path)
	}
	f.Fuzz(func(t *testing.T, text, path string) {
		p, err := Compile(text)
		if err == nil && module.CheckPath(path) == nil && module.MatchPrefixPatterns(text, path) && p.Match(path) && !CanMatch(strings.TrimSuffix(text, "/")) {
			t.Errorf("%q matches %q, and is refused: %v", text, path, checkPattern(text))
		}
	})
}
