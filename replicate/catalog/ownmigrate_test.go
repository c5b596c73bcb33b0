package catalog

import (
	"fmt"
	"slices"
	"testing"

	"modmirror/mirror/artifact"
)

// newLegacyFixture has a private record and then n legacy ones, at the last level that writes them.
// One more public version is not in the log.
func newLegacyFixture(t *testing.T, n int) *ownFixture {
	f := newOwnFixture(t, n+1)
	f.log("v1.0.0")

	commands := []Command{LevelCommand{sourceLineLevel - 1, "ID1"}}
	for i := range n {
		commands = append(commands, f.lookUp(i))
	}
	f.expect(nil, commands...)
	return f
}

// wantReplaced checks the records of the first n public versions, and the whole catalog.
func (f *ownFixture) wantReplaced(t *testing.T, n int) {
	t.Helper()
	for _, p := range f.public[:n] {
		m, r := p.Manifest.Module, p.Manifest.Record
		first, err := f.catalog.Own().Find(t.Context(), m)
		if err != nil || !first.IsLegacy() {
			t.Fatalf("Find(%s) = %+v, %v, want the legacy record", m, first, err)
		}

		want := fmt.Sprintf("%s%s %s/modmirror.source sum.example.org:%d:%d\n",
			r.Text, m.Path, m.Version, r.ID, r.TreeSize)
		if got, err := f.catalog.Own().FindReplacement(t.Context(), m); err != nil || string(got.Text()) != want {
			t.Fatalf("FindReplacement(%s) = %q, %v, want %q", m, got.Text(), err, want)
		}
	}

	if got := problems(t, f.machine); len(got) > 0 {
		t.Errorf("Fsck says %q", got)
	}
}

func TestMigrationReplacesEachLegacyRecordOnce(t *testing.T) {
	t.Parallel()
	const n = maxMigrate + 30
	f := newLegacyFixture(t, n)
	headBefore := f.head(n+1, "")
	f.expect(ErrInvalid, MigrateCommand{0, 2})

	f.expect(nil, LevelCommand{sourceLineLevel, "ID1"}, f.lookUp(n), MigrateCommand{7, 8}, MigrateCommand{7, 8})
	f.expect(ErrInvalid, MigrateCommand{0, n}, MigrateCommand{n, n + 2})
	if st := f.state(); st.Size != n+3 || st.Migrated != 0 || st.LegacyEnd != n+1 {
		t.Fatalf("after a new version and one replacement: %+v", st)
	}

	for range 2 {
		next, err := f.catalog.Own().NextMigration(t.Context())
		f.check(err)
		f.expect(nil, next, next, MigrateCommand{0, 3}) // a former leader's commands may arrive late
	}
	if st := f.state(); st.Size != 2*n+2 || st.Migrated != st.LegacyEnd {
		t.Fatalf("at the end: %+v, want %d records and nothing left", st, 2*n+2)
	}

	f.expect(nil, headBefore)
	f.wantReplaced(t, n)
}

func TestLogKeepsItsFormatBelowSourceLineLevel(t *testing.T) {
	t.Parallel()
	f := newLegacyFixture(t, 1)

	f.check(f.catalog.View(func(tx Tx) error {
		want := appendChecksum(keyLogMeta, appendInts(nil, 2, 0, 0))
		if got := tx.get(bucketLog, keyLogMeta); !slices.Equal(got, want) {
			t.Errorf("the log's metadata is %x, want %x", got, want)
		}
		return nil
	}))

	records, err := f.catalog.Own().Records(t.Context(), 1, 1)
	f.check(err)
	records[0].ID, records[0].Source.GoSumForm = 2, true
	f.expect(ErrInvalid, AdoptCommand{records})
}

func TestRestoredLogAdoptsBeforeItMigrates(t *testing.T) {
	t.Parallel()
	f := newLegacyFixture(t, 2)
	f.expect(nil, LevelCommand{sourceLineLevel, "ID1"}, f.savedHead(3, 1))
	f.restore()
	f.expect(artifact.ErrUnavailable, MigrateCommand{0, 3})

	records, err := f.catalog.Own().Records(t.Context(), 2, 1)
	f.check(err)
	records[0].ID, records[0].Source.GoSumForm = 3, true
	f.expect(nil, AdoptCommand{records})

	f.expect(nil, f.savedHead(4, 2), MigrateCommand{0, 3})
	if got := f.state().Size; got != 5 {
		t.Errorf("the log has %d records, want 5", got)
	}
	f.wantReplaced(t, 2)
}
