//go:build clients && linux

package clients

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// newHugoMachine returns a machine with a site whose theme is a module.
func (c *company) newHugoMachine(theme string) *machine {
	m := c.newMachine("HUGO_CACHEDIR=" + c.T.TempDir())
	m.write("go.mod", "module site\n")
	m.write("hugo.toml", fmt.Sprintf(`[[module.imports]]
path = %q
mounts = [{source = "lib.go", target = "static/lib.txt"}]
`, theme))

	// Hugo hides SSL_CERT_FILE, so this go command stands in for a system that trusts the company's CA.
	ca := m.mustRun(`printf %s "$SSL_CERT_FILE"`)
	bin := c.T.TempDir()
	script := fmt.Sprintf("#!/bin/sh\nSSL_CERT_FILE='%s' exec '%s/bin/go' \"$@\"\n", ca, goRoot(c.T))
	if err := os.WriteFile(filepath.Join(bin, "go"), []byte(script), 0o700); err != nil {
		c.T.Fatal(err)
	}

	m.env = append(m.env, "PATH="+bin+":"+m.mustRun(`printf %s "$PATH"`))
	return m
}

func (m *machine) mustFail(script string) string {
	m.T.Helper()
	out, err := m.shell(script).CombinedOutput()
	if err == nil {
		m.T.Fatalf("%s has succeeded, want an error:\n%s", script, out)
	}
	return string(out)
}

func TestHugoRecipe(t *testing.T) {
	inCompany(t, func(c *company) {
		build := recipe(t, "HUGO_MODULE_PROXY") + "hugo; cat public/lib.txt\n"

		c.Subtest("a login reads a private module", func(t *testing.T) {
			m := c.newHugoMachine(privateLib)
			m.logIn("")
			c.WantContains(m.mustRun(build), "package payroll")
		})

		c.Subtest("a CI token reads a private module", func(t *testing.T) {
			m := c.newHugoMachine(privateLib)
			m.env = append(m.env, "MIRROR_TOKEN="+c.token)
			c.WantContains(m.mustRun(recipe(t, "GOMAXPROCS=16")+build), "package payroll")
		})

		c.Subtest("a public module is verified, and its cooldown applies", func(t *testing.T) {
			m := c.newHugoMachine(publicLib)
			m.logIn("")
			m.mustRun("go env -u GONOSUMDB") // it then defaults to GOPRIVATE, as on a mirror without private modules
			c.WantContains(m.mustRun(build+`find "$HUGO_CACHEDIR" -type f`), "package lib", "/lookup/"+publicLib+"@v1.1.0")
		})

		c.Subtest("a denied module is refused", func(t *testing.T) {
			m := c.newHugoMachine(deniedLib)
			m.logIn("")
			c.WantContains(m.mustFail(build), "403 Forbidden", "refused by the rule")
		})

		if got := c.outside.requestsWith(""); len(got) > 0 {
			t.Errorf("other hosts got the requests %q, want none", got)
		}

		c.Subtest("a module in GOPRIVATE stays away from the mirror", func(t *testing.T) {
			const own = "own.example.net"
			m := c.newHugoMachine(own + "/theme")
			m.logIn("")
			out := m.mustFail("go env -w GOPRIVATE=" + own + "\n" + build)

			direct, leaked := len(c.outside.requestsWith(own+"/theme")), c.UpstreamRequests(own)
			if direct == 0 || leaked > 0 {
				t.Errorf("its host got %d requests and the upstream %d, want some and none:\n%s", direct, leaked, out)
			}
		})

		c.Subtest("without the recipe, Hugo bypasses the policy", func(t *testing.T) {
			m := c.newHugoMachine(deniedLib)
			m.logIn("")
			out := m.mustFail("GOPROXY=" + mirrorURL + " hugo")

			if len(c.outside.requestsWith(deniedLib)) == 0 {
				t.Errorf("the host of %s has seen no request:\n%s", deniedLib, out)
			}
		})
	})
}
