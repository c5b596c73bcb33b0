//go:build slow

package e2e

import (
	"net/http"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// The last release imports the bundles of this tree, and keeps the rules of an earlier one.
func TestReleaseImportsBundles(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	lib, denied := g.AddPublic("lib"), g.AddPublic("denied")
	g.Start()
	g.export(exitOK, "1.tar", denied.String())
	g.MustRun("policy", "apply", g.Write("policy.yaml", "rules: [{deny: "+denied.Path+", reason: licence}]"), "--data-dir", g.Data)
	g.export(exitOK, "2.tar", "--with-rules")
	g.MustRun("remove", "example.com/other@v1.0.0", "--reason=malware", "--yes", "--data-dir", g.Data)
	g.export(exitOK, "3.tar", lib.String())

	old := releaseSite(g.Site, harness.LastRelease)
	g.Bin, g.TempDir = old.Bin, old.TempDir
	inner, importBundle := g.startOffline("inner")
	for _, name := range []string{"1.tar", "2.tar", "3.tar"} {
		importBundle(exitOK, g.file(name), g.keyFlag())
	}
	g.WantStatus(inner, harness.ArtifactPath(lib, artifact.Zip), http.StatusOK)
	g.WantResponse(inner, harness.ArtifactPath(denied, artifact.Zip), http.StatusForbidden, "licence")
}

// A deleted tag that a bundle of the last release has brought stays deleted under newer rules.
func TestDeletedTagOutlastsTheRulesOfTheRelease(t *testing.T) {
	t.Parallel()
	g, h := newAirGap(t), hostWithReleaseBranch(t)
	inner, importBundle := g.startOffline("inner",
		"--config="+g.Write("inner.yaml", "private: [{match: git.example.test, read: anyone}]"))
	const at = "/" + gitLib + "/@v/"
	waitList := func(p *harness.Process, want string) {
		t.Helper()
		var list string
		g.WaitFor("the list at "+p.URL, func() bool {
			_, list = g.Get(p, at+"list")
			return list == want
		}, func() string { return "got " + list })
	}

	currentBin := g.Bin
	g.Bin = harness.LastRelease.Build(t)
	outer := g.Start(gitLibConfig(g.Company, h), "--list-ttl=1ms")
	g.WantStatus(outer, at+"v1.1.0.zip", http.StatusOK)
	g.WantStatus(outer, at+"v1.1.1.zip", http.StatusOK)
	g.export(exitOK, "all.tar", "--all", "--with-private", gitLib, "--platform=none")
	h.Git("team/lib.git", nil, "tag", "--delete", "v1.1.1")
	waitList(outer, "v1.0.0\nv1.1.0\n")
	g.export(exitOK, "rules.tar", "--with-rules", "--with-private", gitLib)
	g.MustStop(outer)

	g.Bin = currentBin
	g.Start(gitLibConfig(g.Company, h))
	g.export(exitOK, "public.tar", "--with-rules")

	importBundle(exitOK, g.file("all.tar"), g.keyFlag())
	for _, name := range []string{"rules.tar", "public.tar"} {
		importBundle(exitOK, g.file(name), g.keyFlag())
		waitList(inner, "v1.1.0\n")
	}
}
