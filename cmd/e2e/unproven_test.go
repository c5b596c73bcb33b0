//go:build long

package e2e

import (
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

// unprove marks all blobs of a stopped mirror as unchecked, as an earlier release did after a bulk
// pull.
func unprove(t *testing.T, dir string) {
	t.Helper()
	to := filepath.Join(dir, "unproven")
	if err := os.MkdirAll(to, 0o700); err != nil {
		t.Fatal(err)
	}
	err := filepath.WalkDir(filepath.Join(dir, "blobs"), func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		return os.Rename(path, filepath.Join(to, d.Name()))
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Blobs that an earlier version left unchecked are served after the next start, also offline. Before that, fsck and backup say what to
// do, and a recovery counts on them.
func TestUnprovenBlobs(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	p := s.Start()
	ms := stockRandom(s, rand.New(rand.NewPCG(21, 22)), 3, p.URL)
	s.MustStop(p)
	unprove(t, s.Data)
	if out, err := s.Fsck(); err == nil || strings.Count(out, "start the mirror") != len(ms) {
		t.Errorf("fsck: %v\n%s", err, out)
	}
	wantFailure(s, "start the mirror", "backup", filepath.Join(s.Dir, "backup"), "--data-dir", s.Data)
	if out := s.MustRun("cluster", "recover", "--show", "--json", "--data-dir", s.Data); !strings.Contains(out, `"missing": []`) {
		t.Errorf("a survivor is said to lack what waits to be checked:\n%s", out)
	}
	p = s.Start("--offline")
	poll.WaitFor(t, "the end of unproven/", func() bool { return !exists(filepath.Join(s.Data, "unproven")) }, p.Output)
	wantServed(s, p, ms)
	s.MustStop(p)
	s.WantCleanFsck()
	backUp(s, filepath.Join(s.Dir, "later"), "--data-dir", s.Data)
}
