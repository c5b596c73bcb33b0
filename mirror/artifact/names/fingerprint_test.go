package names

import "testing"

func TestFingerprintMatchesThePathsOfItsPattern(t *testing.T) {
	for _, c := range []struct{ pattern, inside, outside string }{
		{"corp.example/HR", "corp.example/hr.git/pay", "corp.example/it/pay"},
		{"*.corp.example", "git.corp.example/a", "git.corp.elpmaxe/a"},
		{"corp.example/*", "corp.example/a", "corp.example"},
		{"corp.example/x-??-go", "corp.example/!x-b1-go", "corp.example/x-go"},
		{"corp.example/*.git", "corp.example/a.git", "open.example/a.git"},
		{"corp.example/*secret*", "corp.example/top-Secret-plan/api", "corp.example/open-plan"},
		{"*.corp.*", "git.corp.example/a", "git.open.example/a"},
		{"corp.example/a*b*merger*/*x*", "corp.example/a-b-merger/x", "corp.example/a-b-tools/x"},
		{"corp.example/team-[ab]", "corp.example/team-a", "corp.example/docs-a"},
		{"corp.example/[a-c*]*-hr-?", "corp.example/b-hr-1", "corp.example/b-it-1"},
		{`corp.example/h\r`, "corp.example/hr", "corp.example/it"},
	} {
		f := StoredPattern(c.pattern).Fingerprint()
		if in, out := f.Match(c.inside), f.Match(c.outside); !in || out {
			t.Errorf("%+v: matches inside = %v and outside = %v, want true and false", c, in, out)
		}
	}
}
