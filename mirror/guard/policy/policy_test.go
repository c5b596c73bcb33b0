package policy

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/advisory"
)

var today = time.Date(2030, 1, 31, 23, 0, 0, 0, time.UTC)

var facts = Facts{Now: func() time.Time { return today }, Match: func(_, path, _ string) []*advisory.Advisory {
	return map[string][]*advisory.Advisory{"a.io/bad": {{ID: "GO-1", Aliases: []string{"CVE-1"}}, {ID: "MAL-1", Malicious: true}}}[path]
}}

func mustParse(tb testing.TB, text string) *Policy {
	tb.Helper()
	p, err := Parse([]byte(text))
	if err != nil {
		tb.Fatalf("%v in\n%s", err, text)
	}
	return p
}

func TestDecide(t *testing.T) {
	const waive = "\nwaivers: [{module: a.io, owner: o, reason: r, "
	for text, cases := range map[string]map[string]string{
		`rules: [{deny: a.io/Lib, versions: ">=v1.4.0 <v1.4.3"}]`:                     {"a.io/lIB@v1.4.2": "deny a.io/Lib >=v1.4.0 <v1.4.3", "a.io/lib@v1.4.3": "", "a.io/libs@v1.4.2": ""},
		`rules: [{deny: "*.io/x*, b.org/...", except: a.io/xy}]`:                      {"a.io/xx/v2@v2.0.0": "deny *.io/x*", "a.io/xy@v1.0.0": "", "b.org/m@v1.0.0": "deny b.org"},
		"default: deny\nrules: [{allow: a.io, versions: v1}, {deny: a.io/x}]":         {"a.io/m@v1.0.0": "", "a.io/m@v0.1.0": "default deny", "a.io/x@v1.0.0": "deny a.io/x"},
		`rules: [{hold: "*", for: 1 week, except: [a.io/*]}, {for: 1.5d, hold: "*"}]`: {"b.io/m@v1.0.0": "hold * for 7d", "a.io/m@v1.0.0": "hold * for 36h0m0s"},
		`rules: [{deny: golang.org/toolchain, versions: <1.26.3}]`: {
			"golang.org/toolchain@v0.0.1-go1.26rc1.linux-arm64": "deny golang.org/toolchain <1.26.3", "golang.org/toolchain@v0.0.1-go1.26.10.linux-amd64": ""},
		`rules: [{advisories: /f}]`:                    {"a.io/bad@v1.0.0": "advisory GO-1", "a.io/m@v1.0.0": ""},
		`rules: [{advisories: /f, refuse: malicious}]`: {"a.io/bad@v1.0.0": "advisory MAL-1"},
		`rules: [{advisories: /f, refuse: none}]`:      {"a.io/bad@v1.0.0": ""},

		`rules: [{advisories: /f}]` + waive + `rule: cve-1, until: 2030-01-31}]`:                     {"a.io/bad@v1.0.0": "advisory MAL-1"},
		`rules: [{deny: a.io}]` + waive + `versions: v1.0.0, until: 2030-01-31}]`:                    {"a.io/m@v1.0.0": "", "a.io/m@v1.0.1": "deny a.io"},
		`rules: [{deny: a.io}]` + waive + `until: 2030-01-30}]`:                                      {"a.io/m@v1.0.0": "deny a.io"},
		`rules: [{deny: a.io/x}, {hold: a.io, for: 1h}]` + waive + `rule: hold, until: 2030-01-31}]`: {"a.io/m@v1.0.0": "", "a.io/x@v1.0.0": "deny a.io/x"},
	} {
		p := mustParse(t, text)
		for name, want := range cases {
			var mv module.Version
			mv.Path, mv.Version, _ = strings.Cut(name, "@")
			got := ""
			if d := p.Decide(mv, facts); d.Refusal != nil {
				got = d.Refusal.Rule
			} else if d.Hold.MinAge() > 0 {
				got = d.Hold.Refusal(mv, today, today).Rule
			}
			if got != want {
				t.Errorf("%s\nDecide(%s) = %q, want %q", text, name, got, want)
			}
		}
	}
}

