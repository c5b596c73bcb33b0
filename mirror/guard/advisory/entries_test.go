package advisory

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// rangeOf turns "0 1.2.0 2.0.0" into a range whose events are introduced and fixed in turn.
func rangeOf(bounds string) string {
	var list []string
	for i, v := range strings.Fields(bounds) {
		list = append(list, fmt.Sprintf(`{%q:%q}`, []string{"introduced", "fixed"}[i%2], v))
	}
	return events(strings.Join(list, ","))
}

func customOf(bounds, custom string) string {
	return rangeOf(bounds) + `,"ecosystem_specific":{"custom_` + rangeOf(custom)[1:] + "}"
}

func mustParse(t *testing.T, text string) *Index {
	t.Helper()
	x, err := parse(t, text)
	if err != nil {
		t.Fatal(err)
	}
	return x
}

func TestCustomAndOddRanges(t *testing.T) {
	for _, c := range []struct {
		name, affected, yes, no string
		reported                bool
	}{
		{"custom ends an open range", customOf("0", "0 0.14.3"), "v0.14.2", "v0.14.3", false},
		{"custom has gaps", customOf("0", "2.8.0 2.8.14 2.9.0 2.9.8"), "v0.1.0 v2.8.1 v2.9.0", "v2.8.14 v2.9.8", false},
		{"custom ends too early", customOf("0.7.2", "0 0.7.1"), "v0.7.2 v9.0.0", "v0.7.0", false},
		{"custom counts otherwise", customOf("0 0.17.7", "0 17.0.7"), "v0.17.6", "v0.17.7", false},
		{"custom adds an interval", customOf("20.10.0 25.0.6", "19.0.0 19.03.16"), "v19.3.15 v21.0.0", "v19.3.16", false},
		{"custom has no end", customOf("0 1.2.0", "1.0.0"), "v1.1.0", "v1.2.0", false},
		{"custom is odd", customOf("0", "0 main-gha.27122"), "v9.0.0", "", false},
		{"custom is from git describe", customOf("0", "0 1.11.0-37-gd98d70a"), "v1.11.0", "", false},
		{"another type", rangeOf("0 1.0.0") + `,"ecosystem_specific":{"custom_ranges":1}`, "v0.1.0", "v1.0.0", false},
		{"prefixes", rangeOf("V1.0.0 go1.2.0"), "v1.1.0", "v1.2.0", false},
		{"odd fix", rangeOf("0 2.0.0.beta.9"), "v1.9.0", "v2.0.0-beta.9 v2.0.0", true},
		{"odd start", rangeOf("0.9.1.3 1.0.0"), "v0.9.2", "v0.9.1 v1.0.0", true},
		{"both odd in one release", rangeOf("9.6.0b1 9.6.0b3"), "", "v9.5.0 v9.7.0", true},
	} {
		x := mustParse(t, osv("A", "a.io/m", c.affected))
		for want, list := range []string{c.no, c.yes} {
			for v := range strings.FieldsSeq(list) {
				if got := len(x.Match("a.io/m", v)); got != want {
					t.Errorf("%s: %d advisories for %s, want %d", c.name, got, v, want)
				}
			}
		}
		if got := x.NearMatches(map[string][]string{"a.io/m": {"v1.0.0"}}); (got != nil) != c.reported {
			t.Errorf("%s: the doubts are %v", c.name, got)
		}
	}
}

func TestNamesThatPeopleWrite(t *testing.T) {
	const all, path = `"x":0`, "github.com/acme/lib"
	feeds := []string{`{"id":"A","affected":[{"package":{"purl":"pkg:golang/github.com%2Facme/lib@v1"}}]}`}
	for _, name := range []string{"https://github.com/Acme/lib", "http://www.github.com/acme/lib.git/", path + "/", path + "/...",
		"git@github.com:acme/lib.git", "https://pkg.go.dev/" + path + "?tab=doc", path + "@v1.0.0"} {
		feeds = append(feeds, osv("A", name, all))
	}
	for _, feed := range feeds {
		if x := mustParse(t, feed); len(x.Match(path, "v1.0.0")) != 1 || x.Unreadable() != nil {
			t.Errorf("no match for %s", feed)
		}
	}
	if got := mustParse(t, osv("A", "acme/lib", all)+osv("B", "Acme Server", all)).Unreadable(); len(got) != 2 {
		t.Errorf("Unreadable = %v, want both", got)
	}
}

