package policy

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func mustLoad(t *testing.T, text string) *Policy {
	t.Helper()
	p, err := ParseStored(text)
	if err != nil {
		t.Fatalf("%v in\n%s", err, text)
	}
	return p
}

// Each of these was accepted by a release, so a catalog can have it.
func TestRefusedWhenTypedAndLoadedWhenStored(t *testing.T) {
	for rule, cause := range map[string]string{
		"{hold: a.io, for: 1M}":                                     "minutes or months",
		"{hold: a.io, for: 1 0d}":                                   "want a duration",
		"deny: a.io/.*":                                             "write a.io/*",
		"deny: a.io/[a/b]":                                          "has no ]",
		"{deny: a.io, except: a.io/c++}":                            `"+"`,
		"{deny: a.io, versions: v1.0.0-v1.2.0}":                     `">=v1.0.0 <=v1.2.0"`,
		"{deny: a.io, versions: 1234567}":                           "commit",
		"{deny: a.io, versions: v0.0.0-20240101000000-abcdef1}":     "whole pseudo-version",
		`{deny: a.io, versions: "<1.2.3, <2.0.1"}`:                  "alternatives with ||",
		`{deny: a.io, versions: "v1.2.3, >=v1.0.0"}`:                "alternatives with ||",
		`{deny: a.io, versions: "v1.4, >=v2"}`:                      "alternatives with ||",
		`{deny: a.io, versions: "!=v1.0.0 || !=v1.0.1"}`:            "each alternative",
		"deny: a.io\nwaivers: [{" + waiver + "rule: default-deny}]": "one rule",
		"deny: a.io\nwaivers: [{" + waiver + "rule: 'GO-1,GO-2'}]":  "one advisory",
	} {
		text := "rules:\n- " + rule
		if _, err := Parse([]byte(text)); err == nil || !strings.HasPrefix(err.Error(), "line ") || !strings.Contains(err.Error(), cause) {
			t.Errorf("%s: %v; want an error with its line and %q", rule, err, cause)
		}
		mustLoad(t, text)
	}
	if got := mustLoad(t, "rules: [{hold: a.io, for: 1M}]").rules[0].minAge; got != time.Minute {
		t.Errorf("a stored 1M is %v; older nodes hold for one minute", got)
	}
}

// YAML parsers differ in these cases. A node that cannot read the stored policy serves nothing, so
// this release must accept exactly the syntax that the last one does.
func TestYAMLSyntaxIsThatOfTheLastRelease(t *testing.T) {
	mustLoad(t, "rules:\n- deny: a.io\n  reason: \"old\"# a comment without a space before it\n")

	for _, rule := range []string{"{deny: a.io, reason: is it safe?}", `{deny: a.io, reason: "a\/b"}`} {
		if p, err := Parse([]byte("rules:\n- " + rule)); err == nil {
			t.Errorf("%s is stored as %q, which the last release cannot read", rule, p.Text)
		}
	}
}

const waiver = "module: a.io, owner: o, reason: r, until: 2030-01-31, "

func TestNewFormsAreStoredAsEveryReleaseReadsThem(t *testing.T) {
	for typed, stored := range map[string]string{
		"hold: a.io\n  for: 48 hours # why":                             `for: "2d" # why`,
		"hold: a.io\n  for: 1d12h":                                      `for: "36h0m0s"`,
		"deny: a.io\n  versions: [v1.0.0, '>=1.2 <1.3']":                `versions: "v1.0.0 || >=1.2 <1.3"`,
		"deny: a.io\n  versions:\n  - v1.0.0 # why\n  - 1.10":           `versions: "v1.0.0 || 1.10" # why`,
		"deny: a.io/!acme/*":                                            `deny: "a.io/Acme/*"`,
		"{deny: a.io, versions: &v [v1]}\n- {deny: b.io, versions: *v}": `&v "v1"`,
	} {
		p := mustParse(t, "rules:\n- "+typed)
		if !strings.Contains(p.Text, stored) || !slices.Equal(mustLoad(t, p.Text).Keys(), p.Keys()) || mustParse(t, p.Text).Text != p.Text {
			t.Errorf("%q is stored as\n%s\nwant %s", typed, p.Text, stored)
		}
	}
	const plain = "rules:\n\n    - {hold: a.io/..., for: 2 weeks, versions: 'v1.4 >=v1.4.2'}\n"
	if got := mustParse(t, plain).Text; got != plain {
		t.Errorf("a file that every release reads is stored as\n%s", got)
	}
	for _, list := range []string{"[]", "['*']", "['>=1.0.0', '<1.2.0']", "[[v1]]"} {
		if _, err := Parse([]byte("rules: [{deny: a.io, versions: " + list + "}]")); err == nil {
			t.Errorf("versions: %s is accepted", list)
		}
	}
}

func TestDoubts(t *testing.T) {
	for rule, want := range map[string]string{
		"{hold: a.io, for: 3m}":                             "write 3mo",
		"{hold: '*', for: 7d, versions: v1.2.3}":            "limits the whole rule",
		"deny: []":                                          "empty",
		"deny: github.com/a/b/*":                            "github.com/a/b itself",
		"deny: github.com/a/b/tree/main":                    "web page",
		"{deny: gopkg.in/check.v1, versions: <v0.1.0}":      "",
		"deny: gopkg.in/yaml":                               "gopkg.in/yaml.*",
		"deny: a.io/x/v1":                                   "/v1",
		"{deny: a.io/x/v2, versions: v1.2.3}":               "begin with v2",
		"{deny: a.io, versions: '>=0 <1.2.3'}":              "pseudo-versions",
		"{deny: a.io/x, except: a.io}":                      "covers all",
		"{deny: a.io/x, except: b.io}":                      "does not match it",
		"deny: a.io\nwaivers: [{" + waiver + "rule: hold}]": "no hold rule",
		"{deny: a.io/x/v2, versions: <v2.1.0}":              "",
		"{deny: a.io/*, except: a.io/x}":                    "",
	} {
		if got := strings.Join(mustParse(t, "rules:\n- "+rule).Warnings, "\n"); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: the warnings are %q, want %q", rule, got, want)
		}
	}
}