var mistakes = map[string]string{
	"  - deny: b.io\n    version: v1":          `line 4: unknown key "version"`,
	"  - deny: b.io\n    versions:":            "line 4: versions has no value",
	"  - deny: b.io\n    versions: new":        "line 4: version range",
	"  - deny: b.io\n    versions: >=v1":       "line 4: ",
	"  - deny: b.io\n    versions: !=v1 <v2":   "line 4: quote",
	"  - deny: b.io\n    deny: c.io":           "line 4: deny is set twice",
	"  - deny: b.io@v1.0.0":                    "line 3: ",
	"  - deny: https://b.io":                   "line 3: ",
	"  - deny: *lib":                           "line 3: ",
	"  - deny: lib":                            "line 3: ",
	"  - block: b.io":                          "line 3: a rule needs",
	"  - allow: b.io":                          "line 3: an allow rule needs",
	"  - hold: *\n    for: 7d":                 "line 3: ",
	"  - hold: *.io\n    for: 7d":              "line 3: ",
	"  - hold: b.io":                           "line 3: the key for",
	"  - {hold: b.io, for: 7}":                 "line 3: ",
	"  - {hold: b.io, for: 99999w}":            "line 3: ",
	"  - advisories: all.zip":                  "line 3: ",
	"  - {hold: b.io, for: 7d, fixes: exempt}": "line 3: only a feed",
	"---\nrules: []":                           "line 3: a second",
	"waivers: [{module: a.io, reason: r}]":     "line 3: the key owner",
}

func TestMistakeNamesItsLine(t *testing.T) {
	for text, want := range mistakes {
		if p, err := Parse([]byte("rules:\n  - deny: a.io\n" + text)); p != nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
	for _, text := range []string{"", "# comment", "rules:", "rules: &a [*a]", "rules: []" + strings.Repeat("\n", artifact.MaxPolicyText)} {
		if _, err := Parse([]byte(text)); err == nil {
			t.Errorf("%.20q is accepted", text)
		}
	}
}

// Nodes parse the text that the command has decoded, and must find the same rules.
func FuzzParse(f *testing.F) {
	f.Add([]byte("\ufeffrules:\r\n- {hold: a.io, for: 7d, versions: '>=1.2'}\r\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		if p, err := Parse(data); err == nil {
			p.Decide(module.Version{Path: "a.io/bad", Version: "v1.0.0"}, facts)
			if !slices.Equal(mustLoad(t, p.Text).Keys(), p.Keys()) {
				t.Error("the rules differ")
			}
		}
	})
}

// oneHead is a catalog with one policy and one tree head.
type oneHead struct {
	treeSize
	text string
}

func (oneHead) Epoch() uint64 { return 0 }

func (c oneHead) Policy(context.Context, int64) (artifact.Policy, error) {
	return artifact.Policy{Version: 1, Text: c.text}, nil
}

func (c oneHead) DatedHead(context.Context, string, int64) (int64, time.Time, error) {
	return c.size, c.at, nil
}

func (oneHead) ActualTime(_ context.Context, _, now time.Time) (time.Time, error) { return now, nil }

func (oneHead) LastDrop(context.Context, module.Version) (int64, bool, error) { return 0, false, nil }

func TestAgeOnANewMirror(t *testing.T) {
	const size, daily = 180_000_000, 92_000
	e := Enforcer{Catalog: oneHead{treeSize: treeSize{size, today}}}
	e.Now = func() time.Time { return today }
	for _, c := range []struct {
		db          string
		id          int64
		least, most time.Duration
	}{
		{publicDatabase, size - 1, 0, 0},
		{publicDatabase, size - 6*daily, day, 6 * day},
		{publicDatabase, size - 365*daily, 60 * day, 365 * day},
		{publicDatabase, 74_208_390, today.Sub(knownSizes[1].at), today.Sub(knownSizes[1].at)},
		{publicDatabase, 75_500_231, today.Sub(knownSizes[2].at), today.Sub(knownSizes[2].at)},
		{"sum.example.com", 5, 0, 0},
	} {
		entered, err := e.RecordTime(t.Context(), artifact.Record{Database: c.db, ID: c.id, TreeSize: size})
		if age := today.Sub(entered.At); err != nil || age < c.least || age > c.most {
			t.Errorf("%+v: the age is %v, %v", c, age, err)
		}
	}
}

