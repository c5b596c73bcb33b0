package store

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

func yes() bool { return true }

func trash(t *testing.T, s *Store, ref artifact.Ref) {
	t.Helper()
	if moved, err := s.Trash.Add(ref.Digest, yes); !moved || err != nil {
		t.Fatalf("Trash = %v, %v", moved, err)
	}
	if s.Has(ref) || s.Trash.Size(ref.Digest) != ref.Size {
		t.Fatal("it is not in the trash")
	}
}

// A blob in the trash counts as missing, and the same file is restored on demand.
func TestTrashComesBack(t *testing.T) {
	for what, need := range map[string]func(*Store, artifact.Ref) error{
		"Open": func(s *Store, r artifact.Ref) error {
			f, err := s.Open(r)
			if err == nil {
				f.Close()
			}
			return err
		},
		"Durable":       func(s *Store, r artifact.Ref) error { return s.Durable(r) },
		"DurableIntact": func(s *Store, r artifact.Ref) error { return s.DurableIntact(t.Context(), r) },
	} {
		s, disk := openUnsafe(t, t.TempDir())
		ref := put(t, s, []byte("bytes"))
		trash(t, s, ref)
		if all, err := s.ShardDigests(ref.Digest[0]); len(all) != 0 || err != nil {
			t.Errorf("ShardDigests = %v, %v", all, err)
		}
		if all, err := s.Trash.Digests(ref.Digest[0]); !slices.Equal(all, []artifact.Digest{ref.Digest}) || err != nil {
			t.Errorf("TrashDigests = %v, %v", all, err)
		}
		if err := s.Verify(t.Context(), ref); !errors.Is(err, fs.ErrNotExist) || !strings.Contains(err.Error(), "in the trash") {
			t.Errorf("Verify of what is in the trash: %v", err)
		}
		if err := need(s, ref); err != nil {
			t.Errorf("%s of what is in the trash: %v", what, err)
		}
		if !s.Has(ref) || s.Trash.Size(ref.Digest) != 0 || s.Restored() != 1 {
			t.Errorf("%s did not bring it back", what)
		}
		if n := len(disk.renames); n != 0 {
			t.Errorf("%s: names in %d directories are not durable", what, n)
		}
	}
}

// A blob that was corrupted in the trash is not restored. It counts as missing.
func TestRottenTrash(t *testing.T) {
	for _, data := range []string{"bytez", "byte", ""} {
		s, _ := openUnsafe(t, t.TempDir())
		ref := put(t, s, []byte("bytes"))
		trash(t, s, ref)
		if err := os.WriteFile(filepath.Join(s.dir, trashName(ref.Digest)), []byte(data), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := s.Durable(ref); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%q: Durable = %v", data, err)
		}
		if _, err := s.Open(ref); !errors.Is(err, fs.ErrNotExist) || s.Has(ref) {
			t.Errorf("%q: Open = %v", data, err)
		}
		if put(t, s, []byte("bytes")) != ref || s.Durable(ref) != nil {
			t.Errorf("%q: it cannot be stored again", data)
		}
	}
}

// A blob is neither moved nor deleted if it is reserved, or if the callback still reports false.
func TestReserved(t *testing.T) {
	s, _ := openUnsafe(t, t.TempDir())
	ref := put(t, s, []byte("bytes"))
	no := func() bool { return false }
	release, again := s.Reserve(ref.Digest), s.Reserve(ref.Digest)
	release()
	release() // a second call does nothing
	if moved, err := s.Trash.Add(ref.Digest, yes); moved || err != nil || !s.Has(ref) {
		t.Errorf("Trash of what is reserved = %v, %v", moved, err)
	}
	again()
	if moved, err := s.Trash.Add(ref.Digest, no); moved || err != nil || !s.Has(ref) {
		t.Errorf("Trash against an objection = %v, %v", moved, err)
	}
	trash(t, s, ref)
	release = s.Reserve(ref.Digest)
	if removed, err := s.Trash.Drop(ref.Digest, yes); removed || err != nil {
		t.Errorf("Drop of what is reserved = %v, %v", removed, err)
	}
	release()
	if removed, err := s.Trash.Drop(ref.Digest, no); removed || err != nil || s.Trash.Size(ref.Digest) == 0 {
		t.Errorf("Drop against an objection = %v, %v", removed, err)
	}
	if removed, err := s.Trash.Drop(ref.Digest, yes); !removed || err != nil || s.Trash.Size(ref.Digest) != 0 {
		t.Errorf("Drop = %v, %v", removed, err)
	}
	if len(s.reservations.byDigest) != 0 {
		t.Errorf("%d reservations are left", len(s.reservations.byDigest))
	}
}

