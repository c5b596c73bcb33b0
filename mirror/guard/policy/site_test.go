package policy

import (
	"fmt"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact/names"
)

// For the modules that a site may know, its policy refuses the same versions with the same words.
func TestSiteDecidesLikeItsCentre(t *testing.T) {
	centre, err := Parse([]byte(`default: deny
contact: security@example.com
rules:
- allow: [a.example, hidden.example/m]
- allow: b.example/*
  except: &names [hidden.example/m, b.example/old]
  versions: [v1.0.0, ">=v1.2.0"]
- deny: "hidden.example/m, a.example/lib"
  versions: <v1.2.0
  reason: |
    a licence: "none" # no comment
- {hold: "*", for: 7d, fixes: hold}
waivers:
- {module: a.example/lib, versions: v1.1.0, rule: deny, owner: o, reason: r, until: 2199-01-01}
- {module: *names, versions: v1.0.0, owner: o, reason: r, until: 2199-01-01}
`))
	if err != nil {
		t.Fatal(err)
	}
	text, err := ForSite(centre.Text, func(p names.Pattern) bool { return p.Prefix() != "hidden.example/m" })
	if err != nil {
		t.Fatal(err)
	}
	site, err := Parse([]byte(text))
	if err != nil {
		t.Fatalf("%v in:\n%s", err, text)
	}
	for _, path := range []string{"a.example/lib", "a.example/x", "b.example/old", "b.example/new", "c.example/m"} {
		for _, version := range []string{"v1.0.0", "v1.1.0", "v1.2.0"} {
			mv, facts := module.Version{Path: path, Version: version}, Facts{Now: time.Now}
			got, want := site.Decide(mv, facts), centre.Decide(mv, facts)
			if fmt.Sprint(got.Refusal) != fmt.Sprint(want.Refusal) || got.Hold.MinAge() > 0 {
				t.Errorf("%s: the site says %v and holds for %v, want %v and no hold", mv, got.Refusal, got.Hold.MinAge(), want.Refusal)
			}
		}
	}
}
