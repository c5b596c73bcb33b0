//go:build long

package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/upstream/git/gittest"
)

// startInside starts a mirror with TLS and these settings, and returns it with a token that reads
// all modules.
func (g airGap) startInside(ca *harness.Authority, name, settings string) (*harness.Process, string) {
	g.T.Helper()
	address, err := harness.FreeAddress()
	if err != nil {
		g.T.Fatal(err)
	}

	ca.Server(name)
	flags := []string{"--config", g.Write(name+".yaml", settings), "--data-dir", g.file(name), "--sumdb", g.DB.Key(),
		"--listen-cert", name + ".pem", "--listen-key", name + ".key"}
	p, err := harness.Launch(g.Bin, g.Dir, g.file(name+".log"), address, slices.Concat(g.Env(), ca.Env()), flags)
	if err != nil {
		g.T.Fatal(err)
	}
	g.T.Cleanup(p.Kill)

	roots := x509.NewCertPool()
	roots.AddCert(ca.Cert)
	p.URL = "https://" + address
	p.Client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	if err := p.WaitReady(time.Minute); err != nil {
		g.T.Fatal(err)
	}
	return p, strings.TrimSpace(g.MustRun("token", "add", "ci", "--read", "*", "--data-dir", g.file(name)))
}

// The manual's second mirror serves an inner git host beside the modules of bundles. The client has
// no go.sum, so it looks up each public module in the checksum database.
func TestGitHostInsideAnAirGap(t *testing.T) {
	t.Parallel()
	const gitHost = "git.inside.example.com"
	g := newAirGap(t)
	removed, denied, carried := g.AddPublic("removed"), g.AddPublic("denied"), g.AddPrivate("carried")
	g.Start(g.PrivateFlag())
	withPrivate := "--with-private=" + harness.CompanyHost
	g.export(exitOK, "1.tar", withPrivate, removed.String(), denied.String(), carried.String())

	g.DB.Grow(700)
	later, laterPrivate := g.AddPublic("later"), g.AddPrivate("later")
	g.MustRun("remove", removed.String(), "--reason", "a secret", "--yes", "--data-dir", g.Data)
	g.MustRun("policy", "apply", g.Write("policy.yaml", "rules: [{deny: "+denied.Path+"}]"), "--data-dir", g.Data)
	g.export(exitOK, "2.tar", withPrivate, "--with-rules", "--since", g.file("1.tar"),
		later.String(), laterPrivate.String())
	g.Upstream.Down(true)
	g.Vault.Down(true)

	git := gittest.New(t)
	own := module.Version{Path: gitHost + "/lib", Version: "v1.0.0"}
	files := map[string]string{"go.mod": "module " + own.Path}
	git.Create("lib.git", gittest.Commit{Files: files, Tags: []string{own.Version}})

	ca := harness.NewAuthority(t, g.Dir)
	inner, innerToken := g.startInside(ca, "inner", "offline: true\nprivate: [{match: "+harness.CompanyHost+"}]")
	_, section, _ := strings.Cut(harness.ReadDoc(t, "air-gap.md"), "\n## A git host inside the air gap\n")
	second, token := g.startInside(ca, "second", strings.NewReplacer(
		"https://inner.example.com:3000", inner.URL,
		"git.example.com", harness.CompanyHost,
		gitHost, gitHost+"/*",
		"token-file: /etc/modmirror/git-token", "git: file://"+git.Dir+"/{path}.git",
		"/etc/modmirror/inner-token", g.Write("inner-token", innerToken),
	).Replace(harness.CodeFence.FindStringSubmatch(section)[1]))

	g.Write("netrc", "machine "+strings.TrimPrefix(second.URL, "https://")+" login ci password "+token)
	importInto := func(mirror, bundle string) {
		t.Helper()
		g.wantExit(exitOK, "import", g.file(bundle), g.keyFlag(), "--data-dir", g.file(mirror))
	}
	download := func(require ...module.Version) {
		t.Helper()
		laptop := g.Laptop(second.URL, require, "GOSUMDB="+g.DB.Key(), "GONOSUMDB="+gitHost+","+harness.CompanyHost)
		if err := laptop.Download(); err != nil {
			t.Fatalf("%v\n%s", err, second.Output())
		}
		if err := laptop.Run("list -m -u all", own.Path); err != nil {
			t.Fatal(err)
		}
	}
	wantZips := func(status int) {
		t.Helper()
		for _, m := range []module.Version{removed, denied} {
			g.WantStatus(second, harness.ArtifactPath(m, artifact.Zip), status)
		}
	}

	importInto("inner", "1.tar")
	download(removed, denied, carried, own)
	importInto("second", "1.tar")

	// The restrictions of a bundle reach only the mirror that imports it.
	importInto("inner", "2.tar")
	wantZips(http.StatusOK)
	importInto("second", "2.tar")
	wantZips(http.StatusForbidden)

	download(later, laterPrivate, carried, own)
}
