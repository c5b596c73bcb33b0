package catalog

import (
	"errors"
	"math"
	"testing"

	"go.etcd.io/bbolt"

	"modmirror/mirror/artifact"
	"modmirror/replicate/replicatetest"
)

// The catalog remembers the newest tree head between writes.
func TestLatestTreeHeadIsNeverStale(t *testing.T) {
	t.Parallel()
	db := records(t, 4)
	growTo3 := HeadCommand{Database: db.Name, Note: db.Head(3), Base: 2, Proof: db.Prove(3, 2)}

	wantHead := func(t *testing.T, m *machine, db *replicatetest.Database, want int64) {
		t.Helper()
		note, err := m.catalog.TreeHead(t.Context(), db.Name, math.MaxInt64)
		if err != nil {
			t.Fatal(err)
		}
		if got := treeOf(t, db, note); got != want {
			t.Errorf("the newest head of %s has %d records, want %d", db.Name, got, want)
		}
	}
	withHeadOf2 := func(t *testing.T) *machine {
		m := newMachine(t)
		m.apply(ClusterCommand{"one"}, TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(2)})
		wantHead(t, m, db, 2)
		return m
	}

	t.Run("a read during the commit of a newer head", func(t *testing.T) {
		m := withHeadOf2(t)
		m.catalog.BeforeCommit = func() error {
			wantHead(t, m, db, 2)
			return nil
		}
		m.apply(growTo3)
		wantHead(t, m, db, 3)
	})

	t.Run("a read between a commit and the end of its write", func(t *testing.T) {
		m := withHeadOf2(t)
		defer m.catalog.lockForWriting()()
		wantHead(t, m, db, 2)

		if err := m.catalog.db.Update(func(tx *bbolt.Tx) error {
			tree, err := artifact.OpenTreeHead(verifierOf(t, db), growTo3.Note)
			if err != nil {
				return err
			}
			return newTx(tx).checksums().putHead(db.Name, headRow{Tree: tree, note: growTo3.Note})
		}); err != nil {
			t.Fatal(err)
		}
		wantHead(t, m, db, 3)
	})

	t.Run("a snapshot replaces the file", func(t *testing.T) {
		m, leader := withHeadOf2(t), withHeadOf2(t)
		leader.apply(growTo3)
		path, err := m.receive(leader.sent(), uint64(leader.at()))
		if err != nil {
			t.Fatal(err)
		}
		if err := m.catalog.Replace(path); err != nil {
			t.Fatal(err)
		}
		wantHead(t, m, db, 3)
	})

	t.Run("two databases", func(t *testing.T) {
		m, other := withHeadOf2(t), replicatetest.NewDatabase(t, "sum.example.com")
		other.Add("x\n")
		m.apply(TrustCommand{other.Key}, HeadCommand{Database: other.Name, Note: other.Head(1)})
		wantHead(t, m, db, 2)
		wantHead(t, m, other, 1)
	})

	t.Run("the catalog diverges", func(t *testing.T) {
		m, want := withHeadOf2(t), errors.New("diverged")
		m.catalog.Diverge(want)
		if _, err := m.catalog.TreeHead(t.Context(), db.Name, math.MaxInt64); !errors.Is(err, want) {
			t.Errorf("TreeHead() = %v, want %v", err, want)
		}
	})

	t.Run("the catalog is closed", func(t *testing.T) {
		m := withHeadOf2(t)
		if err := m.catalog.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := m.catalog.TreeHead(t.Context(), db.Name, math.MaxInt64); !errors.Is(err, errClosed) {
			t.Errorf("TreeHead() = %v, want %v", err, errClosed)
		}
	})
}
