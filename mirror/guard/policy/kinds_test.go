package policy

import (
	"slices"
	"testing"

	"modmirror/mirror/artifact/names"
)

func TestEveryKindOfRuleIsParsedAndReachesSites(t *testing.T) {
	examples := map[string]struct {
		rule       string
		wantAtSite bool
	}{
		kindDeny:       {rule: "deny: a.example", wantAtSite: true},
		kindAllow:      {rule: "allow: a.example", wantAtSite: true},
		kindHold:       {rule: "hold: a.example, for: 7d"},
		kindAdvisories: {rule: "advisories: https://feed.example/all.zip", wantAtSite: true},
		kindLicences:   {rule: "licenses: [MIT]", wantAtSite: true},
	}

	for _, kind := range ruleKinds {
		t.Run(kind.name, func(t *testing.T) {
			example, ok := examples[kind.name]
			if !ok {
				t.Fatal("this kind needs an example")
			}

			text, err := ForSite("default: deny\nrules:\n- {"+example.rule+"}\n", func(names.Pattern) bool { return true })
			if err != nil {
				t.Fatal(err)
			}
			site, err := ParseStored(text)
			if err != nil {
				t.Fatal(err)
			}

			got := slices.ContainsFunc(site.rules, func(r *rule) bool { return r.kind == kind.name })
			if got != example.wantAtSite {
				t.Errorf("the site has the rule: %v, want %v:\n%s", got, example.wantAtSite, text)
			}
		})
	}
}