func TestDoubts(t *testing.T) {
	x := mustParse(t, osv("PACKAGE", "a.io/m/pkg", rangeOf("0 1.2.0"))+osv("FIXED", "a.io/m/pkg", rangeOf("0 0.2.0"))+
		osv("NESTED", "a.io/m/nested", rangeOf("0"))+osv("OTHER-MAJOR", "a.io/m/v3", rangeOf("0"))+
		osv("NO-SUFFIX", "a.io/m", rangeOf("2.0.0 2.3.0"))+osv("ONLY-V1", "a.io/m", rangeOf("0")))
	var got []string
	for _, d := range x.NearMatches(map[string][]string{"a.io/m": {"v1.0.0"}, "a.io/m/nested": {"v1.0.0"}, "a.io/m/v2": {"v2.1.0"}}) {
		got = append(got, d.Advisory.ID)
	}
	if want := []string{"NO-SUFFIX", "PACKAGE"}; !slices.Equal(got, want) {
		t.Errorf("doubts about %v, want %v", got, want)
	}
}

func TestFixes(t *testing.T) {
	const commit, toolchain = "v0.0.0-20240101000000-abcdefabcdef", "golang.org/toolchain"
	x := mustParse(t, osv("A", "a.io/tag", rangeOf("0 1.2.0"))+osv("B", "a.io/commit", rangeOf("0 "+commit))+
		osv("C", "a.io/open", rangeOf("0"))+osv("D", "a.io/custom", customOf("0", "0 "+commit))+osv("E", "stdlib", rangeOf("0 1.26.2")))
	const older = "v0.0.0-20200101000000-abcdefabcdef"
	for _, c := range [][3]string{
		{"a.io/tag", "v1.0.0", "v1.2.0 "}, {"a.io/tag", "v1.2.0", ""}, {"a.io/open", "v1.0.0", ""},
		{"a.io/commit", older, commit + " " + commit}, {"a.io/custom", older, commit + " "},
		{toolchain, "v0.0.1-go1.26.1.linux-arm64", "v1.26.2 v0.0.1-go1.26.2.linux-arm64"},
	} {
		got := ""
		for _, fix := range x.Fixes(c[0], c[1]) {
			got += fix.From + " " + fix.Unlisted
		}
		if got != c[2] {
			t.Errorf("Fixes(%s, %s) = %q, want %q", c[0], c[1], got, c[2])
		}
	}
	if !x.IsFix("a.io/Tag", "v1.2.0") || x.IsFix("a.io/tag", "v1.2.1") || !x.IsFix(toolchain, "v0.0.1-go1.26.2.linux-amd64") {
		t.Error("IsFix is wrong")
	}
}

func TestVulnDBInADirectory(t *testing.T) {
	for _, top := range []string{"", "./", "vulndb/", `srv\vulndb\`} {
		x := mustParse(t, zipOf(top+"index/modules.json", "[]", top+"ID/GO-2026-0.json", feedOf(1)))
		if x.vulndb == nil || x.vulndb.files["ID/GO-2026-0.json"].size == 0 {
			t.Errorf("the database below %q is not found", top)
		}
	}
}

func TestMisspeltEcosystemGetsAWarning(t *testing.T) {
	for _, c := range []struct {
		ecosystem, name string
		want            bool
	}{
		{"Golang", "example.com/m", true},
		{"gomod", "go.example.com", true},
		{"Og", "example.com/m", true},
		{" GO", "example.com/m", false},
		{"npm", "socket.io", false},
		{"GitHub Actions", "acme/action", false},
		{"SwiftURL", "github.com/acme/lib", false},
	} {
		feed := `{"id":"A-1","affected":[{"package":{"name":"example.com/other"}}]}` +
			`{"id":"A-2","affected":[{"package":{"ecosystem":"` + c.ecosystem + `","name":"` + c.name + `"}}]}`
		if got := mustParse(t, feed).EcosystemWarning(); strings.Contains(got, "A-2") != c.want {
			t.Errorf("%s in %q: the warning is %q, want one: %v", c.name, c.ecosystem, got, c.want)
		}
	}
}
