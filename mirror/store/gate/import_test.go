package gate

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// The store needs memory for each blob that it knows as verified. It must not know an imported one,
// so the first read finds a change that the size and time of the file do not show.
func TestImportLeavesNoMarkInMemory(t *testing.T) {
	zip := mirrortest.HonestZip(hello)
	record := artifact.NewOwnRecord(hello, mirrortest.ZipSum(zip), artifact.ModSum(mirrortest.HonestMod(hello)))
	record.Database = "sum.example.com"
	g, s := (&world{record: record}).open(t)
	ref := artifact.RefOf(zip)
	offer := Offer{Module: hello, Zip: bytes.NewReader(zip), ZipSize: ref.Size}
	if err := g.Import(t.Context(), artifact.Manifest{Module: hello}, offer); err != nil {
		t.Fatal(err)
	}
	hex := ref.Digest.String()
	name := filepath.Join(s.Dir(), "blobs", "sha256", hex[:2], hex)
	fi, err := os.Stat(name)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.WriteFile(name, make([]byte, ref.Size), 0o600), os.Chtimes(name, time.Time{}, fi.ModTime())); err != nil {
		t.Fatal(err)
	}
	f, err := s.OpenContext(t.Context(), ref)
	if err == nil {
		f.Close()
	}
	if !errors.Is(err, artifact.ErrDamaged) {
		t.Errorf("OpenContext = %v, want ErrDamaged", err)
	}
}