func TestUnreadablePolicyIsAnOutage(t *testing.T) {
	e := Enforcer{Catalog: oneHead{text: "secret: 1"}}
	if _, err := e.Current(t.Context()); !errors.Is(err, artifact.ErrUnavailable) || strings.Contains(err.Error(), "secret") {
		t.Errorf("Current: %v", err)
	}
}

func TestRefusalFitsTheTerminal(t *testing.T) {
	long := strings.Repeat("é", 500)
	text := (&artifact.PolicyError{Module: module.Version{Version: long}, Rule: long, Reason: "a\n\x1b" + long, Contact: long, Newest: long, Until: today}).Explain()
	if len(text) > 600 || strings.Count(text, "\n") != 5 || strings.Contains(text, "\x1b") {
		t.Errorf("%d bytes: %q", len(text), text)
	}
}

// BenchmarkDecide has 100,000 advisories, 3,000 deny rules and a hold. Half of the versions are refused.
func BenchmarkDecide(b *testing.B) {
	var entries []string
	var names []module.Version
	file := filepath.Join(b.TempDir(), "feed.json")
	rules := fmt.Appendf(nil, "rules:\n- advisories: %s\n- {hold: '*', for: 7d, except: [github.com/acme/*]}\n", file)
	for i := range 100_000 {
		path := fmt.Sprintf("github.com/owner%d/lib", i)
		names = append(names, module.Version{Path: path, Version: fmt.Sprintf("v1.%d.0", i%2*5)})
		entries = append(entries, fmt.Sprintf(`{"id":"MAL-%d","summary":"malicious code","affected":[{"package":{"ecosystem":"Go","name":%q},`+
			`"ranges":[{"type":"SEMVER","events":[{"introduced":"0"},{"fixed":"1.2.3"}]}]}]}`, i, path))
		if i < 3000 {
			rules = fmt.Appendf(rules, "- {deny: %s, versions: v0.1}\n", path)
		}
	}
	if err := os.WriteFile(file, []byte("["+strings.Join(entries, ",")+"]"), 0o600); err != nil {
		b.Fatal(err)
	}
	feed, err := advisory.Open(advisory.Config{Dir: b.TempDir()}).Load(b.Context(), file)
	if err != nil {
		b.Fatal(err)
	}
	p := mustParse(b, string(rules))
	facts := Facts{Now: time.Now, Match: func(_, path, version string) []*advisory.Advisory { return feed.Match(path, version) }}
	b.ReportAllocs()
	for i := 0; b.Loop(); i = (i + 7919) % len(names) {
		if refused := p.Decide(names[i], facts).Refusal != nil; refused != (i%2 == 0) {
			b.Fatalf("%s: refused is %v", names[i], refused)
		}
	}
}

func TestRuleBelowAnEmptyListNamesTheBrackets(t *testing.T) {
	const want = "line 3: [] is an empty list, but items follow it; delete the brackets"
	for _, between := range []string{"\n", "\n  ", " # none\r\n\r\n  # A cooldown\r\n  "} {
		text := "# ours\ncontact: us\nrules: []" + between + "- deny: a.io\n"
		if _, err := Parse([]byte(text)); err == nil || err.Error() != want {
			t.Errorf("Parse(%q) = %v, want %s", text, err, want)
		}
		if _, err := Parse([]byte(strings.Replace(text, "[]", "", 1))); err != nil {
			t.Errorf("Parse(%q) without the brackets = %v, want no error", text, err)
		}
	}
}
