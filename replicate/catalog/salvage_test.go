package catalog

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

func TestSalvageNamesTheVersionsOfALostPage(t *testing.T) {
	const count = 150
	m := machineWithVersions(t, count)
	all := versionsAfter(t, m, module.Version{})
	intact, err := os.ReadFile(m.catalog.path)
	if err != nil {
		t.Fatal(err)
	}

	// bbolt enlarges the file far beyond its last page.
	pageSize := os.Getpagesize()
	intact = intact[:min(len(intact), (len(bytes.TrimRight(intact, "\x00"))/pageSize+2)*pageSize)]

	path := filepath.Join(t.TempDir(), Name)
	pagesWithVersions := 0
	for start := metaPageCount * pageSize; start < len(intact); start += pageSize {
		file := bytes.Clone(intact)
		clear(file[start : start+pageSize])
		if bytes.Equal(file, intact) {
			continue
		}
		if err := os.WriteFile(path, file, 0o600); err != nil {
			t.Fatal(err)
		}
		c := New(path, nil)
		if c.Open(openReadOnly) != nil {
			continue // the page is one of those that every read needs
		}

		names, err := c.Salvage().Versions(t.Context())
		if err != nil || !slices.Equal(names, all) {
			t.Errorf("without page %d: got %d versions and %v, want all %d", start/pageSize, len(names), err, count)
		}
		lost := 0
		for _, mv := range names {
			if _, _, err := c.Salvage().Manifest(t.Context(), mv); errors.Is(err, artifact.ErrDamaged) {
				lost++
			} else if err != nil {
				t.Errorf("without page %d: %s: got %v, want damage", start/pageSize, mv, err)
			}
		}
		if lost > count/10 {
			t.Errorf("without page %d: %d versions are lost, want only those of that page", start/pageSize, lost)
		}
		pagesWithVersions += min(lost, 1)

		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if pagesWithVersions == 0 {
		t.Error("no lost page had versions")
	}
}
