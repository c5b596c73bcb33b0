//go:build clients && linux

package clients

import (
	"strings"
	"testing"
)

func TestCIRecipe(t *testing.T) {
	const download = "go mod download " + privateLib + "@v1.0.0"

	inCompany(t, func(c *company) {
		c.Subtest("a job needs no home directory", func(t *testing.T) {
			m := c.newMachine("GOPATH=" + t.TempDir())
			m.mustRun("unset HOME\n" + m.ciSteps() + download)
		})

		c.Subtest("a reused runner sends this job's token", func(t *testing.T) {
			m := c.newMachine()
			m.mustRun("echo machine " + mirrorHost + " login ci password revoked >~/.netrc\n" + m.ciSteps() + download)
		})

		installGo := `export CURL_CA_BUNDLE="$SSL_CERT_FILE"; ` +
			strings.Replace(recipe(t, "--netrc-optional"), "/usr/local", ".", 1) + "cat go/VERSION"
		c.Subtest("curl installs Go in a job", func(t *testing.T) {
			m := c.newMachine()
			c.WantContains(m.mustRun(m.ciSteps()+installGo), goRelease)
		})

		c.Subtest("curl installs Go after a login", func(t *testing.T) {
			m := c.newMachine()
			m.logInWithNetrc()
			c.WantContains(m.mustRun(installGo), goRelease)
		})
	})
}
