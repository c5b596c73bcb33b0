package backup

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

func wantOnlyOlderArchived(t *testing.T, rep Report, generation string) {
	t.Helper()
	var out strings.Builder
	must(t, rep.Print(&out))
	isNamed := strings.Contains(out.String(), "archived older") && strings.Contains(out.String(), generation)
	if !isNamed || len(rep.Archived)+len(rep.Healed) > 0 {
		t.Errorf("want a complete backup that names %s as archived, got:\n%s", generation, &out)
	}
}

func TestBackupWithArchivedManifests(t *testing.T) {
	t.Parallel()
	v := vault{Memory: &buckettest.Memory{KeepsArchived: true}, s: newStopped(t, 3, "package m\n", "package m\n")}
	first := v.backup(Options{}).Generation
	v.Archive(generationFile(first, "catalog.db"))
	second := v.backup(Options{}).Generation
	v.Set(generationFile(first, "catalog.db"), v.Bytes(generationFile(first, "catalog.db")))

	v.Archive(generationFile(second, manifestName))
	if _, err := Restore(t.Context(), v.options()); !errors.Is(err, bucket.ErrArchived) {
		t.Errorf("with the newest manifest archived: Restore = %v, want ErrArchived", err)
	}

	manifest := generationFile(first, manifestName)
	original := v.Bytes(manifest)
	foreign, err := parseManifest(original)
	must(t, err)
	foreign.Point.Cluster = "other"
	text, err := foreign.encode()
	must(t, err)
	v.Set(manifest, text)
	_, err = v.try(Options{})
	wantError(t, err, "has backups of cluster other")
	v.Set(manifest, original)

	stale := maker{source: &Source{Stale: "no quorum"}}
	c := &checkedCatalog{}
	c.manifest, err = parseManifest(original)
	must(t, err)
	wantError(t, stale.writeDir(t.Context(), bucketDir{store: v.Memory}, t.TempDir(), c, 0), "may be behind")

	third := v.backup(Options{})
	wantOnlyOlderArchived(t, third, second)
	again := v.backup(Options{Keep: 1})
	wantOnlyOlderArchived(t, again, second)
	if third.Unchanged || !again.Unchanged || !slices.Equal(again.Removed, []string{first}) {
		t.Errorf("got %+v, then %+v, want one new generation, and only %s removed", third, again, first)
	}
	v.restores("")

	v.Archive(generationFile(third.Generation, manifestName))
	_, err = v.try(Options{Keep: 1})
	wantError(t, err, "which cluster owns")

	v.Set(generationFile(second, manifestName), v.Bytes(generationFile(second, manifestName)))
	v.restores(second)
}
