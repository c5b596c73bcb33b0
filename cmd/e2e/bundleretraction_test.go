//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// moduleArchive returns the txtar of PATH@VERSION, with the given lines in its go.mod.
func moduleArchive(version string, lines ...string) string {
	path, _, _ := strings.Cut(version, "@")
	return fmt.Sprintf("%s\n-- go.mod --\nmodule %s\n%s\n-- a.go --\npackage a\n", version, path, strings.Join(lines, "\n"))
}

func (g airGap) wantList(p *harness.Process, path string, want ...string) {
	g.T.Helper()
	got := strings.Fields(g.WantStatus(p, "/"+path+"/@v/list", http.StatusOK))
	if fmt.Sprint(got) != fmt.Sprint(want) {
		g.T.Errorf("the list of %s is %v, want %v", path, got, want)
	}
}

func TestExportAddsTheVersionThatRetracts(t *testing.T) {
	t.Parallel()
	const lib, dep, self, other = "example.com/lib", "example.com/dep", "example.com/self", "example.com/other"
	g := newAirGap(t)
	g.Add(moduleArchive(lib + "@v1.0.0"))
	g.Add(moduleArchive(lib+"@v1.1.0", "retract v1.0.0", "require "+dep+" v1.0.0"))
	g.Add(moduleArchive(dep + "@v1.0.0"))
	g.Add(moduleArchive(dep+"@v1.1.0", "retract v1.0.0"))
	g.Add(moduleArchive(self + "@v1.0.0"))
	g.Add(moduleArchive(self+"@v1.0.1", "retract [v1.0.0, v1.0.1]"))
	g.Add(moduleArchive(other + "@v1.0.0"))
	g.Add(moduleArchive(other+"@v1.1.0", "retract v0.9.0"))
	g.Start()
	inner, importBundle := g.startOffline("inner")

	out := g.export(exitOK, "b.tar", lib+"@v1.0.0", self+"@v1.0.0", other+"@v1.0.0", "--platform=none")
	if strings.Contains(out, "warning:") {
		t.Errorf("the export warns:\n%s", out)
	}
	g.WantContains(out, "versions: 8, of which 0 private and 2 without a zip")

	importBundle(exitOK, g.file("b.tar"), g.keyFlag())
	g.wantList(inner, lib, "v1.0.0", "v1.1.0")
	g.wantList(inner, dep, "v1.0.0", "v1.1.0")
	g.wantList(inner, self, "v1.0.0", "v1.0.1")
	g.wantList(inner, other, "v1.0.0")
}

func TestExportAddsTheRetractionOfAnEarlierBundle(t *testing.T) {
	t.Parallel()
	const lib = "example.com/lib"
	g := newAirGap(t)
	g.Add(moduleArchive(lib + "@v1.0.0"))
	outer := g.Start("--list-ttl=1ms")
	inner, importBundle := g.startOffline("inner")
	g.export(exitOK, "1.tar", lib+"@v1.0.0", "--platform=none")
	importBundle(exitOK, g.file("1.tar"), g.keyFlag())

	retracting := g.Add(moduleArchive(lib+"@v1.1.0", "retract v1.0.0"))
	g.WantStatus(outer, harness.ArtifactPath(retracting, artifact.Mod), http.StatusOK)
	g.export(exitOK, "2.tar", "--since", g.file("1.tar"), "--platform=none")
	importBundle(exitOK, g.file("2.tar"), g.keyFlag())
	g.wantList(inner, lib, "v1.0.0", "v1.1.0")
}

// The go command advises "go get MODULE@latest" for a retracted version.
func TestExportAddsAWayOutIfTheRetractorRetractsItself(t *testing.T) {
	t.Parallel()
	const lib, stuck, dep = "example.com/lib", "example.com/stuck", "example.com/dep"
	g := newAirGap(t)
	for _, path := range []string{lib, stuck} {
		g.Add(moduleArchive(path + "@v1.0.0"))
		g.Add(moduleArchive(path+"@v1.0.1", "retract [v1.0.0, v1.0.1]"))
	}
	g.Add(moduleArchive(lib + "@v0.9.0"))
	g.Add(moduleArchive(stuck+"@v0.9.0", "require "+dep+" v1.0.0"))
	refused := g.Add(moduleArchive(dep + "@v1.0.0"))
	g.refuseByAdvisory(g.Start(), refused)
	inner, importBundle := g.startOffline("inner")

	out := g.export(exitOK, "1.tar", lib+"@v1.0.0", stuck+"@v1.0.0", "--platform=none")
	g.WantContains(out, "warning: example.com/stuck@v1.0.0 is retracted, and @latest selects v0.9.0",
		"add the argument example.com/stuck@v0.9.0", "could not add it: example.com/dep@v1.0.0: 403")

	importBundle(exitOK, g.file("1.tar"), g.keyFlag())
	g.wantList(inner, lib, "v0.9.0", "v1.0.0", "v1.0.1")
	g.WantStatus(inner, "/"+lib+"/@v/v0.9.0.zip", http.StatusOK)
}

