package disk

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"
)

// After MakeDir, the data directory and its newly created parents are durable.
func TestMakeDir(t *testing.T) {
	errSync := errors.New("sync")
	top := t.TempDir()
	dir := filepath.Join(top, "a", "b", "data")
	var synced []string
	spy := func(name string) error { synced = append(synced, name); return nil }
	fail := func(string) error { return errSync }
	if err := MakeDir(filepath.Join(top, "x"), fail); !errors.Is(err, errSync) {
		t.Errorf("MakeDir with a disk that fails: %v", err)
	}
	for _, want := range [][]string{{top, filepath.Join(top, "a"), filepath.Join(top, "a", "b")}, {filepath.Join(top, "a", "b")}} {
		synced = nil
		if err := MakeDir(dir, spy); err != nil || !slices.Equal(synced, want) {
			t.Errorf("MakeDir = %v, fsyncs %q, want %q", err, synced, want)
		}
	}
	if err := MakeDir(dir, fail); err != nil {
		t.Errorf("MakeDir of what is there, in a directory of somebody else's: %v", err)
	}
}
