//go:build long

package e2e

import (
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"filippo.io/age"
)

// The disk runs out of inodes during a backup or restore, which the free bytes do not predict. The
// command reports the cause, and leaves no generation or startable mirror. With more inodes, it
// completes.
func TestBackupAndRestoreFillTheDisk(t *testing.T) {
	t.Parallel()
	s, ms := stockedSite(t, rand.New(rand.NewPCG(51, 52)), 30)
	disk := newMemoryDisk(t, filepath.Join(s.Dir, "disk"), 64)
	files := func(most int) {
		t.Helper()
		if out, err := exec.CommandContext(t.Context(), "mount", "-o", fmt.Sprintf("remount,nr_inodes=%d", most), disk.dir).CombinedOutput(); err != nil {
			t.Fatalf("mount: %v %s", err, out)
		}
	}
	backup, data := filepath.Join(disk.dir, "backup"), filepath.Join(disk.dir, "data")
	files(40)
	wantFailure(s, "no space left on device", "backup", backup, "--data-dir", s.Data)
	if left, err := os.ReadDir(filepath.Join(backup, generationsDir)); err != nil || len(left) > 0 {
		t.Errorf("a backup that did not come to its end left %v, %v", left, err)
	}
	files(4000)
	if rep := backUp(s, backup, "--data-dir", s.Data); rep.NewBlobs == rep.Manifest.Blobs.Files {
		t.Errorf("%d blobs were copied again", rep.NewBlobs)
	}

	used, failed := 0, 0
	if err := filepath.WalkDir(disk.dir, func(string, fs.DirEntry, error) error { used++; return nil }); err != nil {
		t.Fatal(err)
	}
	for most := used + 10; ; most += 20 { // each run gets further
		files(most)
		_, errs, err := s.TryRun(restoreArgs(s, backup, data)...)
		if err == nil {
			break
		}
		if failed++; failed > 100 || !strings.Contains(errs, "no space left on device") {
			t.Fatalf("with %d files on the disk of %d, restore says %v\n%s", used, most, err, errs)
		}
		noMirror(s, data)
	}
	if failed < 3 {
		t.Errorf("the disk was full %d times only", failed)
	}
	files(4000) // for the mirror
	wantWorking(s, data, ms)
}

// A full disk during an encrypted backup leaves the previous backup intact. With more space, the
// next one completes.
func TestEncryptedBackupFillsTheDisk(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(53, 54))
	s, ms := stockedSite(t, r, 5)
	id, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	key := filepath.Join(s.Dir, "key.txt")
	if err := os.WriteFile(key, []byte(id.String()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	disk := newMemoryDisk(t, filepath.Join(s.Dir, "disk"), 64)
	dest := filepath.Join(disk.dir, "backup")
	args := []string{"backup", dest, "--data-dir", s.Data, "--recipient", id.Recipient().String()}
	check := []string{"restore", "--check", dest, "--sumdb", s.DB.Key(), "--identity", key}
	s.MustRun(args...)
	var st syscall.Statfs_t
	if err := syscall.Statfs(disk.dir, &st); err != nil {
		t.Fatal(err)
	}
	used := int64(st.Blocks-st.Bfree) * st.Bsize

	p := s.Start()
	ms = append(ms, stockRandom(s, r, 5, p.URL)...)
	s.MustStop(p)
	failed := 0
	for room := int64(4 << 10); ; room += 64 << 10 { // each run gets further
		if out, err := exec.CommandContext(t.Context(), "mount", "-o", fmt.Sprintf("remount,size=%d", used+room), disk.dir).CombinedOutput(); err != nil {
			t.Fatalf("mount: %v %s", err, out)
		}
		_, errs, err := s.TryRun(args...)
		s.MustRun(check...)
		if err == nil {
			break
		}
		if failed++; failed > 100 || !strings.Contains(errs, "no space left on device") {
			t.Fatalf("with room for %d bytes, backup says %v\n%s", room, err, errs)
		}
	}
	if failed < 3 {
		t.Errorf("the disk was full %d times only", failed)
	}
	data := filepath.Join(s.Dir, "restored")
	s.MustRun(restoreArgs(s, dest, data, "--identity", key)...)
	wantWorking(s, data, ms)
}
