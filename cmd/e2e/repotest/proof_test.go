package repotest

import (
	"path"
	"slices"
	"strings"
	"testing"
	"text/template"

	"modmirror/cmd/e2e/harness"
)

const proofTemplate = "cmd/e2e/repotest/testdata/proof.tmpl"

// proof.md is generated. The template has a row for each promise, with the tests that no mutant of
// that promise names. The mutants' own lines give the rest.
func TestProofIsCurrent(t *testing.T) {
	t.Parallel()
	all, err := loadMutants(mutantDir)
	if err != nil {
		t.Fatal(err)
	}
	known := testNames(t)
	hasRow := map[string]bool{}

	page, err := template.New(path.Base(proofTemplate)).Funcs(template.FuncMap{
		"tests": func(promise, others string) string {
			names := strings.Fields(others)
			for _, name := range names {
				if !known[name] {
					t.Errorf("%s, %s: there is no %s", proofTemplate, promise, name)
				}
			}

			for _, m := range mutantsOf(all, promise) {
				names = append(names, m.tests...)
			}
			slices.Sort(names)
			return codeList(slices.Compact(names))
		},
		"mutants": func(promise string) string {
			hasRow[promise] = true

			var names []string
			for _, m := range mutantsOf(all, promise) {
				names = append(names, m.name)
			}
			return codeList(names)
		},
	}).ParseFiles(harness.Path(proofTemplate))
	if err != nil {
		t.Fatal(err)
	}
	wantGenerated(t, "docs/contributing/proof.md", page, proofTemplate)

	for _, m := range all {
		for _, promise := range m.promises {
			if !hasRow[promise] {
				t.Errorf("the mutant %s breaks %s, which has no row in %s", m.name, promise, proofTemplate)
			}
		}
	}
}
