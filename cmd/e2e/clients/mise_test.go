//go:build clients && linux

package clients

import (
	"net/http"
	"sync/atomic"
	"testing"

	"modmirror/cmd/e2e/harness"
)

const privateTool, publicTool = "go:" + privateLib + "/cmd/tool", "go:" + publicLib + "/cmd/tool"

func (c *company) newMiseMachine() *machine {
	return c.newMachine("MISE_YES=1", "MISE_TRUSTED_CONFIG_PATHS=/", "MISE_DISABLE_UPDATE_WARNING=1")
}

func TestMiseRecipe(t *testing.T) {
	inCompany(t, func(c *company) {
		m := c.newMiseMachine()
		m.logInWithNetrc()
		m.write("mise.toml", recipe(t, "[tools]"))

		c.Subtest("it installs Go", func(t *testing.T) {
			m.mustRun("mise exec -- go version")
			c.WantContains(m.mustRun(`cat "$(mise where go)/VERSION"`), goRelease)
		})

		c.Subtest("a list stores no zips", func(t *testing.T) {
			m.wantListWithoutZips()
		})

		c.Subtest("it skips a version in its cooldown", func(t *testing.T) {
			c.WantContains(m.mustRun("mise latest "+publicTool), "1.1.0")
		})

		c.Subtest("it installs a private tool", func(t *testing.T) {
			c.WantContains(m.mustRun("mise exec "+privateTool+"@latest -- tool"), "the tool runs")
		})

		c.Subtest("a CI job has the token in a file of its own", func(t *testing.T) {
			job := c.newMiseMachine()
			job.write("mise.toml", recipe(t, "[tools]"))
			job.mustRun(job.ciSteps() + `export MISE_NETRC_FILE="$NETRC"; mise exec -- go version; test ! -e ~/.netrc`)
		})

		c.Subtest("a logout removes both entries of netrc", func(t *testing.T) {
			m.mustRun("modmirror logout; ! grep password ~/.netrc")
		})
	})
}

func TestMiseAfterTheAdviceOfLogin(t *testing.T) {
	inCompany(t, func(c *company) {
		m := c.newMiseMachine()
		m.env = append(m.env, "GOPRIVATE="+privateHost)
		advice := m.logIn("|| test $? = 1")
		c.WantContains(advice, "PROBLEM: the environment variable GOPRIVATE")

		// Without the export, mise goes outside. That also proves that the mock sees its requests.
		m.env = append(m.env, "GOPRIVATE=")
		out, _ := m.shell("mise latest go:example.org/probe").CombinedOutput()
		if len(c.outside.requestsWith("example.org/probe/@")) == 0 {
			t.Fatalf("the mock has seen no request of mise:\n%s", out)
		}

		m.env = append(m.env, mustFind(t, `export (GOPROXY=.*)`, advice))
		c.WantContains(advice, "/manual/developers#mise-and-bazel")
		m.logInWithNetrc()
		m.wantListWithoutZips()

		// The export alone keeps the names inside too.
		m.logIn("--netrc=false")
		m.mustRun("mise cache clear")
		c.WantContains(m.mustRun("mise latest "+privateTool), "1.9.0")

		patterns := mustFind(t, `export GOPRIVATE with (\S+)`, m.mustRun("modmirror logout"))
		var askedGitHost atomic.Bool
		c.outside.hosts.HandleFunc(privateHost+"/", func(http.ResponseWriter, *http.Request) { askedGitHost.Store(true) })

		script := "unset GOPROXY; mise cache clear; GOPRIVATE=" + patterns + " mise latest " + privateTool
		if out, _ := m.shell(script).CombinedOutput(); !askedGitHost.Load() {
			t.Errorf("after the logout, mise has sent no request to the git host:\n%s", out)
		}
	})
}

func (m *machine) wantListWithoutZips() {
	m.T.Helper()
	before := len(harness.StoredBlobs(m.T, m.Data))
	m.WantContains(m.mustRun("mise ls-remote "+privateTool), "1.0.0", "1.9.0")

	if got := len(harness.StoredBlobs(m.T, m.Data)) - before; got != 0 {
		m.T.Errorf("the mirror has stored %d more blobs, want 0", got)
	}
}
