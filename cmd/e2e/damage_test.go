//go:build long

package e2e

import (
	"bytes"
	"errors"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
)

// flipBit flips a bit in a nonzero byte of a file. Zero bytes may be unused space.
func flipBit(t *testing.T, r *rand.Rand, file string) (at int) {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for at = r.IntN(len(b)); b[at] == 0; at = r.IntN(len(b)) {
	}
	b[at] ^= 1 << r.IntN(8)
	if err := os.Chmod(file, 0o600); err != nil { // blobs are read-only
		t.Fatal(err)
	}
	if err := os.WriteFile(file, b, 0o600); err != nil {
		t.Fatal(err)
	}
	return at
}

// A bit that flips in a blob while the mirror is stopped costs one fetch. Without an upstream, the
// client gets a temporary error. It never gets wrong bytes.
func TestFlippedBitInBlobs(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 0))
	s := harness.NewSite(t)
	s.AddTestModules()
	p := s.Start()
	zips := map[string]string{"/example.com/quote/@v/v1.2.0.zip": "", "/example.com/hello/@v/v1.0.0.zip": "", "/example.com/old/@v/v1.2.0.zip": ""}
	for path := range zips {
		zips[path] = s.WantResponse(p, path, 200, "PK")
		s.WantResponse(p, strings.TrimSuffix(path, "zip")+"mod", 200, "")
	}
	s.MustStop(p)
	s.WantCleanFsck()

	flipped := 0
	err := filepath.WalkDir(filepath.Join(s.Data, "blobs"), func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			flipBit(t, r, path)
			flipped++
		}
		return err
	})
	if err != nil || flipped != len(zips) {
		t.Fatalf("%d blobs damaged, want %d; %v", flipped, len(zips), err)
	}
	if out, err := s.Fsck(); err == nil || strings.Count(out, " zip: ") != len(zips) {
		t.Errorf("fsck does not name every damaged blob: %v\n%s", err, out)
	}

	p = s.Start("--offline")
	for path := range zips {
		if body := s.WantResponse(p, path, 503, "try again later"); strings.Contains(body, "PK\x03\x04") {
			t.Errorf("GET %s: the damaged zip", path)
		}
		s.WantResponse(p, strings.TrimSuffix(path, "zip")+"mod", 200, "module example.com/")
	}
	s.MustStop(p)

	s.Upstream.Reset()
	p = s.Start()
	for range 2 {
		for path, want := range zips {
			if got := s.WantResponse(p, path, 200, ""); got != want {
				t.Errorf("GET %s: %d bytes, not those from before", path, len(got))
			}
		}
	}
	for path := range zips {
		if n := s.Upstream.Count(path); n != 1 {
			t.Errorf("the upstream was asked %d times for %s", n, path)
		}
	}
	s.MustStop(p)
	s.WantCleanFsck()
}

