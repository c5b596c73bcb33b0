//go:build clients && linux

package clients

import (
	"fmt"
	"testing"

	"modmirror/cmd/e2e/harness"
)

func TestBazelRecipe(t *testing.T) {
	testBazel(t, func(m *machine) string {
		m.logInWithNetrc()
		return ""
	})
}

func TestBazelInCI(t *testing.T) {
	testBazel(t, func(m *machine) string { return m.ciSteps() + "CI_JOB_ID=1\n" + recipe(t, "export GOAUTH") })
}

// testBazel fetches Go and a private module. setUp returns the lines that each script begins with.
func testBazel(t *testing.T, setUp func(*machine) string) {
	inCompany(t, func(c *company) {
		// With this XDG_CONFIG_HOME, fetch_repo does not find the settings that the login writes.
		m := c.newMachine("XDG_CONFIG_HOME="+t.TempDir(), "BAZEL="+installed(t, "conda/bin/bazel"),
			"JAVA_HOME="+installed(t, "conda/lib/jvm"))
		first := setUp(m)
		m.mustRun(recipe(t, "downloader.cfg"))

		download := m.mustRun(first + "GOPATH=$TMPDIR/go go mod download -json " + privateLib + "@v1.0.0")
		m.write("MODULE.bazel", fmt.Sprintf(`fetch = use_repo_rule("//:fetch.bzl", "fetch")
fetch(name = "fetched", go = %q, module = ["-importpath=%s", "-version=v1.0.0", "-sum=%s"])
`, goRelease, privateLib, mustFind(t, `"Sum": "(.*)"`, download)))
		m.write("fetch.bzl", harness.ReadFile(t, "testdata/fetch.bzl"))
		m.write("BUILD", "")

		// Bazel's built-in module depends on modules of a registry, so an empty one replaces it.
		m.write("tools/MODULE.bazel", `module(name = "bazel_tools")`)

		m.mustRun(first + `"$JAVA_HOME/bin/keytool" -importcert -noprompt -file "$SSL_CERT_FILE" -keystore ~/ca -storepass public
			"$BAZEL" --batch --output_base="$HOME/out" --host_jvm_args=-XX:TieredStopAtLevel=1 \
				--host_jvm_args=-Djavax.net.ssl.trustStore="$HOME/ca" \
				--host_jvm_args=-Djavax.net.ssl.trustStorePassword=public \
				fetch --repo=@fetched --repository_cache="$HOME/cache" --incompatible_autoload_externally= \
				--override_repository=bazel_tools="$PWD/tools"`)

		c.WantContains(m.mustRun("cd ~/out/external/*fetched; cat go/VERSION lib.go"), goRelease, "package payroll")
		if got := c.outside.requestsWith(""); len(got) > 0 {
			t.Errorf("other hosts got the requests %q, want none", got)
		}
	})
}
