package store

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"modmirror/mirror/artifact"
)

// Durable succeeds only once the blob survives a power failure, even if another commit renamed it.
func TestHoldIsDurable(t *testing.T) {
	dir := t.TempDir()
	s, disk := openUnsafe(t, dir)
	defer s.Close()
	ref := artifact.RefOf([]byte("bytes"))
	if err := s.Durable(ref); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Hold of nothing: %v", err)
	}
	d, err := s.Create(100)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := d.Write([]byte("bytes")); err != nil {
		t.Fatal(err)
	}
	if err := s.shard(ref.Digest).create(); err != nil {
		t.Fatal(err)
	}
	if err := d.syncAndRename(ref); err != nil { // as if the process crashed before the directory's fsync
		t.Fatal(err)
	}
	if err := s.Durable(ref); err != nil {
		t.Fatal(err)
	}
	if n := len(disk.renames); n != 0 {
		t.Errorf("names in %d directories are not durable", n)
	}
	if err := s.DurableIntact(t.Context(), ref); err != nil {
		t.Error(err)
	}
	if err := os.WriteFile(filepath.Join(dir, blobName(ref.Digest)), []byte("bytez"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := s.DurableIntact(t.Context(), ref); !errors.Is(err, artifact.ErrDamaged) {
		t.Errorf("DurableIntact of damaged bytes: %v", err)
	}
	if err := os.WriteFile(filepath.Join(dir, blobName(ref.Digest)), []byte("byte"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := s.Durable(ref); !errors.Is(err, artifact.ErrDamaged) {
		t.Errorf("Hold of a part: %v", err)
	}
	_ = s.Fault("test", errors.New("rot"))
	if err := s.Durable(ref); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("Hold on a disk that does not fsync: %v", err)
	}
}

// A directory is not fsynced again without a new name, except once after a restart.
func TestDurableNamesAreNotFsyncedAgain(t *testing.T) {
	dir := t.TempDir()
	s, disk := openUnsafe(t, dir)
	ref := put(t, s, []byte("bytes"))
	disk.note(func() { disk.fail = failing("syncdir", syscall.EIO) })
	if err := s.Durable(ref); err != nil {
		t.Errorf("a durable name is fsynced again: %v", err)
	}
	s.Close()
	s, disk = openUnsafe(t, dir)
	defer s.Close()
	disk.note(func() { disk.fail = failing("syncdir", syscall.EIO) })
	if err := s.Durable(ref); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("the name that another process left is taken for durable: %v", err)
	}
}

func TestShardNames(t *testing.T) {
	var n renameCounter
	if _, durable := n.state(); durable {
		t.Error("names are durable before the first fsync")
	}
	n.markSynced(0)
	if _, durable := n.state(); !durable {
		t.Error("names are not durable after the first fsync")
	}
	n.running = 1
	seen, durable := n.state()
	if durable {
		t.Error("names are durable during a rename")
	}
	n.running, n.completed = 0, 1
	n.markSynced(seen) // an fsync that began before the end of the rename
	if _, durable := n.state(); durable {
		t.Error("a name is durable by an fsync that may not have seen it")
	}
}
