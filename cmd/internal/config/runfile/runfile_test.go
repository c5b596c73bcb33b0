package runfile

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// Commands ignore a file that another user may have written.
func TestPlantedRunningFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, FileName)
	if err := os.WriteFile(path, []byte(`{"dataDir":"/x","server":"http://localhost:1","peer":"localhost:2"}`), 0o644); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := read(path, false); !errors.Is(err, errNotRunning) {
		t.Errorf("not locked: %v", err)
	}
	if err := lockFile(f); err != nil {
		t.Fatal(err)
	}
	if r, err := read(path, false); err != nil || r.DataDir != "/x" {
		t.Fatalf("an own file: %+v, %v", r, err)
	}

	if err := os.Chmod(path, 0o666); err != nil {
		t.Fatal(err)
	}
	if r, err := read(path, trustDirOwner); err == nil {
		t.Errorf("read(a world-writable file of the directory's owner) = %+v, want an error", r)
	}
	if err := os.Chmod(path, 0o644); err != nil {
		t.Fatal(err)
	}

	plant := func(path string) error { return os.Chmod(path, 0o777) }
	if os.Getuid() == 0 {
		plant = func(path string) error { return os.Chown(path, 4321, -1) }
	}
	if err := plant(path); err != nil {
		t.Fatal(err)
	}
	for _, trusted := range []bool{false, true} {
		if r, err := read(path, trusted); err == nil {
			t.Errorf("a planted file is believed: %+v", r)
		}
	}
	if err := plant(dir); err != nil {
		t.Fatal(err)
	}
	if r, err := read(path, false); err == nil {
		t.Errorf("a file in a planted directory is believed: %+v", r)
	}
	link := filepath.Join(t.TempDir(), FileName)
	if err := os.Symlink(path, link); err != nil {
		t.Fatal(err)
	}
	if r, err := read(link, true); err == nil {
		t.Errorf("a link is followed: %+v", r)
	}
}
