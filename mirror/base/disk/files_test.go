package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

// Replace leaves one file with the new bytes, and the old file if it fails.
func TestReplace(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	for _, want := range []string{"old", "new"} {
		if err := Replace(path, []byte(want)); err != nil {
			t.Fatal(err)
		}
		if b, err := os.ReadFile(path); err != nil || string(b) != want {
			t.Errorf("the file holds %q, %v, want %q", b, err, want)
		}
	}
	if err := Replace(dir, []byte("x")); err == nil { // it is a directory
		t.Error("a directory was replaced")
	}
	for _, d := range []string{dir, filepath.Dir(dir)} {
		if left, err := filepath.Glob(filepath.Join(d, "*"+TempMark+"*")); err != nil || len(left) > 0 {
			t.Errorf("temporary files are left: %q, %v", left, err)
		}
	}
}

// Create never replaces an existing file, even on a file system without hard links.
func TestCreateNeverReplaces(t *testing.T) {
	defer func() { link = os.Link }()
	for _, link = range []func(string, string) error{os.Link, func(string, string) error { return errors.ErrUnsupported }} {
		path := filepath.Join(t.TempDir(), "file")
		if err := Create(path, func(tmp string) error { return os.WriteFile(tmp, []byte("first"), 0o600) }); err != nil {
			t.Fatal(err)
		}
		if b, err := os.ReadFile(path); err != nil || string(b) != "first" {
			t.Errorf("the file holds %q, %v", b, err)
		}
		if err := os.Remove(path); err != nil {
			t.Fatal(err)
		}
		if err := Create(path, func(tmp string) error {
			return errors.Join(os.WriteFile(tmp, []byte("second"), 0o600), os.WriteFile(path, []byte("faster"), 0o600))
		}); err != nil {
			t.Fatal(err)
		}
		if b, err := os.ReadFile(path); err != nil || string(b) != "faster" {
			t.Errorf("the file of a faster process holds %q now, %v", b, err)
		}
		if entries, err := os.ReadDir(filepath.Dir(path)); err != nil || len(entries) != 1 {
			t.Errorf("the directory holds %v, %v", entries, err)
		}
	}
}

// A new or replaced file is fsynced before its rename, and its directory before the call returns.
func TestFilesAreSynced(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "file")
	var syncs []string
	defer func() { fsync = (*os.File).Sync }()
	fsync = func(f *os.File) error {
		state := "without its name"
		if _, err := os.Lstat(path); err == nil {
			state = "with its name"
		}
		if b, err := os.ReadFile(f.Name()); err == nil && string(b) != "x" {
			state = "not written"
		}
		if filepath.Clean(f.Name()) == dir {
			state = "directory " + state
		}
		syncs = append(syncs, state)
		return f.Sync()
	}
	for what, write := range map[string]func() error{
		"Create": func() error {
			return Create(path, func(tmp string) error { return os.WriteFile(tmp, []byte("x"), 0o600) })
		},
		"Replace": func() error { return Replace(path, []byte("x")) },
	} {
		syncs = nil
		os.Remove(path)
		if err := write(); err != nil {
			t.Fatal(err)
		}
		if want := []string{"without its name", "directory with its name"}; !slices.Equal(syncs, want) {
			t.Errorf("%s fsyncs %q, want %q", what, syncs, want)
		}
	}
}

// A failure leaves the old file, and no temporary one.
func TestReplaceFails(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	if err := Replace(path, []byte("old")); err != nil {
		t.Fatal(err)
	}
	errSync := errors.New("sync")
	defer func() { fsync = (*os.File).Sync }()
	fsync = func(*os.File) error { return errSync }
	if err := Replace(path, []byte("new")); !errors.Is(err, errSync) {
		t.Errorf("Replace on a disk that fails: %v", err)
	}
	if b, err := os.ReadFile(path); err != nil || string(b) != "old" {
		t.Errorf("the file holds %q, %v", b, err)
	}
	if entries, err := os.ReadDir(filepath.Dir(path)); err != nil || len(entries) != 1 {
		t.Errorf("the directory holds %v, %v", entries, err)
	}
}

func TestReadJSON(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.json")
	var n int
	if found, err := ReadJSON(path, &n); found || err != nil {
		t.Errorf("a missing file: %v, %v", found, err)
	}

	if err := ReplaceJSON(path, 7); err != nil {
		t.Fatal(err)
	}
	if found, err := ReadJSON(path, &n); !found || err != nil || n != 7 {
		t.Errorf("a good file: %v, %v, value %d", found, err, n)
	}
	if found, err := ReadJSON(path, new(string)); !found || err == nil {
		t.Errorf("other contents: %v, %v", found, err)
	}
	if found, err := ReadJSON(filepath.Dir(path), &n); !found || !errors.As(err, new(*fs.PathError)) {
		t.Errorf("an unreadable file: %v, %v", found, err)
	}
}
