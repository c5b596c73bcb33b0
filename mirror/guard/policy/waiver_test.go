package policy

import (
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/guard/advisory"
)

func TestApproveKeepsTheFile(t *testing.T) {
	t.Parallel()
	now := time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)
	const rules, old = "# head\nrules:\n  - deny:   example.com # why\n\n", "{module: a.com/x, owner: o, reason: r, until: 2020-01-01}"
	a := Approval{ID: "0123abcd", Module: module.Version{Path: "example.com/M", Version: "v1.2.0"}, Rules: []string{"deny", "GO-2030-1"},
		Owner: "person " + strings.Repeat("é", 100), Reason: "\"}, \\ #: *x &y\u2028\n- {module: \"*\"} 日本", Until: now.Add(36 * time.Hour)}
	for name, tt := range map[string]struct {
		text     string
		verbatim bool
	}{
		"no waivers":       {rules + "# tail", true},
		"no value":         {rules + "waivers: # tail\n", true},
		"an indented list": {rules + "waivers:\n    # tail\n    - " + old + "\n", true},
		"waivers first":    {"waivers:\n- " + old + " # tail\n" + rules, true},
		"CRLF":             {strings.ReplaceAll(rules+"waivers:\n- "+old+" # tail\n", "\n", "\r\n"), true},
		"an empty list":    {rules + "waivers: [] # tail\n", false},
		"null":             {rules + "waivers: ~ # tail\n", false},
		"brackets":         {rules + "waivers: [" + old + "] # tail\n", false},
		"a document end":   {rules + "# tail\n...\n", false},
		"braces":           {"# head\n# why\n# tail\n{rules: [{deny: example.com}]}", false},
	} {
		p, err := Approve(tt.text, a, now)
		if err == nil {
			_, err = Parse([]byte(p.Text))
		}
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		kept := []string{"# head", "# why", "# tail", "until: 2030-01-02", "日本"}
		if tt.verbatim {
			kept = append(kept, strings.SplitAfter(tt.text, "\n")...)
		}
		for _, part := range kept {
			if !strings.Contains(p.Text, part) {
				t.Errorf("%s: %q is lost:\n%s", name, part, p.Text)
			}
		}
		facts := Facts{Now: func() time.Time { return now }}
		for target, open := range map[string]bool{"example.com/M@v1.2.0": true, "example.com/M@v1.2.1": false,
			"example.com/M/sub@v1.2.0": false, "example.com/other@v1.2.0": false} {
			path, version, _ := strings.Cut(target, "@")
			if got := p.Decide(module.Version{Path: path, Version: version}, facts).Refusal == nil; got != open {
				t.Errorf("%s: %s is open: %v", name, target, got)
			}
		}
		if !p.Waives(a.Module, a.Rules, now) || p.Waives(a.Module, []string{"hold"}, now) || p.Waives(a.Module, a.Rules, a.Until) {
			t.Errorf("%s: the waiver has other rules or another end:\n%s", name, p.Text)
		}
		next := a
		next.ID, next.Until = "ffffffff", a.Until.Add(day)
		p, err = Approve(p.Text, next, a.Until)
		if err != nil || strings.Contains(p.Text, a.ID) || strings.Contains(p.Text, "a.com/x") != strings.Contains(tt.text, "a.com/x") {
			t.Errorf("%s: want only the ended approval deleted: %v, %+v", name, err, p)
		}
	}
}

func TestApproveAnyVersion(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for _, target := range []string{"example.com/m@v2.0.0+incompatible", "example.com/m/v2@v2.0.0-rc.1", "gopkg.in/yaml.v3@v3.0.1",
		"example.com/m@v0.0.0-20240102030405-0123456789ab", "golang.org/toolchain@v0.0.1-go1.26.3.linux-amd64", "example.com/m.git@v1.0.0"} {
		path, version, _ := strings.Cut(target, "@")
		a := Approval{ID: "0123abcd", Module: module.Version{Path: path, Version: version}, Rules: []string{BlockRule},
			Owner: "o", Reason: "r", Until: now.Add(time.Hour)}
		if p, err := Approve("", a, now); err != nil || !p.WaivesBlock(a.Module, "", now) {
			t.Errorf("%s: %v, %+v", target, err, p)
		}
	}
}

func TestApprovalOpensOnlyTheRulesThatRefused(t *testing.T) {
	t.Parallel()
	mv := module.Version{Path: "a.io/m", Version: "v1.2.0"}
	long := "v1.2.0" + strings.Repeat(" || v1.3.0-rc.1", 20)
	rules := "rules:\n- {deny: a.io/m, reason: licence}\n- {deny: a.io, versions: " + long + "}\n- {advisories: /f}\n"
	feed := []*advisory.Advisory{{ID: "GO-1"}, {ID: "odd id, 1"}, {ID: BlockRule}}
	facts := Facts{Now: facts.Now, Match: func(_, _, _ string) []*advisory.Advisory { return feed }}
	a := Approval{ID: "0123abcd", Module: mv, Owner: "o", Reason: "r", Until: today.Add(day)}
	for p := mustParse(t, rules); p.Decide(mv, facts).Refusal != nil && len(a.Rules) < 10; {
		a.Rules = append(a.Rules, WaiverKey(p.Decide(mv, facts).Refusal))
		p = p.WithWaiver(a.Rules[len(a.Rules)-1])
	}
	p, err := Approve(rules, a, today)
	if err != nil || len(a.Rules) != 5 || p.Decide(mv, facts).Refusal != nil || !p.Waives(mv, a.Rules, today) {
		t.Fatalf("the approval of %q does not open five rules: %v", a.Rules, err)
	}
	for _, tt := range []struct{ old, new, want string }{
		{"rules:\n", "rules:\n- {deny: a.io/m, versions: v1.2.0}\n", "deny a.io/m v1.2.0"},
		{"rules:\n", "rules:\n- {deny: a.io/m, reason: malware}\n", "deny a.io/m"},
		{"reason: licence", "reason: malware", "deny a.io/m"},
		{"deny: a.io/m, reason", "deny: [b.io, a.io/m], contact: legal, reason", ""},
	} {
		got := ""
		if e := mustParse(t, strings.Replace(p.Text, tt.old, tt.new, 1)).Decide(mv, facts).Refusal; e != nil {
			got = e.Rule
		}
		if got != tt.want {
			t.Errorf("with %q, the refusal is %q, want %q", tt.new, got, tt.want)
		}
	}
	for _, id := range []string{"GO-2", "odd id, 2"} {
		if feed = []*advisory.Advisory{{ID: id}}; p.Decide(mv, facts).Refusal == nil || p.WaivesBlock(mv, "", today) {
			t.Errorf("the approval opens the later advisory %q, or a block", id)
		}
	}
	byHand := "\nwaivers: [{module: a.io, owner: o, reason: r, until: 2031-01-01, rule: "
	if !mustParse(t, rules+byHand+"deny}]").Waives(mv, a.Rules[:2], today) {
		t.Error("a waiver for all deny rules does not count as one for these")
	}
}
