//go:build slow

package e2e

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// A mirror of this tree imports the bundles of a release: a signed one with a private module and
// rules, and the next one, which is split and encrypted.
func TestBundlesOfRelease(t *testing.T) {
	t.Parallel()
	g := newAirGap(t)
	old, modules, entries := releaseSite(g.Site, harness.LastRelease), addRuledModules(g.Company), g.PrivateFlag()
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}

	outer := old.Start(entries)
	token := strings.TrimSpace(old.MustRun("token", "add", "ci", "--read", harness.CompanyHost, "--data-dir", g.Data))
	modules.fetch(harness.CompanyLogin(outer, token))
	modules.refuse(old)
	g.Write("exporter.key", old.MustRun("signing-key", "--data-dir", g.Data))
	old.MustRun("export", "first.tar", modules.public.String(), modules.private.String(),
		"--with-private", harness.CompanyHost, "--with-rules", "--data-dir", g.Data)

	// Random bytes do not compress, so each zip fills one part with any Go release.
	addLarge := func(name string) string {
		noise := make([]byte, 70_000)
		rand.Read(noise)
		return g.Add(fmt.Sprintf("%s-- data --\n%s\n", harness.CompanyArchive("example.com/"+name), noise)).String()
	}
	old.MustRun("export", "next.tar.age", addLarge("one"), addLarge("two"), "--since", "first.tar",
		"--split=150KB", "--recipient", identity.Recipient().String(), "--data-dir", g.Data)
	parts, err := filepath.Glob(g.file("next-?of2.tar.age"))
	if err != nil || len(parts) != 2 {
		t.Fatalf("the parts: %q, %v", parts, err)
	}
	g.MustStop(outer)

	// Without the exporter's key, only the public version can be verified.
	inner, importBundle := g.startOffline("inner", entries)
	g.WantContains(importBundle(exitFailure, g.file("first.tar")), "1 imported", "unsigned   "+modules.private.String())

	g.WantContains(importBundle(exitOK, g.file("first.tar"), g.keyFlag()), "private: 1", "rules: adopted")
	token = g.MustRun("token", "add", "ci", "--read", harness.CompanyHost, "--data-dir", g.file("inner"))
	modules.check(inner, strings.TrimSpace(token))
	g.WantStatus(inner, harness.ArtifactPath(modules.public, artifact.Info), http.StatusOK)
	g.WantResponse(inner, "/"+modules.public.Path+"/@v/list", http.StatusOK, modules.public.Version)

	g.WantContains(importBundle(exitOK, append(parts, g.keyFlag(),
		"--identity", g.Write("identity", identity.String()))...), "2 imported")
	const gomod = "module app\nrequire example.com/one v1.0.0\nrequire example.com/two v1.0.0\n"
	if _, err := g.Download(inner.URL, gomod); err != nil {
		t.Error(err)
	}
}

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
