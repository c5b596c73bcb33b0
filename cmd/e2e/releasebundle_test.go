//go:build slow

package e2e

import (
	"net/http"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// The last release imports a bundle of this tree. It must keep the rules of an earlier bundle,
// although it ignores the removals of a bundle without rules.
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
