package modquery_test

import (
	"errors"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
)

// candidates parses versions that are separated by commas. The text after a colon is the rest of
// the version's go.mod. A version without a colon has none.
func candidates(text string) (c modquery.Candidates, mods map[string]string) {
	c.Path, mods = "example.com/m", map[string]string{}
	for entry := range strings.SplitSeq(text, ", ") {
		v, rest, _ := strings.Cut(entry, ": ")
		c.Versions = append(c.Versions, v)
		mods[v] = "module example.com/m\n" + rest
	}

	c.GoMod = func(v string) (modquery.GoMod, error) { return modquery.ParseGoMod(c.Path, []byte(mods[v])), nil }
	return c, mods
}

const (
	retractsItself = "v0.9.0, v1.0.0, v1.0.1: retract [v1.0.0,v1.0.1]"
	hasGoMod       = "v2.0.3+incompatible, v1.14.0: go 1.21"
)

func TestSelectFollowsTheGoCommand(t *testing.T) {
	const commit = "v0.0.0-20200101000000-0123456789ab"
	const series = "v1.1.0, v1.2.0-rc.1, v1.2.0, v1.2.1, v1.3.0-rc.1, v1.20.0"
	for _, c := range []struct{ name, versions, query, want string }{
		{"a release beats a pre-release", "v1.0.0, v1.1.0-rc.1", "latest", "v1.0.0"},
		{"a pre-release beats a commit", commit + ", v0.0.0-a", "upgrade", "v0.0.0-a"},
		{"a version retracts itself", retractsItself, "latest", "v0.9.0"},
		{"only the latest go.mod retracts", "v1.0.0: retract v1.1.0, v1.1.0", "latest", "v1.1.0"},
		{"all tags are retracted", commit + ", v1.0.0: retract v1.0.0", "latest", commit},
		{"a go.mod hides +incompatible", hasGoMod, "latest", "v1.14.0"},
		{"also that of a pre-release", "v1.0.0-a: go 1.21, v2.0.0+incompatible", "latest", "v1.0.0-a"},
		{"not an older one", "v1.0.0: go 1.21, v1.1.0, v2.0.0+incompatible", "latest", "v2.0.0+incompatible"},
		{"nor a retracted one", "v1.0.0: retract v1.0.0, v2.0.0+incompatible", "latest", "v2.0.0+incompatible"},
		{"a query names the major version", hasGoMod, "<v3", "v2.0.3+incompatible"},
		{"a prefix", series, "v1.2", "v1.2.1"},
		{"a prefix is above its pre-releases", series, "v1.3", ""},
		{"a prefix skips retracted versions", retractsItself, "v1", ""},
		{"below", series, "<v1.2.0", "v1.1.0"},
		{"at most", series, "<=v1.2.0", "v1.2.0"},
		{"above", series, ">v1.2.1", "v1.20.0"},
		{"at least", series, ">=v1.2", "v1.2.0"},
		{"no commit in a range", commit, "<v1.0.0", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			versions, _ := candidates(c.versions)
			if got, err := modquery.Select(versions, c.query); got != c.want || err != nil {
				t.Errorf("Select(%s; %s) = %q, %v; want %q", c.versions, c.query, got, err, c.want)
			}
		})
	}
}

func TestRetractionsOfARefusedVersionCount(t *testing.T) {
	c, _ := candidates("v1.0.0, v1.1.0, v1.2.0: retract v1.1.0")
	c.Allowed = func(v string) bool { return v != "v1.2.0" }
	if got, err := modquery.Select(c, "latest"); got != "v1.0.0" || err != nil {
		t.Errorf("got %q, %v; want v1.0.0", got, err)
	}
}

func TestSelectFailsWithoutTheRetractions(t *testing.T) {
	c, _ := candidates(retractsItself)
	c.GoMod = func(string) (modquery.GoMod, error) { return modquery.GoMod{}, artifact.ErrUnavailable }
	if got, err := modquery.Select(c, "latest"); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("got %q, %v; want the outage", got, err)
	}
}

func TestQueriesThatGoInstallRejects(t *testing.T) {
	for _, query := range []string{"patch", "<=v1.2", ">v1", "<main", "<>v1.0.0", "a b*"} {
		if modquery.CheckQuery(query) == nil {
			t.Errorf("CheckQuery(%q) = nil, want an error", query)
		}
	}
}
