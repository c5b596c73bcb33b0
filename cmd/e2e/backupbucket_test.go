//go:build long

package e2e

import (
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/store/bucket/buckettest"
)

// servedBucket returns a bucket in memory, and the flags that reach it as s3://test.
func servedBucket(t *testing.T) (*buckettest.Memory, []string) {
	t.Helper()
	b := &buckettest.Memory{}
	server := httptest.NewServer(&buckettest.Handler{Memory: b})
	t.Cleanup(server.Close)
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte("test-key"), 0o600); err != nil {
		t.Fatal(err)
	}
	return b, []string{"--bucket-endpoint", server.URL, "--bucket-access-key-file", key, "--bucket-secret-key-file", key}
}

// A node loses its disk, and comes back from its continuous backup without zips. A second backup
// of it into another bucket is complete all the same.
func TestRestoreFromBuckets(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	s.AddTestModules()
	live, toLive := servedBucket(t)
	_, toCopy := servedBucket(t)
	withBucket := append([]string{"--bucket", "s3://test"}, toLive...)
	says := func(code int, want string, reach []string, args ...string) {
		t.Helper()
		if args[0] == "restore" {
			args = append(args, "--sumdb", s.DB.Key())
		}
		out, got := s.RunWithExitCode(slices.Concat(args, reach)...)
		if got != code || !strings.Contains(out, want) {
			t.Fatalf("%q: exit code %d, want %d and %q:\n%s", args, got, code, want, out)
		}
	}
	p := s.Start(withBucket...)
	ms := append(stockRandom(s, rand.New(rand.NewPCG(1, 2)), 3, p.URL), addLargeMod(s, p))
	poll.WaitFor(t, "the bucket has all versions", func() bool {
		if len(live.Names("blobs/")) < 5 {
			return false
		}
		dir := t.TempDir()
		defer os.RemoveAll(dir)
		out, _ := s.RunWithExitCode(append([]string{"restore", "s3://test", "--data-dir", dir, "--sumdb", s.DB.Key()}, toLive...)...)
		return strings.Contains(out, "lists 5; 0 not confirmed") && !strings.Contains(out, "!")
	})
	says(2, "is the continuous backup", toLive, "backup", "s3://test", "--data-dir", s.Data)
	p.Kill()
	if err := os.RemoveAll(s.Data); err != nil {
		t.Fatal(err)
	}

	live.Fail(buckettest.ErrDenied, buckettest.Put, buckettest.Create, buckettest.Delete)
	says(0, "--at takes any time from", toLive, "restore", "s3://test", "--list")
	says(2, "its first restore point is", toLive, "restore", "s3://test", "--check", "--at", "2 days ago")
	says(0, "served 12 artifacts of 4 module versions", toLive, "restore", "s3://test", "--check")
	says(0, "its usual settings and --data-dir "+s.Data+" --bucket s3://test", toLive, "restore", "s3://test", "--data-dir", s.Data)
	says(1, "may be only in s3://test", toCopy, "backup", "s3://test", "--data-dir", s.Data)

	p = s.Start("--offline")
	poll.WaitFor(t, "status explains the missing zips", func() bool {
		out, _ := s.RunWithExitCode("status", "--data-dir", s.Data)
		return strings.Contains(out, "and has no --bucket")
	})
	s.MustStop(p)

	live.SetFault(nil)
	p = s.Start(append(withBucket, "--offline", "--cache-size", "1MB")...)
	says(0, "5 blobs", toCopy, "backup", "s3://test", "--data-dir", s.Data)
	t.Logf("the node had %d of the 5 blobs", len(harness.StoredBlobs(t, s.Data)))
	wantServed(s, p, ms)
	s.MustStop(p)
	says(0, "the backup is good", toCopy, "restore", "s3://test", "--check")
}

// A drill must not take over the own checksum database, even with the node's settings around it.
func TestDrillLeavesOwnSumDB(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	live, toLive := servedBucket(t)
	s.Start(append([]string{s.KeyFlag(), "--bucket", "s3://test", "--own-sumdb-bucket"}, toLive...)...)
	copied, toCopy := servedBucket(t) // the node does not write here
	restore := append([]string{"restore", "s3://test", "--sumdb", s.DB.Key()}, toCopy...)
	poll.WaitFor(t, "the backup has the name, its records and all tiles", func() bool {
		for _, name := range live.Names("") {
			copied.Set(name, live.Bytes(name))
		}
		out, _ := s.Site.RunWithExitCode(append(restore, "--data-dir", t.TempDir())...)
		return strings.Contains(out, "continues from the bucket") && !strings.Contains(out, "!") && len(copied.Names("own/")) > 0
	})

	drill := exec.CommandContext(t.Context(), s.Bin, append(restore, "--check")...)
	drill.Env = append(s.Env(), "MODMIRROR_BUCKET=s3://test", "MODMIRROR_OWN_SUMDB_BUCKET=true", "MODMIRROR_OWN_SUMDB_KEY_FILE="+s.Key.File)
	if out, err := drill.CombinedOutput(); err != nil || !strings.Contains(string(out), "the backup is good") {
		t.Fatalf("%v:\n%s", err, out)
	}
	if n := copied.Requests(buckettest.Put, buckettest.Create, buckettest.Delete); n > 0 {
		t.Errorf("the drill makes %d writes", n)
	}
}
