//go:build long

package e2e

import (
	"encoding/base64"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

var storedBundles = storedKind{
	name:   "bundles",
	exists: fromLevel(levelOfBuckets),
	record: recordBundles,
	checks: map[string]storedCheck{"import": checkBundles, "no rules": checkBundleWithoutRules},
}

// A mirror of this tree imports the bundles of a release: a signed one with a private module and
// rules, the next one, which is split and encrypted, and one with removals but no rules.
func TestBundlesOfRelease(t *testing.T) {
	t.Parallel()
	storedBundles.testAllReleases(t)
}

func recordBundles(s *storedSite) {
	identity, err := age.GenerateX25519Identity() //lint:ignore SA1019 operators have such keys
	s.must(err)
	s.Write("identity", identity.String())

	s.Data = filepath.Join(s.T.TempDir(), "data") // only the bundles are kept
	s.old.Data = s.Data
	outer, modules := s.old.Start(s.PrivateFlag()), addRuledModules(s.Company)
	modules.fetch(harness.CompanyLogin(outer, s.addToken("ci", "--read", harness.CompanyHost, "--data-dir", s.Data)))
	modules.refuse(s.old, "--data-dir", s.Data)
	s.Write("exporter.key", s.old.MustRun("signing-key", "--data-dir", s.Data))
	s.old.MustRun("export", "first.tar", modules.public.String(), modules.private.String(),
		"--with-private", harness.CompanyHost, "--with-rules", "--data-dir", s.Data)
	s.old.MustRun("export", "plain.tar", modules.public.String(), "--data-dir", s.Data)

	// Random bytes do not compress, so each zip fills one part with any Go release.
	noise := make([]byte, 24_000)
	rand.NewChaCha8([32]byte{}).Read(noise)
	addLarge := func(name string) module.Version {
		archive := harness.CompanyArchive("example.com/"+name) + "-- data --\n" + base64.StdEncoding.EncodeToString(noise)
		return s.Add(archive + "\n")
	}
	one, two := addLarge("one"), addLarge("two")
	s.old.MustRun("export", "next.tar.age", one.String(), two.String(), "--since", "first.tar",
		"--split=100KB", "--recipient", identity.Recipient().String(), "--data-dir", s.Data)
	s.MustStop(outer)

	// The check needs no source, and the archive no further copy.
	s.Upstream.DeleteVersion(one)
	s.Upstream.DeleteVersion(two)
}

func checkBundles(s *storedSite) {
	g, modules := airGap{s.Company}, ruledModulesOf(s.Company)
	inner, importBundle := g.startOffline("inner", s.PrivateFlag())

	// Without the exporter's key, only the public version can be verified.
	s.WantContains(importBundle(exitFailure, s.file("first.tar")), "1 imported", "unsigned   "+modules.private.String())

	s.WantContains(importBundle(exitOK, s.file("first.tar"), g.keyFlag()), "private: 1", "rules: adopted")
	token := s.MustRun("token", "add", "ci", "--read", harness.CompanyHost, "--data-dir", s.file("inner"))
	modules.check(inner, strings.TrimSpace(token))
	s.WantStatus(inner, harness.ArtifactPath(modules.public, artifact.Info), http.StatusOK)
	s.WantResponse(inner, "/"+modules.public.Path+"/@v/list", http.StatusOK, modules.public.Version)

	s.WantContains(importBundle(exitOK, s.file("next-1of2.tar.age"), s.file("next-2of2.tar.age"), g.keyFlag(),
		"--identity", s.file("identity")), "2 imported")
	_, err := s.Download(inner.URL, "module app\nrequire example.com/one v1.0.0\nrequire example.com/two v1.0.0\n")
	s.must(err)
}

func checkBundleWithoutRules(s *storedSite) {
	if semver.Compare("v"+s.release.Number, "v0.11.0") < 0 {
		return // only a bundle with rules has removals
	}

	g := airGap{s.Company}
	inner, importBundle := g.startOffline("inner")
	s.WantContains(importBundle(exitOK, s.file("plain.tar"), g.keyFlag()), "1 imported")
	s.WantResponse(inner, zipAt(ruledModulesOf(s.Company).removed), http.StatusForbidden, "licence")
}
