package storedtest

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Paths implements [stored.Node].
func (f *Fake) Paths(_ context.Context, prefix string, limit int) (paths []string, _ error) {
	for _, mv := range f.All() {
		if strings.HasPrefix(mv.Path, prefix) && !f.lookup(mv).Upstream {
			paths = append(paths, mv.Path)
		}
	}

	paths = slices.Compact(paths)
	return paths[:min(len(paths), limit)], nil
}

// Removed implements [stored.Node].
func (f *Fake) Removed(context.Context) map[module.Version]bool {
	removed := map[module.Version]bool{}
	for _, mv := range f.All() {
		if errors.As(f.lookup(mv).Refusal, new(*artifact.RemovedError)) {
			removed[mv] = true
		}
	}
	return removed
}

// StoredAt implements [stored.Node].
func (f *Fake) StoredAt(context.Context, module.Version) time.Time { return Released }

// FetchInfo implements [stored.Node].
func (f *Fake) FetchInfo(context.Context, module.Version) error { return artifact.ErrOffline }

// Query implements [stored.Node].
func (f *Fake) Query(r *http.Request, query module.Version) (string, error) {
	for _, mv := range f.All() {
		if mv.Path == query.Path && f.lookup(mv).Branch == query.Version {
			return mv.Version, f.MayRead(r, mv.Path)
		}
	}
	return "", artifact.NotExist("%s: not found", query)
}

// AllVersions implements [stored.Node].
func (f *Fake) AllVersions(_ context.Context, path string) (versions []string, _ error) {
	for _, mv := range f.All() {
		if mv.Path == path && !f.lookup(mv).Upstream {
			versions = append(versions, mv.Version)
		}
	}
	return versions, nil
}

// Provenance reports that no version was uploaded.
func (f *Fake) Provenance(context.Context, module.Version) (none artifact.Provenance) { return none }
