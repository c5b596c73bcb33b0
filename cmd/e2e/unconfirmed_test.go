package e2e

import (
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

func TestRestrictionFailsWhileAMemberLacksIt(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	s.StartNodes()
	s.WaitVoters(3)
	lead := s.WaitLeader()
	down := s.Nodes[(slices.Index(s.Nodes, lead)+1)%3]
	s.WaitView(lead, "the newest feature level", func(v cluster.View) bool { return v.Level.Now == catalog.NewestLevel })
	command := func(line string) []string { return s.ArgsFor(lead, strings.Fields(line)...) }

	leaked := strings.TrimSpace(s.MustRun(command("token add leaked --read *")...))
	s.MustRun(command("signing-key")...)
	s.WaitInSync()
	s.MustStop(down.Process)

	// These take no access away.
	s.MustRun(command("token add ci --read *")...)
	s.MustRun(command("token rotate ci")...)

	var rotated string
	for _, line := range []string{
		"token revoke leaked",
		"remove example.com/bad@v1.0.0 --reason secret --json",
		"policy apply " + s.Write("policy.yaml", "rules: [{deny: example.com/denied}]"),
		"signing-key --replace",
		"token rotate ci --overlap 0",
	} {
		stdout, stderr := s.RunUnconfirmed(command(line)...)
		s.WantContains(stderr, "node "+down.Name+" does not have this change yet")
		rotated = strings.TrimSpace(stdout)
	}

	// No command has to be repeated.
	s.StartNodes(down)
	s.WaitInSync()
	s.WaitStatus(harness.CompanyLogin(down.Process, rotated), "/v1/me", http.StatusOK)
	s.WantStatus(harness.CompanyLogin(down.Process, leaked), "/v1/me", http.StatusUnauthorized)
	s.WantStatus(down.Process, "/example.com/bad/@v/v1.0.0.zip", http.StatusForbidden)
	s.WantStatus(down.Process, "/example.com/denied/@v/v1.0.0.zip", http.StatusForbidden)
	s.MustRun(command("token revoke ci")...)
}

func TestImportFailsWhileAMemberLacksItsRemoval(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	s.Start() // the exporter
	atCentre := func(args ...string) string { return s.MustRun(append(args, "--data-dir", s.Data)...) }
	key := "--exporter-key=" + s.Write("exporter.key", atCentre("signing-key"))

	s.Source = []string{"--offline", "--sumdb", s.DB.Key()}
	s.StartNodes()
	s.WaitVoters(3)
	lead := s.WaitLeader()
	down := s.Nodes[(slices.Index(s.Nodes, lead)+1)%3]
	s.WaitView(lead, "the newest feature level", func(v cluster.View) bool { return v.Level.Now == catalog.NewestLevel })
	s.MustStop(down.Process)

	transfer := func(flags ...string) (importArgs []string) {
		file := filepath.Join(t.TempDir(), "bundle.tar")
		atCentre(append([]string{"export", file, "--all", "--platform", "none"}, flags...)...)
		return s.ArgsFor(lead, "import", file, key)
	}
	for i, flags := range [][]string{nil, {"--with-rules"}} {
		atCentre("remove", fmt.Sprintf("example.com/bad@v1.0.%d", i), "--reason", "secret")
		out, code := s.RunWithExitCode(transfer(flags...)...)
		if code != 1 {
			t.Errorf("import of an export with %q: got exit code %d, want 1:\n%s", flags, code, out)
		}
		s.WantContains(out, "node "+down.Name, "the change is committed, but not yet in force")

		s.MustRun(transfer(flags...)...) // this bundle changes nothing
	}
}
