package gate

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/store"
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

// forgetfulDisk cannot make the name of a blob durable.
type forgetfulDisk struct{ disk.Disk }

func (d forgetfulDisk) SyncDir(name string) error {
	if strings.HasPrefix(name, "blobs/sha256/") {
		return syscall.EIO
	}
	return d.Disk.SyncDir(name)
}

func TestStagedBlobIsDurableBeforeItsCommit(t *testing.T) {
	zip := mirrortest.HonestZip(hello)
	w := &world{record: artifact.NewOwnRecord(hello, mirrortest.ZipSum(zip), artifact.ModSum(nil))}
	s, err := store.OpenOn(t.TempDir(), func(root *os.Root) disk.Disk { return forgetfulDisk{disk.New(root)} })
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	g, _ := w.open(t)
	g.config.Store = s

	offer := Offer{Module: hello, Zip: bytes.NewReader(zip), ZipSize: int64(len(zip))}
	staged, err := g.Stage(t.Context(), artifact.Manifest{Module: hello}, offer)
	if err != nil {
		t.Fatal(err)
	}
	defer staged.Release()

	g.PublishStaged(t.Context(), []*Staged{staged})
	if !errors.Is(staged.Err, artifact.ErrUnavailable) || len(w.published) > 0 {
		t.Errorf("%d publications, %v; want none, and the fault of the disk", len(w.published), staged.Err)
	}
}
