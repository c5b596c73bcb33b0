package web

import (
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// The dashboard and the status count only zips, and the front page must show the same size.
func TestStoredSizeCountsOnlyZips(t *testing.T) {
	a := arrivals{public: map[string]*trackedModule{}}
	file := artifact.RefOf([]byte("12345"))

	for _, step := range []struct {
		name, version  string
		zip            artifact.Ref
		versions, zips int
	}{
		{"a go.mod", "v1.0.0", artifact.Ref{}, 1, 0},
		{"its zip", "v1.0.0", file, 1, 1},
		{"another version", "v1.1.0", file, 2, 2},
		{"an eviction", "v1.0.0", artifact.Ref{}, 2, 1},
	} {
		mv := module.Version{Path: "a.org/a", Version: step.version}
		a.add(artifact.Change{Manifest: artifact.Manifest{Module: mv, Mod: file, Zip: step.zip}})

		got := a.public[mv.Path].arrival
		if got.versions != step.versions || got.zips != step.zips || got.bytes != int64(step.zips)*file.Size {
			t.Errorf("after %s: got %d versions, %d zips and %d bytes, want %d versions and %d zips of 5 bytes",
				step.name, got.versions, got.zips, got.bytes, step.versions, step.zips)
		}
	}
}
