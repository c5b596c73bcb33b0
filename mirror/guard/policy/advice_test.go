package policy

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"
)

func versionOf(target string) module.Version {
	path, version, _ := strings.Cut(target, "@")
	return module.Version{Path: path, Version: version}
}

// remarksOn returns the error or the warnings for a policy file.
func remarksOn(text string) string {
	p, err := Parse([]byte(text))
	if err != nil {
		return err.Error()
	}
	return strings.Join(p.Warnings, "\n")
}

func TestFollowedAdviceOpensOnlyWhatWasMeant(t *testing.T) {
	const (
		except   = "rules: [{deny: '*', except: '%s'}]"
		versions = "default: deny\nrules: [{allow: 'a.io, golang.org', versions: %s}]"
		goAt     = "golang.org/toolchain@v0.0.1-go"
	)
	for _, tt := range []struct{ file, typed, advised, served, refused string }{
		{except, "https://a.io/x", "a.io/x", "a.io/x@v1.0.0", "a.io/y@v1.0.0"},
		{except, `^a\.io/x-.*$`, "a.io/x-*", "a.io/x-1@v1.0.0", "a.io/x@v1.0.0"},
		{except, ".a.io", "*.a.io", "b.a.io/x@v1.0.0", "ba.io/x@v1.0.0"},
		{except, "gopkg.in/yaml", "gopkg.in/yaml.*", "gopkg.in/yaml.v2@v2.0.0", "gopkg.in/yamlx.v2@v2.0.0"},
		{"rules: [{deny: 'a.io/%s*'}]", "[!a]", "[^a]", "a.io/ax@v1.0.0", "a.io/bx@v1.0.0"},
		{versions, "['>=v1.0.0', '<v1.2.0']", `">=v1.0.0 <v1.2.0"`, "a.io@v1.1.0", "a.io@v1.2.0"},
		{versions, "v1.0.0-v1.2.0", `">=v1.0.0 <=v1.2.0"`, "a.io@v1.2.0", "a.io@v1.2.1"},
		{versions, "'!=v1.0.0 || !=v1.0.1'", `"!=v1.0.0 !=v1.0.1"`, "a.io@v1.0.2", "a.io@v1.0.1"},
		{versions, "v0.0.1-go1.27.5.linux-amd64", "v1.27.5", goAt + "1.27.5.linux-amd64", goAt + "1.27.4.linux-amd64"},
	} {
		t.Run(tt.typed, func(t *testing.T) {
			if got := remarksOn(fmt.Sprintf(tt.file, tt.typed)); !strings.Contains(got, " "+tt.advised) {
				t.Fatalf("got %q, want the advice %s", got, tt.advised)
			}

			p := mustParse(t, fmt.Sprintf(tt.file, tt.advised))
			if len(p.Warnings) > 0 {
				t.Errorf("got the warnings %q, want none", p.Warnings)
			}
			for target, want := range map[string]bool{tt.served: true, tt.refused: false} {
				if got := p.Decide(versionOf(target), facts).Refusal == nil; got != want {
					t.Errorf("%s is served: got %v, want %v", target, got, want)
				}
			}
		})
	}
}

func TestAdviceForAVersionInAPatternAffectsOnlyThatVersion(t *testing.T) {
	urgent := versionOf("a.io@v1.2.3")
	waived, err := Approve("rules: [{hold: '*', for: 7d}]",
		Approval{ID: "0123abcd", Module: urgent, Rules: []string{kindHold}, Owner: "o", Reason: "r", Until: today.Add(day)},
		today)
	if err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct {
		typed, advice string
		followed      *Policy
		served        string
	}{
		{"{hold: '*', for: 7d, except: a.io@v1.2.3}", "modmirror waiver request", waived, "a.io@v1.2.3"},
		{"{deny: [b.io, a.io@v1.2.3]}", "an entry of its own, with the key versions",
			mustParse(t, "rules: [{deny: [b.io]}, {deny: a.io, versions: v1.2.3}]"), "a.io@v1.2.4"},
	} {
		if got := remarksOn("rules:\n- " + tt.typed); !strings.HasSuffix(got, tt.advice) {
			t.Errorf("%s: got %q, want the advice %q", tt.typed, got, tt.advice)
		}
		for _, target := range []string{"a.io@v1.2.3", "a.io@v1.2.4", "b.io@v1.2.3", "b.io@v0.1.0"} {
			d := tt.followed.Decide(versionOf(target), facts)
			if got := d.Refusal == nil && d.Hold.MinAge() == 0; got != (target == tt.served) {
				t.Errorf("%s: %s is served: %v; want only %s", tt.typed, target, got, tt.served)
			}
		}
	}
}

