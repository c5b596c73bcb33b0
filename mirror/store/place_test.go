package store

import "testing"

func TestPlacedBlobsSurvivePowerLossOnceSynced(t *testing.T) {
	dir := t.TempDir()
	s, d := openUnsafe(t, dir)
	drafts, refs := pulledDrafts(t, s, 20)
	for _, draft := range drafts {
		if err := draft.Place(); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.SyncPlaced(refs); err != nil {
		t.Fatal(err)
	}

	d.cut(t, true)
	s.Close()

	s = openTestStore(t, dir)
	for _, r := range refs {
		if err := s.Verify(t.Context(), r); err != nil {
			t.Error(err)
		}
	}
}
