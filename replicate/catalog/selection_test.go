package catalog

import (
	"bytes"
	"maps"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

func anyModule(module.Version) bool { return true }

// wantFirstStored checks the selected paths and their days. An empty day stands for the zero time.
func wantFirstStored(t *testing.T, m *machine, s Selection, want map[string]string) {
	t.Helper()
	got := map[string]string{}
	for found, err := range m.catalog.Select(t.Context(), s) {
		if err != nil {
			t.Fatal(err)
		}

		got[found.Module.Path] = ""
		if !found.FirstStored.IsZero() {
			got[found.Module.Path] = found.FirstStored.Format("Jan 2")
		}
	}

	if !maps.Equal(got, want) {
		t.Errorf("Select(after %q, since %s) = %q, want %q", s.After, s.Since.Format(time.DateOnly), got, want)
	}
}

func january(day int) time.Time { return time.Date(2030, 1, day, 0, 0, 0, 0, time.UTC) }

func TestSelectDatesAVersionByItsFirstFile(t *testing.T) {
	t.Parallel()
	m, p := datedMachine(t, clockLevel, 3)
	withoutZip := func(p artifact.Publication) Command {
		p.Manifest.Zip = artifact.Ref{}
		return PublishCommand{p}
	}
	m.apply(ClockCommand{january(1).UnixMicro()}, withoutZip(p[0]))
	m.apply(ClockCommand{january(10).UnixMicro()}, withoutZip(p[1]))
	m.apply(ClockCommand{january(12).UnixMicro()}, PublishCommand{p[0]}, PublishCommand{p[1]}, PublishCommand{p[2]})

	s := Selection{Wanted: anyModule, Since: january(5), Now: january(20)}
	wantFirstStored(t, m, s, map[string]string{"example.com/m1": "Jan 10", "example.com/m2": "Jan 12"})

	s.After = p[1].Manifest.Module
	wantFirstStored(t, m, s, map[string]string{"example.com/m2": "Jan 12"})

	s.After, s.Wanted = module.Version{}, func(mv module.Version) bool { return mv.Path != "example.com/m2" }
	wantFirstStored(t, m, s, map[string]string{"example.com/m1": "Jan 10"})

	s.Since = january(13)
	wantFirstStored(t, m, s, nil)

	s.Since = time.Time{}
	wantFirstStored(t, m, s, map[string]string{"example.com/m0": "", "example.com/m1": ""})
}

func TestSelectKeepsAVersionWithoutATimeIfItMayBeNew(t *testing.T) {
	t.Parallel()
	m, p := datedMachine(t, firstLevel, 2)
	m.apply(PublishCommand{p[0]}, LevelCommand{clockLevel, "ID1"})
	m.apply(ClockCommand{january(10).UnixMicro()}, PublishCommand{p[1]})

	s := Selection{Wanted: anyModule, Since: january(5), Now: january(20)}
	wantFirstStored(t, m, s, map[string]string{"example.com/m0": "", "example.com/m1": "Jan 10"})

	s.Since = january(11)
	wantFirstStored(t, m, s, nil)
}

func TestSelectCorrectsATimeInTheFuture(t *testing.T) {
	t.Parallel()
	m, p := datedMachine(t, correctionLevel, 1)
	m.apply(ClockCommand{january(300).UnixMicro()}, PublishCommand{p[0]}, CorrectionCommand{january(10).UnixMicro()})

	s := Selection{Wanted: anyModule, Since: january(5), Now: january(20)}
	wantFirstStored(t, m, s, map[string]string{"example.com/m0": "Jan 10"})

	s.Since = january(11)
	wantFirstStored(t, m, s, nil)
}

func TestOnlyAModuleOfATrustedDatabaseBeginsPublic(t *testing.T) {
	t.Parallel()
	m, want := privateMachine(t), map[string]bool{"a.example/absent": false}
	for man, err := range m.catalog.Manifests(t.Context()) {
		if err != nil {
			t.Fatal(err)
		}
		want[man.Module.Path] = !man.Record.IsOwn()
	}
	if len(want) < 3 {
		t.Fatalf("the catalog has %v, want a public and a private module", want)
	}

	for path, isPublic := range want {
		if got := m.catalog.BeginsPublic(path); got != isPublic {
			t.Errorf("BeginsPublic(%q) = %v, want %v", path, got, isPublic)
		}
	}
}

func TestDamageMakesNoPrivateModuleBeginPublic(t *testing.T) {
	t.Parallel()
	m := privateMachine(t)
	first := module.Version{Path: "corp.example.com/p", Version: "v1.0.0"}

	var damages [][]byte
	m.mustUpdate(func(tx Tx) error {
		row := tx.get(bucketManifests, moduleKey(first))
		_, database := startOfRow(row)
		for i := range bytes.Index(row, database) + len(database) {
			flipped := bytes.Clone(row)
			flipped[i] ^= 1
			damages = append(damages, flipped, bytes.Clone(row[:i]))
		}

		// A damaged key or page can put the row of any other version in its place.
		return tx.eachRow(bucketManifests, func(_, other []byte) error {
			damages = append(damages, bytes.Clone(other))
			return nil
		})
	})

	for _, row := range damages {
		m.mustUpdate(func(tx Tx) error { return tx.bucket(bucketManifests).Put(moduleKey(first), row) })
		if m.catalog.BeginsPublic(first.Path) {
			t.Errorf("the private module begins public with the row %.80q", row)
		}
	}
}
