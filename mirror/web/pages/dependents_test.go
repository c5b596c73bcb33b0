package pages

import (
	"maps"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
)

func TestOnlyADependentOfTheLatestAllowedVersionHasTheNewestKnown(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ requires, want string }{
		"the latest version":      {"v1.1.0", ">newest known<"},
		"a newer refused version": {"v1.2.0", ">refused<"},
		"an old refused version":  {"v1.0.0", ">refused<"},
		"a version not stored":    {"v1.3.0", ">ahead of v1.1.0<"},
		"a replaced version":      {"v0.0.0-00010101000000-000000000000", "Behind v1.1.0: 0."},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.add("a.org/lib@v1.0.0").Refusal = &artifact.PolicyError{}
			n.add("a.org/lib@v1.1.0")
			n.add("a.org/lib@v1.2.0").Refusal = &artifact.PolicyError{}
			n.add("a.org/app@v1.0.0", "go.mod", "require a.org/lib "+c.requires)

			page := n.ask("", "/dependents/a.org/lib").Body.String()
			if !strings.Contains(page, c.want) || strings.Contains(page, ">newest known<") != (c.requires == "v1.1.0") {
				t.Errorf("want the state %q:\n%s", c.want, page)
			}
		})
	}
}

// withRetractedZip returns a node whose only zip of a.org/lib is retracted. Clients get v1.0.0.
func withRetractedZip(t *testing.T) *node {
	n := newNode(t)
	n.stored.Add("a.org/lib@v1.0.0", nil).Upstream = true
	n.add("a.org/lib@v1.2.0", "go.mod", "retract v1.2.0", "a.go", "package lib")
	return n
}

func TestDependentOnARetractedVersionIsMarked(t *testing.T) {
	t.Parallel()
	n := withRetractedZip(t)
	n.add("a.org/app@v1.0.0", "go.mod", "require a.org/lib v1.2.0")
	n.add("a.org/tool@v1.0.0", "go.mod", "require a.org/lib v1.0.0")

	retracted := map[string]bool{}
	for _, d := range askJSON[dependents](n, "", "/dependents/a.org/lib?").List {
		retracted[d.Path] = d.Retracted
	}
	if want := map[string]bool{"a.org/app": true, "a.org/tool": false}; !maps.Equal(retracted, want) {
		t.Errorf("retracted = %v, want %v", retracted, want)
	}

	page := n.ask("", "/dependents/a.org/lib").Body.String()
	if !strings.Contains(page, ">retracted</a>") || strings.Contains(page, "ahead of") {
		t.Errorf("want the state \"retracted\" alone:\n%s", page)
	}
}

func TestBadgeNamesItsVersionIfTheRowBeginsWithAnother(t *testing.T) {
	t.Parallel()
	const want = "v1.2.0: retracted<"
	if page := withRetractedZip(t).ask("", "/search").Body.String(); !strings.Contains(page, want) {
		t.Errorf("want the badge %q:\n%s", want, page)
	}
}

func TestFormerDependentNamesItsOwnVersion(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.add("a.org/lib@v1.0.0")
	n.add("a.org/app@v1.0.0", "go.mod", "require a.org/lib v1.0.0")
	n.add("a.org/app@v1.1.0")

	const want = "its v1.1.0 no longer requires it"
	if page := n.ask("", "/dependents/a.org/lib").Body.String(); !strings.Contains(page, want) {
		t.Errorf("want the state %q:\n%s", want, page)
	}
}

func TestDependentsAreIncompleteWhileAZipLacksItsGoMod(t *testing.T) {
	t.Parallel()
	const url = "/dependents/a.org/lib?"
	n := newNode(t)
	for _, app := range []string{"a.org/app@v1.0.0", corp + "app@v1.0.0"} {
		n.add(app, "go.mod", "require a.org/lib v1.0.0")
		n.changes[len(n.changes)-1].Manifest.Mod = artifact.Ref{}
	}

	got := askJSON[dependents](n, "", url).Incomplete
	if len(got) != 1 || !strings.Contains(got[0], "of 1 stored version") {
		t.Errorf("incomplete = %q, want a note on the public version", got)
	}

	n.add("a.org/app@v1.0.0", "go.mod", "require a.org/lib v1.0.0")
	if got := askJSON[dependents](n, "", url); len(got.List) != 1 || got.Incomplete != nil {
		t.Errorf("with the go.mod: got %v, incomplete %q, want one dependent", got.List, got.Incomplete)
	}
}

func TestDependentIsJudgedByItsLatestVersion(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ real, deleted, want string }{
		"the release requires a refused version": {"require a.org/lib v1.0.0", "require a.org/lib v1.1.0", ">refused<"},
		"only the release requires it":           {"require a.org/lib v1.1.0", "go 1.21", ">newest known<"},
		"only the deleted tag requires it":       {"go 1.21", "require a.org/lib v1.1.0", "its newest known version, v1.0.0, does not"},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNode(t)
			n.add("a.org/lib@v1.0.0").Refusal = &artifact.PolicyError{}
			n.add("a.org/lib@v1.1.0")
			n.add("a.org/app@v1.0.0", "go.mod", c.real)
			n.add("a.org/app@v1.1.0", "go.mod", c.deleted).Withdrawn = true

			page := n.ask("", "/dependents/a.org/lib").Body.String()
			if !strings.Contains(page, c.want) {
				t.Errorf("want the state %q:\n%s", c.want, page)
			}
			if strings.Contains(page, "from=v1.0.0") {
				t.Errorf("the page leads to a comparison that only an admin may see:\n%s", page)
			}
		})
	}
}
