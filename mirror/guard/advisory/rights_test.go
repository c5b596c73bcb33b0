package advisory

import (
	"slices"
	"testing"
)

func TestIndexOfVulnDBHidesAdvisory(t *testing.T) {
	x := mustParse(t, zipOf(
		"index/modules.json", `[{"path":"corp.example/Fork","vulns":[{"id":"ACME-1"}]}]`,
		"ID/ACME-1.json", osv("ACME-1", "example.com/m", `"versions":["1.0.0"]`)))

	got, want := x.Match("example.com/m", "v1.0.0")[0].modules, []string{"corp.example/fork", "example.com/m"}
	if !slices.Equal(got, want) {
		t.Errorf("the advisory is about %q, want %q", got, want)
	}
}

func TestRefusalQuotesOnlyWhatAllClientsOfModuleMaySee(t *testing.T) {
	s := &Feeds{config: Config{Anonymous: Rights{Hides: func(path string) bool { return path == "corp.example/fork" }}}}
	a := &Advisory{Summary: "text", modules: []string{"corp.example/fork", "example.com/m"}}

	for path, want := range map[string]string{"example.com/m": "", "corp.example/Fork": "text"} {
		if got := s.quotable(a, path).Summary; got != want {
			t.Errorf("the summary for %s is %q, want %q", path, got, want)
		}
	}
}
