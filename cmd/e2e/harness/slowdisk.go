package harness

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// WithSlowDisk returns a script that runs bin, and has strace delay each of its fsyncs.
func WithSlowDisk(t *testing.T, bin string, delay time.Duration) string {
	t.Helper()
	const calls = "fsync,fdatasync,syncfs"
	script := fmt.Sprintf("#!/bin/sh\nexec strace -D -f --seccomp-bpf -o /dev/null -e signal=none -e trace=%s "+
		"-e inject=%[1]s:delay_exit=%v %q \"$@\"\n", calls, delay, bin)

	name := filepath.Join(t.TempDir(), "modmirror")
	if err := os.WriteFile(name, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	return name
}