func TestExportWarnsOfARetractionThatItCannotShow(t *testing.T) {
	t.Parallel()
	const lib, dep = "example.com/lib", "example.com/dep"
	g := newAirGap(t)
	g.Add(moduleArchive(lib + "@v1.0.0"))
	g.Add(moduleArchive(lib+"@v1.1.0", "retract v1.0.0", "require "+dep+" v1.0.0"))
	refused := g.Add(moduleArchive(dep + "@v1.0.0"))
	g.refuseByAdvisory(g.Start(), refused)
	inner, importBundle := g.startOffline("inner")

	out := g.export(exitOK, "1.tar", lib+"@v1.0.0", "--platform=none")
	g.WantContains(out, "warning: example.com/lib@v1.0.0 is retracted by v1.1.0")
	g.WantContains(out, "add the argument example.com/lib@v1.1.0")
	g.WantContains(out, "could not add it: example.com/dep@v1.0.0: 403")
	importBundle(exitOK, g.file("1.tar"), g.keyFlag())

	// The failed attempt has stored no zip that the next bundle would carry without its dependency.
	g.export(exitOK, "2.tar", "--since", g.file("1.tar"), "--platform=none")
	importBundle(exitOK, g.file("2.tar"), g.keyFlag())
	g.wantList(inner, lib, "v1.0.0")
}

func TestBundleCarriesTheRetractionsOfARemovedVersion(t *testing.T) {
	t.Parallel()
	const lib = "example.com/lib"
	g := newAirGap(t)
	g.Add(moduleArchive(lib + "@v1.0.0"))
	g.Add(moduleArchive(lib + "@v1.1.0"))
	removed := g.Add(moduleArchive(lib+"@v1.2.0", "retract v1.1.0"))
	g.WantStatus(g.Start(), zipOf(removed), http.StatusOK)
	g.wantExit(exitOK, "remove", removed.String(), "--reason", "a secret", "--yes", "--data-dir", g.Data)
	inner, importBundle := g.startOffline("inner")

	g.export(exitOK, "1.tar", lib+"@v1.1.0", "--platform=none")
	importBundle(exitOK, g.file("1.tar"), g.keyFlag())
	g.wantList(inner, lib, "v1.1.0") // no other version would remain

	g.export(exitOK, "2.tar", lib+"@v1.0.0", "--platform=none")
	importBundle(exitOK, g.file("2.tar"), g.keyFlag())
	g.wantList(inner, lib, "v1.0.0")
}

func TestExportFetchesNothingNewForAPrivateRetraction(t *testing.T) {
	t.Parallel()
	const lib, svc = harness.CompanyHost + "/open/lib", harness.CompanyHost + "/open/svc"
	g := newAirGap(t)
	internal := g.Add(moduleArchive("example.com/internal@v1.0.0"))
	tag := module.Version{Path: svc, Version: "v1.0.0"}
	g.Vault.Add(moduleArchive(tag.String()))
	g.Vault.Add(moduleArchive(lib + "@v1.0.0"))
	g.Vault.Add(moduleArchive(lib+"@v1.1.0", "retract v1.0.0", "require "+svc+" v1.0.0", "require "+internal.Path+" v1.0.0"))
	outer := g.Start(g.PrivateFlag())
	export := func(name, patterns string, args ...string) string {
		return g.export(exitOK, name, append(args, lib+"@v1.0.0", "--with-private", patterns, "--platform=none")...)
	}

	g.WantContains(export("1.tar", "*"), "add the argument "+lib+"@v1.1.0")
	for _, mv := range []module.Version{tag, internal} {
		g.WantStatus(outer, artifact.CachedOnlyPrefix+harness.ArtifactPath(mv, artifact.Mod), http.StatusNotFound)
	}
	if n := g.Upstream.Count(harness.ArtifactPath(internal, artifact.Mod)); n > 0 {
		t.Errorf("the upstream got %d requests for %s, want none", n, internal.Path)
	}

	if out := export("2.tar", "*", lib+"@v1.1.0"); strings.Contains(out, "warning:") {
		t.Errorf("the export still warns after its advice was followed:\n%s", out)
	}

	// All is stored now, so only --with-private decides.
	g.WantContains(export("3.tar", lib), tag.String()+": it is private")
	g.WantContains(export("4.tar", "*"), "versions: 4, of which 3 private and 0 without a zip")
}
