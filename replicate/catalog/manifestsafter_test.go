package catalog

import (
	"slices"
	"testing"

	"golang.org/x/mod/module"
)

// machineWithVersions returns a catalog with count versions of as many modules.
func machineWithVersions(t testing.TB, count int) *machine {
	m, all := datedMachine(t, firstLevel, count)
	for batch := range slices.Chunk(all, 2000) {
		err := m.catalog.Update(func(tx Tx) error {
			for _, p := range batch {
				if _, err := tx.putManifest(p.Manifest, true); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return m
}

func versionsAfter(t testing.TB, m *machine, after module.Version) (versions []module.Version) {
	for man, err := range m.catalog.ManifestsAfter(t.Context(), after) {
		if err != nil {
			t.Fatal(err)
		}
		versions = append(versions, man.Module)
	}
	return versions
}

func TestManifestsAfterContinuesAtCursor(t *testing.T) {
	const count = rowsPerPage + 10
	m := machineWithVersions(t, count)
	all := versionsAfter(t, m, module.Version{})
	if len(all) != count {
		t.Fatalf("got %d versions, want %d", len(all), count)
	}

	for _, i := range []int{0, rowsPerPage, count - 1} {
		if got, want := versionsAfter(t, m, all[i]), all[i+1:]; !slices.Equal(got, want) {
			t.Errorf("after %s: got %v, want %v", all[i], got, want)
		}
	}
}

func BenchmarkListManifests(b *testing.B) {
	m := machineWithVersions(b, 100_000)
	for b.Loop() {
		versionsAfter(b, m, module.Version{})
	}
}
