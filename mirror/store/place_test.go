package store

import (
	"errors"
	"testing"
)

// After a power failure at any step of a batch, no blob is partial. If SyncPlaced has returned nil,
// all blobs exist.
func TestPlacedBlobsSurvivePowerLossOnceSynced(t *testing.T) {
	for _, undo := range []bool{false, true} {
		for budget, synced := 1, false; !synced; budget++ {
			dir := t.TempDir()
			s, d := openUnsafe(t, dir)
			drafts, refs := pulledDrafts(t, s, 3)
			d.note(func() { d.budget = d.steps + budget })

			synced = errors.Join(drafts[0].Place(), drafts[1].Place(), drafts[2].Place(), s.SyncPlaced()) == nil
			d.cut(t, undo)
			s.Close()

			s = openTestStore(t, dir)
			for _, r := range refs {
				err := s.Verify(t.Context(), r)
				if err != nil && (synced || !s.isAbsent(blobName(r.Digest))) {
					t.Errorf("power lost before step %d, undo %v: %v", budget, undo, err)
				}
			}
			s.Close()
		}
	}
}

// A process is killed after Place. The next one finds the blob, and must still fsync its directory.
func TestSyncPlacedCoversAnEarlierProcess(t *testing.T) {
	dir := t.TempDir()
	killed, before := openUnsafe(t, dir)
	drafts, refs := pulledDrafts(t, killed, 1)
	if err := errors.Join(drafts[0].Place(), killed.Close()); err != nil {
		t.Fatal(err)
	}

	s, d := openUnsafe(t, dir)
	d.note(func() { d.renames = before.renames })
	if err := s.SyncPlaced(); err != nil {
		t.Fatal(err)
	}
	d.cut(t, true)

	if !s.Has(refs[0]) {
		t.Error("the blob is gone after a power failure")
	}
}
