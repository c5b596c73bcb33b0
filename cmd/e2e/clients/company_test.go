//go:build clients && linux

package clients

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/upstream/git/gittest"
)

const (
	mirrorHost = "localhost:3000" // with a port, which the programs treat differently in .netrc
	mirrorURL  = "https://" + mirrorHost

	privateHost = "git.example.com"
	privateLib  = privateHost + "/team/payroll" // has v1.0.0 to v1.9.0
	publicLib   = "example.org/lib"             // has v1.0.0, v1.1.0, and v1.2.0 in its cooldown
	deniedLib   = "example.org/denied"          // the policy refuses all its versions

	// For a commit after the last tag, Renovate asks the git host instead of the mirror.
	pinnedLib     = "github.com/acme/pinned"
	pinnedVersion = "v0.1.1-0.20240102030405-abcdef012345"

	goRelease = "go1.27.5" // the version in the manual
)

// company is a running mirror with its sources.
type company struct {
	*harness.Company
	mirror  *harness.Process
	git     *gittest.Host
	ca      *harness.Authority
	outside *outside
	network []string // the environment for the company's CA and its HTTP proxy
	token   string   // named "ci"
}

// inCompany runs a test with a mirror that has modules and a policy.
func inCompany(t *testing.T, test func(*company)) {
	inNetwork(t, func(c *company) {
		stored := c.addModules()
		c.startMirror(fmt.Sprintf("private: [{match: %s, git: 'file://%s/{path}.git'}]", privateHost, c.git.Dir))
		for _, m := range stored {
			c.WantStatus(harness.CompanyLogin(c.mirror, c.token), harness.ArtifactPath(m, artifact.Zip), http.StatusOK)
		}
		policy := fmt.Sprintf("rules: [{deny: %s}, {hold: '*', for: 7d, except: [%s]}]", deniedLib, privateHost)
		c.MustRun("policy", "apply", c.Write("policy.yaml", policy), "--data-dir", c.Data)

		test(c)
	})
}

// inNetwork runs a test in a new network namespace. The test must start the mirror.
func inNetwork(t *testing.T, test func(*company)) {
	if harness.BehindAirGap(t) == "" {
		harness.CrossAirGap(t, t.TempDir())
		return
	}

	c := &company{Company: harness.NewCompany(t, 0), git: gittest.New(t)}
	c.ca = harness.NewAuthority(t, c.Dir)
	c.outside = startOutside(t, c.ca)
	c.network = append(c.ca.Env(), "HTTPS_PROXY="+c.outside.url, "HTTP_PROXY="+c.outside.url,
		"NO_PROXY=localhost,127.0.0.1")

	defer c.wantNoLeak()
	test(c)
}

// addModules fills the sources, and returns the versions that are in use before the cooldown.
func (c *company) addModules() []module.Version {
	commits := make([]gittest.Commit, 10)
	commits[0].Files = libraryFiles(privateLib)
	for i := range commits {
		commits[i].Tags = []string{fmt.Sprintf("v1.%d.0", i)}
	}
	c.git.Create("team/payroll.git", commits...)

	add := func(path, version string, files map[string]string) module.Version {
		m := module.Version{Path: path, Version: version}
		c.Upstream.AddZip(m, mirrortest.Zip(m, files), []byte("module "+path+"\n"), nil)
		zip, mod := c.Upstream.Sums(m)
		c.DB.Add(m, zip, mod)
		return m
	}

	add(publicLib, "v1.2.0", libraryFiles(publicLib))
	return []module.Version{
		add(publicLib, "v1.0.0", libraryFiles(publicLib)),
		add(publicLib, "v1.1.0", libraryFiles(publicLib)),
		add(deniedLib, "v1.0.0", libraryFiles(deniedLib)),
		add(pinnedLib, "v0.1.0", libraryFiles(pinnedLib)),
		add(pinnedLib, pinnedVersion, libraryFiles(pinnedLib)),

		// This toolchain is small, and passes its work on to the real one.
		add("golang.org/toolchain", "v0.0.1-"+goRelease+".linux-amd64", map[string]string{
			"VERSION": goRelease,
			"bin/go":  "#!/bin/sh\nunset GOROOT\nexec '" + goRoot(c.T) + "/bin/go' \"$@\"\n",
		}),
	}
}

func libraryFiles(path string) map[string]string {
	return map[string]string{
		"go.mod":           "module " + path + "\n",
		"lib.go":           "package " + filepath.Base(path) + "\n\nfunc Total() {}\n",
		"cmd/tool/main.go": "package main\n\nfunc main() { println(\"the tool runs\") }\n",
	}
}

func (c *company) startMirror(config string, more ...string) {
	c.ca.Server("mirror")
	flags := append(c.Flags(), "--config", c.Write("modmirror.yaml", config), "--require-login", "--list-ttl=1s",
		"--listen-cert=mirror.pem", "--listen-key=mirror.key")
	flags = append(flags, more...)

	var err error
	log := filepath.Join(c.Dir, "mirror.log")
	if c.mirror, err = harness.Launch(c.Bin, c.Dir, log, mirrorHost, slices.Concat(c.Env(), c.network), flags); err != nil {
		c.T.Fatal(err)
	}
	c.T.Cleanup(c.mirror.Kill)

	roots := x509.NewCertPool()
	roots.AddCert(c.ca.Cert)
	c.mirror.URL = mirrorURL
	c.mirror.Client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	if err := c.mirror.WaitReady(time.Minute); err != nil {
		c.T.Fatal(err)
	}

	c.WaitStatus(c.mirror, "/readyz?writes", http.StatusOK)
	c.token = c.AddReadToken("ci", privateHost)
}

// wantNoLeak fails the test if a private name or a token has left the company.
func (c *company) wantNoLeak() {
	for _, secret := range []string{privateHost, filepath.Base(privateLib), "mmt_"} {
		if got := c.outside.requestsWith(secret); len(got) > 0 {
			c.T.Errorf("%q has reached other hosts:\n%s", secret, strings.Join(got, "\n"))
		}
		if n := c.UpstreamRequests(secret); n > 0 {
			c.T.Errorf("%q has reached the mirror's upstream in %d requests", secret, n)
		}
	}
}
