package backup

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"modmirror/sumdb"
)

// Records are checked in batches. Damage must still be found, and blamed on the right versions.
func TestDamagedTileIsFoundAmongIntactOnes(t *testing.T) {
	s := newStopped(t, 3, "package m\n", "package m\n")
	s.grow(300) // m3 to m7, in the second tile
	s.grow(600)
	s.grow(900)
	backup := s.backupTo("backup")

	tileIn := func(dir string) string { return filepath.Join(sumdb.TilesDir(dir, s.db.Name()), "tile/8/0/001") }
	intact, err := os.ReadFile(tileIn(s.dir))
	must(t, err)
	rotten := slices.Clone(intact)
	rotten[0] ^= 1
	hashes := rotten[:len(rotten)-sha256.Size]
	sum := sha256.Sum256(hashes)

	for name, file := range map[string][]byte{
		"missing":                   nil,
		"rotten":                    rotten,
		"wrong with a new checksum": slices.Concat(hashes, sum[:]),
	} {
		t.Run(name, func(t *testing.T) {
			for _, dir := range []string{s.dir, backup} {
				must(t, os.RemoveAll(tileIn(dir)))
				if file != nil {
					must(t, os.WriteFile(tileIn(dir), file, 0o600))
				}
			}

			report, err := Fsck(t.Context(), s.dir, nil)
			must(t, err)
			problems := strings.Join(report.Problems, "\n")
			for i := range *s.number {
				version := publicVersion(fmt.Sprint("m", i)).String()
				if got, want := strings.Contains(problems, version), i >= 3 && i <= 7; got != want {
					t.Errorf("fsck names %s: %v, want %v:\n%s", version, got, want, problems)
				}
			}
			if report.Records != *s.number {
				t.Errorf("fsck has checked %d records, want %d", report.Records, *s.number)
			}

			if _, err := s.restore(backup, t.TempDir()); err == nil || !strings.Contains(err.Error(), "tile") {
				t.Errorf("restore: got %v, want a refusal of the tile", err)
			}
		})
	}
}
