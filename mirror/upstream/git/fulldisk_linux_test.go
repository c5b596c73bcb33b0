//go:build long

package git

import (
	"crypto/rand"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/upstream/git/gittest"
)

// A disk that fills up during git init, the fetch, the archive or the zip is an outage, never a
// 404. Once there is space, the same clone works.
func TestNoSpaceLeft(t *testing.T) {
	t.Parallel()
	if os.Getenv("OWN_MOUNTS") == "" {
		if out, err := exec.Command("unshare", "-rm", "mount", "-t", "tmpfs", "tmpfs", t.TempDir()).CombinedOutput(); err != nil {
			t.Skipf("NOT RUN: this test mounts a tmpfs in its own namespace: %v %s", err, out)
		}
		cmd := exec.CommandContext(t.Context(), "unshare", "-rm", os.Args[0], "-test.run=^TestNoSpaceLeft$", "-test.timeout=5m")
		cmd.Env = append(os.Environ(), "OWN_MOUNTS=1")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	h, data := gittest.New(t), make([]byte, 1<<20)
	rand.Read(data)
	h.Create("oss/app", gittest.Commit{Files: map[string]string{"data": string(data)}, Tags: []string{"v1.0.0"}})
	mv := module.Version{Path: "git.example.test/oss/app", Version: "v1.0.0"}
	for _, free := range []int64{0, 500 << 10, 1500 << 10, 2500 << 10} {
		dir := t.TempDir()
		if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=8m"); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) })
		s := hosted(t, h, "file://"+h.Dir, SSH{}, func(c *Config) { c.Dir = dir })
		filler := filepath.Join(dir, "filler")
		if err := os.WriteFile(filler, make([]byte, 8<<20), 0o600); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("fill the disk: %v", err)
		}
		if err := os.Truncate(filler, sizeOf(filler)-free); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Zip(t.Context(), mv); !errors.Is(err, artifact.ErrUnavailable) || artifact.IsAbsent(err) {
			t.Errorf("%d bytes free: %v", free, err)
		}
		if _, err := s.Zip(t.Context(), mv); free == 0 && !IsLocalFault(err) {
			t.Errorf("a full disk is no local fault: %v", err)
		}
		if left, _ := filepath.Glob(s.only().packDir() + "/tmp_*"); len(left) > 0 {
			t.Errorf("%d bytes free: left behind: %v", free, left)
		}
		if err := os.Remove(filler); err != nil {
			t.Fatal(err)
		}
		f, err := s.Zip(t.Context(), mv)
		if err != nil {
			t.Fatalf("%d bytes free, then room: %v", free, err)
		}
		defer f.Close()
		if info, err := f.Stat(); err != nil || info.Size() < int64(len(data)) {
			t.Errorf("%d bytes free, then room: the zip is cut: %v", free, err)
		}
	}
}
