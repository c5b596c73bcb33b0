//go:build faults

package fault_test

import (
	"bytes"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"modmirror/mirror/base/disk/fault"
)

// A normal binary has no code or name of a point. A binary with the tag has all of them.
func TestOrdinaryBuildHasNoTrace(t *testing.T) {
	build := func(args ...string) []byte {
		t.Helper()
		out := filepath.Join(t.TempDir(), "modmirror")
		cmd := exec.CommandContext(t.Context(), "go", append(append([]string{"build", "-o", out}, args...), "modmirror/cmd/modmirror")...)
		cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
		if text, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("go build: %v\n%s", err, text)
		}
		b, err := os.ReadFile(out)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}

	plain, faulty := build(), build("-tags", "faults")

	// The symbol of a method such as Catalog.storedInfo is no trace of the point log.stored.
	plain = bytes.ReplaceAll(plain, []byte(".Catalog."), []byte(" "))

	traces := []string{"MODMIRROR_FAULTS", "MODMIRROR_FAULTS_LIMITS", "mirror/base/disk/fault.Point", "mirror/base/disk/fault.Error", "snapshot-threshold"}
	for _, p := range fault.Points {
		traces = append(traces, string(p.Name))
	}
	for _, s := range traces {
		if bytes.Contains(plain, []byte(s)) {
			t.Errorf("the ordinary build has %q in it", s)
		}
		if !bytes.Contains(faulty, []byte(s)) {
			t.Errorf("the build with -tags faults lacks %q", s)
		}
	}
}