// With flipped bits in its Raft log or catalog, the mirror either serves only correct data or
// refuses to start, with one line that says what to do. Neither it nor fsck panics.
func TestDamagedCatalogAndLog(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	s.AddTestModules()
	stored := make(map[string]string)
	keep := func(p *harness.Process, modules ...string) {
		for _, m := range modules {
			for _, kind := range []string{"info", "mod", "zip"} {
				stored[m+kind] = s.WantResponse(p, m+kind, 200, "")
			}
		}
	}
	p := s.Start()
	keep(p, "/example.com/quote/@v/v1.2.0.", "/example.com/hello/@v/v1.0.0.")
	s.MustStop(p)
	catalog, log := filepath.Join(s.Data, "catalog.db"), filepath.Join(s.Data, "raft", "raft.db")
	early, err := os.ReadFile(catalog)
	if err != nil {
		t.Fatal(err)
	}
	p = s.Start()
	keep(p, "/example.com/old/@v/v1.2.0.")
	s.MustStop(p)
	s.WantCleanFsck()
	sound := filepath.Join(s.Dir, "sound")
	if err := os.CopyFS(sound, os.DirFS(s.Data)); err != nil {
		t.Fatal(err)
	}

	flip := func(file, what string) error { // at every occurrence, because a flip in an unused page has no effect
		b, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		if !bytes.Contains(b, []byte(what)) {
			t.Errorf("%s has no %q", file, what)
		}
		wrong := []byte(what)
		wrong[len(wrong)/2] ^= 1
		return os.WriteFile(file, bytes.ReplaceAll(b, []byte(what), wrong), 0o600)
	}
	const magic = "\xed\xda\x0c\xed" // the magic number in the first two pages of a bbolt file
	const instruction = "restore node.json, raft and catalog.db together from one backup"
	for _, tt := range []struct {
		name   string
		damage func() error
		check  string // expected output of fsck
		start  string // expected refusal at the start; "": the node starts
	}{
		{"bit in the catalog's heads", func() error { return flip(catalog, magic) }, "catalog.db: invalid database", instruction},
		{"bit in the catalog's rows", func() error { return flip(catalog, "example.com/quote") }, "keys are out of order", instruction},
		{"catalog truncated", func() error { return os.Truncate(catalog, 3*4096) }, "truncated", instruction},
		{"bit in the log's heads", func() error { return flip(log, magic) }, "raft.db: invalid database", instruction},
		{"bit in an entry that is applied", func() error { return flip(log, "example.com/quote") }, "raft log: entry", ""},
		{"bit in an entry to be applied", func() error {
			return errors.Join(os.WriteFile(catalog, early, 0o600), flip(log, "example.com/old"))
		}, "raft log: entry", instruction},
		{"log truncated", func() error { return os.Truncate(log, 5*4096) }, "truncated", instruction},
	} {
		if err := errors.Join(os.RemoveAll(s.Data), os.CopyFS(s.Data, os.DirFS(sound)), tt.damage()); err != nil {
			t.Fatal(err)
		}
		out, err := s.Fsck()
		if (err == nil) != (tt.check == "") || !strings.Contains(out, tt.check) || strings.Contains(out, "goroutine ") {
			t.Errorf("%s: fsck: %v, want %q\n%s", tt.name, err, tt.check, out)
		}
		if tt.start != "" {
			if text := s.WantStartError("--offline"); !strings.HasPrefix(text, "modmirror: --data-dir ") || !strings.Contains(text, tt.start) {
				t.Errorf("%s: a start says %q, want %q", tt.name, text, tt.start)
			}
			continue
		}
		p := s.Start("--offline")
		for path, want := range stored {
			if code, body := s.Get(p, path); code == 200 && body != want {
				t.Errorf("%s: GET %s is answered with other bytes", tt.name, path)
			}
		}
		p.Kill()
		if strings.Contains(p.Output(), "goroutine ") {
			t.Errorf("%s: the mirror ends in a trace:\n%s", tt.name, p.Output())
		}
	}
}

// If the first pages of its catalog are overwritten, a running node exits instead of leaving its
// clients waiting. Its advice works, and the next start names the remedy.
func TestNodeExitsWithoutCatalogHeader(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	s.AddTestModules()
	p := s.Start()
	s.WantResponse(p, "/example.com/hello/@v/v1.0.0.mod", 200, "")

	catalog, err := os.OpenFile(filepath.Join(s.Data, "catalog.db"), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer catalog.Close()

	// A commit that is under way writes one of the pages again, so the damage is repeated.
	client := http.Client{Timeout: 10 * time.Second}
	poll.WaitFor(t, "the node to exit", func() bool {
		if _, err := catalog.WriteAt(bytes.Repeat([]byte{0xff}, 2*os.Getpagesize()), 0); err != nil {
			t.Fatal(err)
		}
		if resp, err := client.Get(p.URL + "/example.com/quote/@v/v1.2.0.info"); err == nil {
			resp.Body.Close()
		}

		select {
		case <-p.Exited:
			return true
		default:
			return false
		}
	})
	if want := "check the disk, then run modmirror fsck"; !strings.Contains(p.Output(), want) {
		t.Errorf("the log lacks %q:\n%s", want, p.Output())
	}

	if out, err := s.Fsck(); err == nil || !strings.Contains(out, "catalog.db: invalid database") {
		t.Errorf("fsck: %v, want it to name the catalog:\n%s", err, out)
	}
	if got, want := s.WantStartError("--offline"), "from one backup"; !strings.Contains(got, want) {
		t.Errorf("a start says %q, want %q", got, want)
	}
}