// Each of these has a simple repair that would weaken the policy.
func TestMistakeWithUnclearIntentGetsOnlyItsFault(t *testing.T) {
	for text, want := range map[string]string{
		"": "the file is empty",
		"rules: [{deny: '*', except: github.com/a/b/*}]":      "not github.com/a/b itself",
		"rules: [{advisories: /f, unrated: refuse}]":          "rated or not",
		"default: deny\nrules: [{allow: a.io, versions: []}]": "the list of versions is empty",
	} {
		if got := remarksOn(text); !strings.HasSuffix(got, want) {
			t.Errorf("%s: got %q, want it to end in %q", text, got, want)
		}
	}
}

func TestApprovalIsReadAgainWithoutWarning(t *testing.T) {
	for _, target := range []string{
		"github.com/a/b@v1.0.0", "github.com/A/b/v2@v2.0.0", "github.com/a/b/tree@v1.0.0", "github.com/a/b/blob/s3@v0.1.0",
		"bitbucket.org/a/b@v3.0.0+incompatible", "gopkg.in/yaml.v3@v3.0.1", "a.io/m@v1.0.0-1.2.3", "a.io/m@v0.0.0-abcdef1",
	} {
		for _, alias := range []string{"", "github.com/c/d"} {
			a := Approval{ID: "0123abcd", Module: versionOf(target), Alias: alias, Rules: []string{kindHold},
				Owner: "o", Reason: "r", Until: today.Add(day)}
			p, err := Approve("rules: [{hold: '*', for: 7d}]\n", a, today)
			if err != nil {
				t.Fatal(err)
			}
			if got := remarksOn(p.Text); got != "" || !p.Waives(a.Module, a.Rules, today) {
				t.Errorf("got %q, want a working waiver and no remark on\n%s", got, p.Text)
			}
		}
	}
}

func TestDropped(t *testing.T) {
	const old = `default: deny
rules:
- {deny: [a.io, b.io], versions: v1, reason: old}
- {hold: "*", for: 7d, except: c.io}
- {advisories: /feed, refuse: malicious}`

	for name, tt := range map[string]struct {
		from, to string
		want     []string
	}{
		"another reason":    {"reason: old", "reason: new", nil},
		"a longer list":     {"a.io, b.io", "b.io, d.io, a.io", nil},
		"a shorter list":    {"a.io, b.io", "a.io", []string{"deny: b.io, versions: v1"}},
		"another exception": {"c.io", "[c.io, d.io]", []string{"hold: *, for: 7d, except: [c.io]"}},
		"a weaker feed":     {"malicious", "none", []string{"advisories: /feed, refuse: malicious"}},
		"other versions":    {"v1", "v2", []string{"deny: a.io b.io, versions: v1"}},
		"no allowlist":      {"default: deny", "", []string{"default: deny"}},
	} {
		next := mustParse(t, strings.Replace(old, tt.from, tt.to, 1))
		if got := mustLoad(t, old).Dropped(next); !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestRuleForAPackageGetsAWarning(t *testing.T) {
	isServed := map[string]bool{"a.io/Lib": true, "a.io/lib/nested": false, "a.io/refused": false, "b.io": true}
	for pattern, want := range map[string]bool{
		"a.io/lib/weak": true, "a.io/lib/x/y/...": true, "a.io/lib/weak*": true, "b.io/pkg": true,
		"a.io/lib": false, "a.io/lib/nested": false, "a.io/lib/v2": false, "a.io/refused/pkg": false, "c.io": false,
	} {
		if got := mustParse(t, "rules:\n- deny: "+pattern).PackageWarnings(isServed); (len(got) > 0) != want {
			t.Errorf("%s: got %q, want a warning: %v", pattern, got, want)
		}
	}
}
