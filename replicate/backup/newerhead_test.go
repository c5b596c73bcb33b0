package backup

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/sumdb"
)

// backUpAt grows the checksum database to this many records, and returns the options for restoring
// a backup of that state over the mirror.
func (s stopped) backUpAt(records int) RestoreOptions {
	s.grow(records)
	dir := filepath.Join(s.t.TempDir(), "backup")
	s.backup(dir, func(c *replicate.Catalog) (*Source, error) { return FromStopped(s.t.Context(), s.dir, c) })

	o := s.restoreOptions(dir, s.dir)
	o.Replace = true
	return o
}

func (s stopped) newestHead() (head catalog.KeptHead) {
	c, err := OpenCatalog(s.dir)
	must(s.t, err)
	defer c.Close()

	must(s.t, c.Read(s.t.Context(), func(tx catalog.Tx) error {
		head, err = tx.HeadToKeep(s.db.Name())
		return err
	}))
	return head
}

func TestReplaceKeepsNewerPublicHead(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		older, newer int
		isResumed    bool
	}{{10, 20, false}, {256, 512, false}, {300, 1000, false}, {300, 1000, true}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			s := newStopped(t, 1, "package m\n", "package m\n")
			o := s.backUpAt(c.older)
			s.grow(c.newer)
			want := s.newestHead()
			if c.isResumed {
				r := newRestore(o)
				note, err := r.loadNote(t.Context())
				must(t, err)
				must(t, r.moveAside(note))
			}

			_, err := Restore(t.Context(), o)
			must(t, err)

			got := s.newestHead()
			if string(got.Note) != string(want.Note) || got.Committed.Sub(want.Committed).Abs() > time.Microsecond {
				t.Errorf("got the head %q of %v, want %q of %v", got.Note, got.Committed, want.Note, want.Committed)
			}
			if report, err := Fsck(t.Context(), s.dir, io.Discard); err != nil || len(report.Problems) > 0 {
				t.Errorf("Fsck() = %q, %v, want all tiles of the newer tree", report.Problems, err)
			}
		})
	}
}

func TestReplaceKeepsNoUnprovenNewerHead(t *testing.T) {
	t.Parallel()
	s := newStopped(t, 1, "package m\n", "package m\n")
	o := s.backUpAt(10)

	t.Run("no tiles", func(t *testing.T) {
		s.grow(20)
		must(t, os.RemoveAll(sumdb.TilesDir(s.dir, s.db.Name())))
		report, err := Restore(t.Context(), o)
		if err != nil || !strings.Contains(fmt.Sprint(report.Older), "the newer head cannot be kept") {
			t.Errorf("got the rollbacks %q, %v; want the newer head among them", report.Older, err)
		}
	})
	t.Run("another history", func(t *testing.T) {
		forked := stopped{t, t.TempDir(), s.db.Fork(1), new(100), new(int64), new([]artifact.Record)}
		forked.grow(30)
		o.Dir = forked.dir
		_, err := Restore(t.Context(), o)
		wantError(t, err, "contradicts the backup's head")
	})
}