// Reserve waits while the blob is being moved.
func TestReserveWaits(t *testing.T) {
	s, _ := openUnsafe(t, t.TempDir())
	ref := put(t, s, []byte("bytes"))
	reserved := make(chan func())
	if moved, err := s.Trash.Add(ref.Digest, func() bool {
		go func() { reserved <- s.Reserve(ref.Digest) }()
		select {
		case <-reserved:
			t.Error("reserved while it is moved")
		case <-time.After(20 * time.Millisecond):
		}
		return true
	}); !moved || err != nil {
		t.Fatal(moved, err)
	}
	(<-reserved)()
}

// After a power failure at any step of a move to the trash or back, the complete blob is in one of
// the two directories.
func TestTrashSurvivesPowerLoss(t *testing.T) {
	for _, undo := range []bool{false, true} {
		for budget := 1; ; budget++ {
			dir := t.TempDir()
			s, disk := openUnsafe(t, dir)
			ref := put(t, s, []byte("bytes"))
			disk.note(func() { disk.budget = disk.steps + budget })
			_, err := s.Trash.Add(ref.Digest, yes)
			if err == nil {
				err = s.Durable(ref)
			}
			dead := disk.dead
			disk.cut(t, undo)
			s.Close()
			if !dead {
				break
			}
			if err == nil {
				t.Errorf("step %d: a move that the power cut short is called done", budget)
			}
			again, err := Open(dir)
			if err != nil {
				t.Fatal(err)
			}
			if again.Has(ref) == (again.Trash.Size(ref.Digest) == ref.Size) {
				t.Errorf("step %d, undo %v: in blobs %v, in the trash %v", budget, undo, again.Has(ref), again.Trash.Size(ref.Digest))
			}
			if err := again.DurableIntact(t.Context(), ref); err != nil {
				t.Errorf("step %d, undo %v: %v", budget, undo, err)
			}
			again.Close()
		}
	}
}

// A store that has stopped writing serves a blob directly from the trash.
func TestTrashOfFailedDisk(t *testing.T) {
	broken, _ := openUnsafe(t, t.TempDir())
	ref := put(t, broken, []byte("bytes"))
	trash(t, broken, ref)
	_ = broken.Fault("test", errors.New("broken"))
	if f, err := broken.Open(ref); err != nil {
		t.Error(err)
	} else {
		f.Close()
	}
	if err := broken.Durable(ref); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("Durable = %v", err)
	}
	if moved, err := broken.Trash.Add(ref.Digest, yes); moved || !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("Trash = %v, %v", moved, err)
	}
	if removed, err := broken.Trash.Drop(ref.Digest, yes); removed || !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("Drop = %v, %v", removed, err)
	}
	s, disk := openUnsafe(t, t.TempDir())
	ref = put(t, s, []byte("bytes"))
	disk.fail = failing("syncdir", syscall.EIO)
	if _, err := s.Trash.Add(ref.Digest, yes); !errors.Is(err, artifact.ErrUnavailable) || s.Err() == nil {
		t.Errorf("Trash on a disk that does not fsync: %v", err)
	}
}
