package upkeep

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// busyCache cannot erase anything.
type busyCache struct{}

func (busyCache) Erase(_ context.Context, removed []artifact.Removal) (int, error) {
	return len(removed), nil
}

// Copies of a removed version leave every place of the store, whatever their digest. Other files stay.
func TestEraseCopies(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	zipOf := func(mv, text string) string { return "PK\x03\x04" + strings.Repeat("\x00", 26) + mv + "/a.go" + text }
	drop := &oneDrop{DroppedZip: artifact.DroppedZip{Ref: artifact.RefOf([]byte("stored")), Removed: true}}
	digest := func(text string) string { return artifact.RefOf([]byte(text)).Digest.String() }
	files := map[string]string{
		"quarantine/damaged/" + digest("stored"): "rotten secret",
		"quarantine/" + digest("garbled"):        "garbled secret",
	}
	files["quarantine/"+digest("garbled")+".json"] = `{"reason": "example.com/m@v1.0.1 zip from a source: it is no zip"}`
	for text, mv := range map[string]string{"secret": "example.com/M@v1.0.1", "kept": "example.com/m@v1.0.10"} {
		for _, dir := range []string{"quarantine/", "quarantine/damaged/", "unproven/", "trash/" + digest(text)[:2] + "/"} {
			files[dir+digest(text)] = zipOf(mv, text)
		}
	}
	for name, text := range files {
		name = filepath.Join(s.store.Dir(), name)
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	c := &Copies{Caches: []Cache{busyCache{}}, Removals: func(context.Context) ([]artifact.Removal, error) {
		return []artifact.Removal{{Module: module.Version{Path: "example.com/m", Version: "v1.0.1"}}}, nil
	}}
	if err := c.erase(t.Context(), s.store, drop); err != nil || c.left.Load() != 1 {
		t.Errorf("erase: %v, with %d copies left; want that of the cache", err, c.left.Load())
	}
	var left []string
	err := filepath.WalkDir(s.store.Dir(), func(name string, _ fs.DirEntry, err error) error {
		if b, _ := os.ReadFile(name); len(b) > 0 {
			left = append(left, string(b))
		}
		return err
	})
	if want := slices.Repeat([]string{zipOf("example.com/m@v1.0.10", "kept")}, 4); err != nil || !slices.Equal(left, want) {
		t.Errorf("left: %q, %v; want %q", left, err, want)
	}
}
