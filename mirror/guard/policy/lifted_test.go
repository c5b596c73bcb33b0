package policy

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func parseAll(t *testing.T, texts ...string) (all []*Policy) {
	t.Helper()
	for _, text := range texts {
		p, err := Parse([]byte(text))
		if err != nil {
			t.Fatalf("Parse(%q): %v", text, err)
		}
		all = append(all, p)
	}
	return all
}

func textsOf(edits []Edit) (texts []string) {
	for _, e := range edits {
		texts = append(texts, e.String())
	}
	return texts
}

func TestLostRules(t *testing.T) {
	const feed = "advisories: /srv/feed.zip"
	for name, tt := range map[string]struct {
		base, inForce, next string // the items of "rules"
		want                string // the line to add
	}{
		"a denial by hand": {
			inForce: `{deny: a.test/m, versions: [v1.0.0, v1.0.1], reason: "it says \"hi\": #1"}`,
			want:    `- {deny: "a.test/m", versions: "v1.0.0 || v1.0.1", reason: "it says \"hi\": #1"}`,
		},
		"one more pattern in a list": {
			base: "{deny: a.test/m}", inForce: "{deny: [a.test/m, a.test/n]}", next: "{deny: a.test/m}",
			want: `- {deny: "a.test/n"}`,
		},
		"the file drops its own rule": {base: "{deny: a.test/m}", inForce: "{deny: a.test/m}"},
		"the file has another reason": {inForce: "{deny: a.test/m, reason: x}", next: "{deny: a.test/m, reason: y}"},
		"the file denies the owner":   {inForce: "{deny: a.test/m/n, versions: v1.0.0}", next: "{deny: a.test/*}"},
		"the file denies a range":     {inForce: "{deny: a.test/m, versions: v1.0.1}", next: "{deny: a.test/m, versions: <v1.1.0}"},
		"the file's range is too small": {
			inForce: "{deny: a.test/m, versions: 'v1.0.1 || v2'}", next: "{deny: a.test/m, versions: <v1.1.0}",
			want: `- {deny: "a.test/m", versions: "v1.0.1 || v2"}`,
		},
		"the file makes an exception for it": {
			inForce: "{deny: a.test/m}", next: "{deny: a.test, except: a.test/m/sub}", want: `- {deny: "a.test/m"}`,
		},
		"the file makes another exception": {inForce: "{deny: a.test/m}", next: "{deny: a.test, except: a.test/n}"},
		"a longer cooldown by hand": {
			base: "{hold: '*', for: 7d}", inForce: "{hold: '*', for: 14d}", next: "{hold: '*', for: 7d}",
			want: `- {hold: "*", for: "14d"}`,
		},
		"a shorter cooldown by hand": {
			base: "{hold: '*', for: 7d}", inForce: "{hold: '*', for: 1d, except: a.test}", next: "{hold: '*', for: 7d}",
		},
		"a stricter feed by hand": {
			base: "{" + feed + ", refuse: malicious}", inForce: "{" + feed + ", severity: high}",
			next: "{" + feed + ", refuse: malicious}", want: `- {advisories: "/srv/feed.zip", severity: "high"}`,
		},
		"a laxer feed by hand": {base: "{" + feed + "}", inForce: "{" + feed + ", severity: high}", next: "{" + feed + "}"},
		"one licence less by hand": {
			base: "{licenses: [MIT, ISC]}", inForce: "{licences: [MIT], unknown: allow}", next: "{licenses: [MIT, ISC]}",
			want: `- {licences: ["MIT"], unknown: "allow"}`,
		},
		"one licence more by hand": {base: "{licenses: [MIT]}", inForce: "{licenses: [MIT, ISC]}", next: "{licenses: [MIT]}"},
	} {
		t.Run(name, func(t *testing.T) {
			p := parseAll(t, "rules: ["+tt.base+"]", "rules: ["+tt.inForce+"]", "rules: ["+tt.next+"]")
			base, inForce, next := p[0], p[1], p[2]

			got := strings.Join(textsOf(inForce.LostRules(base, next)), "\n")
			if strings.TrimPrefix(got, "add: ") != tt.want {
				t.Fatalf("LostRules() = %s, want %s", got, tt.want)
			}
			if tt.want == "" {
				return
			}

			edited := parseAll(t, "rules:\n"+tt.want)[0]
			if left := inForce.LostRules(base, edited); len(left) > 0 {
				t.Errorf("with that line, LostRules() = %v, want none", left)
			}
		})
	}
}

func TestLostRulesNameAllowlistAndHideSecrets(t *testing.T) {
	p := parseAll(t, "default: deny\nrules: [{advisories: 'https://u:secret@feed.test/all.zip?key=secret'}]", "rules: []")

	got := textsOf(p[0].LostRules(nil, p[1]))
	if len(got) != 2 || got[0] != "add: default: deny" || strings.Contains(got[1], "secret") {
		t.Errorf("LostRules() = %q, want the default, and the feed without its secrets", got)
	}
}

func TestRestoredPermits(t *testing.T) {
	now := time.Date(2030, 1, 15, 0, 0, 0, 0, time.UTC)
	allow := func(rules string) string { return "default: deny\nrules: [" + rules + "]" }
	waive := func(rule, until string) string {
		return "rules: []\nwaivers: [{module: a.test/m, owner: o, reason: r, rule: " + rule + ", until: " + until + "}]"
	}
	const none = "rules: []"
	inJune := waive("hold", "2030-06-01")

	for name, tt := range map[string]struct {
		earlier, inForce, next string
		want                   string // the pattern to delete
	}{
		"a withdrawn waiver":         {earlier: inJune, inForce: none, next: inJune, want: "a.test/m"},
		"a shortened waiver":         {earlier: inJune, inForce: waive("hold", "2030-02-01"), next: inJune, want: "a.test/m"},
		"a new waiver":               {earlier: none, inForce: none, next: inJune},
		"a renewed waiver":           {earlier: inJune, inForce: inJune, next: waive("hold", "2030-09-01")},
		"a waiver for another rule":  {earlier: inJune, inForce: none, next: waive("deny", "2030-06-01")},
		"an expired waiver, renewed": {earlier: waive("hold", "2030-01-01"), inForce: none, next: inJune},
		"a deleted allow rule": {
			earlier: allow("{allow: [a.test, b.test]}"), inForce: allow("{allow: a.test}"),
			next: allow("{allow: [a.test, b.test, c.test]}"), want: "b.test",
		},
		"an exception by hand": {
			earlier: allow("{allow: a.test}"), inForce: allow("{allow: a.test, except: a.test/evil}"),
			next: allow("{allow: a.test, except: a.test/other}"), want: "a.test",
		},
		"the file has that exception": {
			earlier: allow("{allow: a.test}"), inForce: allow("{allow: a.test, except: a.test/evil}"),
			next: allow("{allow: a.test, except: [a.test/evil, a.test/other]}"),
		},
		"the allowlist was turned off by hand": {earlier: allow("{allow: a.test}"), inForce: none, next: allow("{allow: a.test}")},
	} {
		t.Run(name, func(t *testing.T) {
			p := parseAll(t, tt.earlier, tt.inForce, tt.next)
			earlier, inForce, next := p[0], p[1], p[2]

			var want []Edit
			if tt.want != "" {
				want = []Edit{{Delete: tt.want, Line: 2}}
			}
			if got := next.PermitsBeyond(inForce, now).Restoring(earlier.PermitsBeyond(inForce, now)); !slices.Equal(got, want) {
				t.Errorf("Restoring() = %v, want %v", got, want)
			}
		})
	}
}
