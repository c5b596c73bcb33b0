// Package memdir provides directories in memory, for tests that would otherwise mostly wait for fsync.
package memdir

import (
	"os"
	"syscall"
	"testing"
)

// minFree rules out the 64 MB of /dev/shm that a container has by default.
const minFree = 2 << 30

// New returns a directory that is removed when the test ends. It is on disk if /dev/shm is missing
// or small.
func New(t *testing.T) string {
	t.Helper()
	parent := "/dev/shm"
	var shm syscall.Statfs_t
	if err := syscall.Statfs(parent, &shm); err != nil || shm.Bavail*uint64(shm.Bsize) < minFree {
		parent = os.TempDir()
	}

	// The path of t.TempDir contains the test's name, whose commas would split a flag that lists files.
	dir, err := os.MkdirTemp(parent, "modmirror-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}
