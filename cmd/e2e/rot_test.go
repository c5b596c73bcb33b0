//go:build long

package e2e

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/sumdb"
)

// rot flips a bit in every copy of text in a file, and fails the test if there is none.
func rot(t *testing.T, file, text string) {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	turned := bytes.Clone([]byte(text))
	turned[len(turned)-1] ^= 1
	if !bytes.Contains(b, []byte(text)) {
		t.Fatalf("%s does not hold %q", file, text)
	}
	if err := os.WriteFile(file, bytes.ReplaceAll(b, []byte(text), turned), 0o600); err != nil {
		t.Fatal(err)
	}
}

// A go.mod and an info with flipped bits are fetched again, served and stored.
func TestRottenInlineBytesAreFetchedAgain(t *testing.T) {
	s := harness.NewSite(t)
	s.Add("example.com/kept@v1.0.0\n-- go.mod --\nmodule example.com/kept\n\ngo 1.20\n-- a.go --\npackage a\n")
	files := []string{"/example.com/kept/@v/v1.0.0.mod", "/example.com/kept/@v/v1.0.0.info"}
	p := s.Start()
	var want []string
	for _, file := range files {
		want = append(want, s.WantStatus(p, file, 200))
	}
	if err := p.Stop(time.Minute); err != nil {
		t.Fatal(err)
	}
	catalog := filepath.Join(s.Data, "catalog.db")
	rot(t, catalog, "module example.com/kept\n\ngo 1.2")
	rot(t, catalog, `{"Version":"v1.0.0"`)
	p = s.Start()
	for i, file := range files {
		s.WantStatus(p, "/cached-only"+file, 503)
		if got := s.WantStatus(p, file, 200); got != want[i] {
			t.Errorf("%s: %q, want %q", file, got, want[i])
		}
	}
	s.WantStatus(p, "/readyz", 200)
	if err := p.Stop(time.Minute); err != nil {
		t.Fatal(err)
	}
	p = s.Start("--offline")
	for i, file := range files {
		if got := s.WantStatus(p, file, 200); got != want[i] {
			t.Errorf("offline, %s: %q, want %q", file, got, want[i])
		}
	}
}

// Fsck reads tiles that no record needs.
func TestFsckReadsAllTiles(t *testing.T) {
	s := harness.NewSite(t)
	s.Add("example.com/kept@v1.0.0\n-- go.mod --\nmodule example.com/kept\n")
	p := s.Start()
	s.WantStatus(p, "/example.com/kept/@v/v1.0.0.mod", 200)
	if err := p.Stop(time.Minute); err != nil {
		t.Fatal(err)
	}
	s.WantCleanFsck()
	dir := filepath.Join(sumdb.TilesDir(s.Data, harness.DatabaseName), "tile", "8", "3")
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(filepath.Join(dir, "000"), []byte("rot"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if out, err := s.Fsck(); err == nil || !strings.Contains(out, "tile/8/3/000: ") {
		t.Errorf("fsck: %v\n%s", err, out)
	}
}
