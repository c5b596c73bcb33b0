package tend

import (
	"errors"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/replicate"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
)

// restoreWithOrphans is like restore, and records the later zips as "modmirror restore" does.
func (s *site) restoreWithOrphans(at time.Time, later ...zip) *site {
	var orphans []catalog.OrphanedZip
	for _, z := range later {
		orphans = append(orphans, catalog.OrphanedZip{Module: z.module, Digest: z.Manifest.Zip.Digest})
	}

	dir := s.TempDir()
	path := filepath.Join(dir, "restored")
	_, err := continuous.WriteCatalog(s.Context(), s.bucket, at, path)
	s.must(errors.Join(err, catalog.AddOrphanedZips(path, orphans), replicate.NoteRestore(dir, "test")))
	_, err = replicate.Refound(dir, path)
	s.must(err)
	return openSite(s.T, s.bucket, dir)
}

func TestRemovalErasesZipFromAfterTheRestorePoint(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	run(t, func(old *site) {
		old.publish("first")
		at := time.Now()
		pass(soon)
		secret, trashed, stays := old.publish("secret"), old.publish("trashed"), old.publish("stays")
		old.remove(trashed)
		pass(soon)
		old.stop()

		s := old.restoreWithOrphans(at, secret, trashed, stays)
		pass(time.Minute)
		s.want(secret, "blobs")

		for _, z := range []zip{secret, trashed} {
			s.remove(z)
			e, err := s.maintainer.AwaitErasure(s.Context(), []module.Version{z.module})
			s.must(err)
			s.want(z, "trash")
			if e == nil || !slices.Equal(e.Trash, []string{z.trash}) {
				s.Errorf("the erasure of %s is %+v, want its copy in the trash", z.module, e)
			}
		}

		pass(trashKeep + sweepEvery)
		s.want(secret, "")
		s.want(trashed, "")
		s.want(stays, "blobs")
	})
}
