package backup

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
	"modmirror/replicate"
)

// shrink drops the zip of the first module, removes the second, and deletes both zips.
func (s stopped) shrink() {
	s.t.Helper()
	ctx := s.t.Context()
	n, errNode := replicate.Open(ctx, replicate.Config{Dir: s.dir})
	blobs, errStore := store.Open(s.dir)
	if err := errors.Join(errNode, errStore); err != nil {
		s.t.Fatal(err)
	}
	room := n.Retention
	_, err := room.Remove(ctx, artifact.Removal{Module: module.Version{Path: "example.com/m1", Version: "v1.0.0"}, Time: time.Now().UTC(), By: "root", Reason: "malware"})
	err = errors.Join(err, room.Drop(ctx, artifact.StoredZip{Module: module.Version{Path: "example.com/m0", Version: "v1.0.0"}, Used: time.Now().Add(time.Hour)}))
	for z, errRead := range room.Dropped(ctx) {
		err = errors.Join(err, errRead, blobs.Remove(z.Ref.Digest))
	}
	if err := errors.Join(err, blobs.Close(), n.Close()); err != nil {
		s.t.Fatal(err)
	}
}

// Each generation restores the zips that were stored at its time. A rebuilt pack lacks the dropped
// zips, and the report says so.
func TestBackupsAfterDrops(t *testing.T) {
	t.Parallel()
	s := newStopped(t, 3, "package m\n", "package m\n")
	public, private := keys(t)
	plain, tar, sealed := filepath.Join(t.TempDir(), "plain"), filepath.Join(t.TempDir(), "b.tar"), filepath.Join(t.TempDir(), "sealed")
	backup := func(to string) Report {
		t.Helper()
		if to != sealed {
			return s.backup(to, func(c *replicate.Catalog) (*Source, error) { return FromStopped(t.Context(), s.dir, c) })
		}
		rep, err := s.backupEncrypted(Options{To: to}, public)
		if err != nil {
			t.Fatal(err)
		}
		return rep
	}
	restores := func(rep Report, zips int) {
		t.Helper()
		if got, err := s.restoreEncrypted(rep.Destination, rep.Generation, private); err != nil || got.Manifests != 3 || got.Blobs != zips {
			t.Errorf("restore of %s %s: %+v, %v; want 3 versions and %d zips", rep.Destination, rep.Generation, got, err, zips)
		}
	}
	oldPlain, oldSealed := backup(plain), backup(sealed)
	s.shrink()
	for _, to := range []string{plain, tar, sealed} {
		restores(backup(to), 1)
	}
	restores(oldPlain, 3)
	restores(oldSealed, 3)

	packs, _ := filepath.Glob(filepath.Join(sealed, packsDir, "*"))
	if err := os.Remove(packs[0]); err != nil {
		t.Fatal(err)
	}
	mended := backup(sealed)
	restores(mended, 1)
	for generation, want := range map[string]bool{oldSealed.Generation: true, mended.Generation: false} {
		if slices.ContainsFunc(mended.Healed, func(line string) bool { return strings.Contains(line, generation) }) != want {
			t.Errorf("report %q: want a warning about %s: %v", mended.Healed, generation, want)
		}
	}
}
