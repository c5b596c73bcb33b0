package policy

import (
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/licence"
)

var someVersion = module.Version{Path: "a.io/m", Version: "v1.0.0"}

// atCentreAndSite returns a policy with new syntax, and the form of it that a site gets.
func atCentreAndSite(t *testing.T, text string) []*Policy {
	t.Helper()
	centre := mustParse(t, text)
	if !centre.NeedsProtocol3() {
		t.Errorf("%s does not need protocol 3", text)
	}

	forSite, err := ForSite(centre.Text, func(names.Pattern) bool { return true })
	if err != nil {
		t.Fatal(err)
	}
	return []*Policy{centre, mustParse(t, forSite)}
}

func TestLicenceRuleAllowsOnlyItsList(t *testing.T) {
	const waived = "[{licenses: MIT}]\nwaivers: [{module: a.io, owner: o, reason: r, "
	for rules, verdicts := range map[string]map[licence.Expression]bool{
		"[{licenses: [MIT, ISC]}]": {
			"MIT": true, "ISC AND MIT": true, "GPL-3.0 OR MIT": true, "(GPL-3.0 OR MIT) AND ISC": true,
			"MIT-0": false, "GPL-3.0 AND MIT": false, "(ISC OR MIT) AND GPL-3.0": false,
			"MIT AND unknown": false, "none": false, "": false,
		},
		"[{licences: 'mit, GPL-3.0-or-later'}]":        {"MIT": true, "GPL-3.0": true, "ISC": false},
		"[{licenses: MIT, unknown: allow}]":            {"unknown": true, "none": true, "GPL-3.0 AND unknown": false},
		"[{licenses: MIT, except: a.io}]":              {"GPL-3.0": true},
		"[{licenses: [MIT, ISC]}, {licenses: MIT}]":    {"MIT": true, "ISC": false},
		waived + "rule: licences, until: 2030-01-31}]": {"GPL-3.0": true},
		waived + "rule: licenses, until: 2030-01-30}]": {"GPL-3.0": false},
		waived + "rule: hold, until: 2030-01-31}]":     {"GPL-3.0": false},
	} {
		for _, p := range atCentreAndSite(t, "rules: "+rules) {
			for found, want := range verdicts {
				err := p.Decide(someVersion, facts).Licences.Check(someVersion, artifact.Licence{Expression: string(found)})
				if (err == nil) != want {
					t.Errorf("%s\nCheck(%q) = %v, want allowed: %v", p.Text, found, err, want)
				}
			}
		}
	}
}

func TestRefusalNamesFileWithUnknownTerms(t *testing.T) {
	rules := mustParse(t, "rules: [{licenses: MIT}]").Decide(someVersion, facts).Licences
	for _, found := range []string{"unknown", "MIT AND unknown", "GPL-3.0 AND unknown"} {
		err := rules.Check(someVersion, artifact.Licence{Expression: found, UnknownIn: "COPYING.md"})
		if err == nil || !strings.Contains(err.Error(), " in COPYING.md") {
			t.Errorf("Check(%q) = %v, want a refusal that names COPYING.md", found, err)
		}
	}
}

func TestEverySPDXIdentifierIsAccepted(t *testing.T) {
	for id, wantWarning := range map[string]bool{
		"Unicode-3.0": false, "ofl-1.1": false, "GPL-2.0+": false, "LicenseRef-Public-Domain": false,
		"BSD-4.3RENO": true, "GFDL-1.3-no-invariants-only": true, "eCos-2.0": true, "LicenseRef-Ours": true,
		"Apache-2.0 WITH LLVM-exception": true,
	} {
		p, err := Parse([]byte("rules: [{licenses: [" + id + "]}]"))
		if err != nil {
			t.Errorf("%s: %v", id, err)
		} else if got := len(p.Warnings) > 0; got != wantWarning {
			t.Errorf("%s: got the warnings %q, want one: %v", id, p.Warnings, wantWarning)
		}
	}
}

func TestSeverityLimitsRefusals(t *testing.T) {
	for keys, want := range map[string]string{
		"severity: HIGH":                                  "unrated high critical malware",
		"severity: medium, unrated: allow":                "moderate high critical malware",
		"severity: critical, refuse: fixable":             "unrated critical malware",
		"severity: high, refuse: fixable, unrated: allow": "high critical malware",
		"severity: low, refuse: malicious":                "malware",
	} {
		for _, p := range atCentreAndSite(t, "rules: [{advisories: /f, "+keys+"}]") {
			var refused []string
			for name := range strings.FieldsSeq("unrated low moderate high critical malware") {
				a := &advisory.Advisory{ID: "A-1", Severity: advisory.ParseSeverity(name), Malicious: name == "malware"}
				d := p.Decide(someVersion, Facts{
					Match: func(_, _, _ string) []*advisory.Advisory { return []*advisory.Advisory{a} },
					Fixes: func(_, _, _ string) []advisory.Fix { return []advisory.Fix{{Advisory: a}} },
				})
				if d.Refusal != nil || len(d.Flaws) > 0 {
					refused = append(refused, name)
				}
			}

			if got := strings.Join(refused, " "); got != want {
				t.Errorf("%s refuses %q, want %q", keys, got, want)
			}
		}
	}
}

func TestMisspeltNameGetsLineAndSuggestion(t *testing.T) {
	const licences, feed = "- licenses:\n  - ", "- advisories: /f\n  "
	for rule, want := range map[string]string{
		licences + "Apache 2":      "did you mean Apache-2.0?",
		licences + "Apahce-2.0":    "did you mean Apache-2.0?",
		licences + "BSD":           "did you mean BSD-3-Clause or BSD-2-Clause?",
		licences + "GPLv3":         "GPL-3.0?",
		licences + "MTI":           "MIT",
		licences + "BSL-1.1":       "did you mean BUSL-1.1?",
		licences + "MIT OR ISC":    "list each licence separately",
		licences + "unknown":       `the key "unknown"`,
		"\n- licenses: []":         "is empty",
		"\n- licenses:":            "has no value",
		"\n- license: MIT":         "did you mean licenses?",
		feed + "severity: critcal": "did you mean critical?",
		feed + "unrated: allow":    "needs a threshold",
	} {
		_, err := Parse([]byte("rules:\n" + rule))
		if err == nil || !strings.HasPrefix(err.Error(), "line 3: ") || !strings.Contains(err.Error(), want) {
			t.Errorf("Parse(%q) = %v, want line 3 and %q", rule, err, want)
		}
	}
}
