package backup

import (
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"modmirror/replicate/catalog"
)

// obeyFileModes makes file modes apply to the calling test, even if it runs as root.
func obeyFileModes(t *testing.T) {
	t.Helper()
	runtime.LockOSThread() // capabilities belong to a thread, and this one ends with the test

	var none [2]unix.CapUserData
	must(t, unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]))
}

func TestBackupWarnsOfFilesThatItCannotRemove(t *testing.T) {
	s := newStopped(t, 1, "package m\n", "package m\n")
	temp := t.TempDir()
	t.Setenv("TMPDIR", temp)

	abandoned := workPath(temp)
	must(t, os.Mkdir(abandoned, 0o700))
	must(t, os.WriteFile(filepath.Join(abandoned, catalog.Name), nil, 0o600))
	must(t, os.Chmod(abandoned, 0o500))
	t.Cleanup(func() { must(t, os.Chmod(abandoned, 0o700)) })
	obeyFileModes(t)

	var tar strings.Builder
	log := s.backupToStream(&tar)

	if want := "delete " + strconv.Quote(abandoned); !strings.Contains(log, want) {
		t.Errorf("log = %q, want it to contain %q", log, want)
	}
	if tar.Len() == 0 {
		t.Error("got an empty tar, want a backup despite the warning")
	}
}
