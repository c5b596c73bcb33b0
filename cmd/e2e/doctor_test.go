//go:build long

package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/cli"
	"modmirror/cmd/internal/config"
	"modmirror/replicate/cluster"
)

func TestDoctorOfCluster(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	s.StartNodes()
	s.WaitVoters(3)
	doctor := func(n *harness.Node, more ...string) []string {
		return slices.Concat([]string{"doctor", "--config", configFileWith(t, "{}"), "--module", "example.com/hello", "--timeout", "1m", "--listen", n.Listen}, s.Args(n), more)
	}
	n1, n3 := s.Nodes[0], s.Nodes[2]
	t.Log(wantOutput(t, doctor(n1), 0, `^ok +upstream`, `^ok +sumdb .*/sumdb/`, `^ok +node +ready`, `^ok +peers +n3 responds`, `^ok +clock +agrees with n2`, `^0 failures`))
	wantOutput(t, doctor(n1, "--offline", "--json"), 0, `"check": "upstream",\s+"status": "skip"`)

	// The loss of this file is a disk fault.
	identity := filepath.Join(n3.Dir, "node.json")
	if err := os.Rename(identity, identity+".away"); err != nil {
		t.Fatal(err)
	}
	s.WaitView(n1, "voter that cannot write", func(v cluster.View) bool { return v.Quorum().ReadOnly == 1 })
	wantOutput(t, doctor(n1), 1, `^FAIL +peers .*1 cannot write`)
	if err := os.Rename(identity+".away", identity); err != nil {
		t.Fatal(err)
	}

	n3.Kill()
	for _, n := range s.Nodes[:2] {
		s.WaitView(n, "dead voter", func(v cluster.View) bool { return v.Quorum().Alive == 2 && v.Quorum().ReadOnly == 0 })
	}
	t.Log(wantOutput(t, doctor(n1), 1, `^FAIL +peers +`+n3.Peer))
	wantOutput(t, doctor(n3), 0, `^ok +node +not running`, `^ok +peers +n1 responds`)
	t.Log(wantOutput(t, doctor(n3, "--cluster-token-file", s.NewToken("other")), 1, `^FAIL +peers .*token`))
}

// wantOutput runs a command line in this process, and returns its output, which must match all patterns.
func wantOutput(t *testing.T, args []string, code int, patterns ...string) string {
	t.Helper()
	var out strings.Builder
	if got := cli.Run(config.Build{}, args, &out, &out); got != code {
		t.Errorf("%q exits with %d, want %d:\n%s", args, got, code, &out)
	}
	for _, p := range patterns {
		if !regexp.MustCompile("(?m)" + p).MatchString(out.String()) {
			t.Errorf("%q: want %s in\n%s", args, p, &out)
		}
	}
	return out.String()
}

func configFileWith(t *testing.T, text string) string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "modmirror.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}
