package backup

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"modmirror/replicate/catalog"
)

// damagedBackup returns a backup of s in which every zip is damaged.
func (s stopped) damagedBackup() string {
	from := s.backupTo("backup")
	zips, err := filepath.Glob(filepath.Join(from, "blobs/sha256/*/*"))
	must(s.t, err)

	for _, path := range zips {
		zip, err := os.ReadFile(path)
		must(s.t, err)
		zip[40]++
		must(s.t, os.Remove(path))
		must(s.t, os.WriteFile(path, zip, 0o600))
	}
	return from
}

func TestDrillOfDamagedZipNamesTheRepair(t *testing.T) {
	s := newStopped(t, 1, "package m\n", "package m\n")
	o := s.restoreOptions(s.damagedBackup(), "")
	o.Reason = "accepts only the loss of a checksum database"

	_, err := Drill(t.Context(), o, t.TempDir(), noMirror)
	wantError(t, err, "modmirror backup --verify")
}

func TestRestoreOfDamagedPrivateZip(t *testing.T) {
	s := newStopped(t, 1, "package m\n", "package m\n")
	private := s.addPrivate()
	refused := func(t *testing.T) RestoreOptions {
		o := s.restoreOptions(s.damagedBackup(), t.TempDir())
		_, err := Restore(t.Context(), o)
		wantError(t, err, "accept the loss with --force-older-head")
		return o
	}

	t.Run("the operator finds another copy", func(t *testing.T) {
		o, file := refused(t), blobFile(private.Zip.Digest)
		zip, err := os.ReadFile(filepath.Join(s.dir, file))
		must(t, err)
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(o.Dir, file)), 0o700))
		must(t, os.WriteFile(filepath.Join(o.Dir, file), zip, 0o600))

		if rep, err := Restore(t.Context(), o); err != nil || len(rep.Damaged) != 1 || len(rep.DamagedPrivate) > 0 {
			t.Errorf("got %q, %q, %v; want only the public zip to be missing", rep.Damaged, rep.DamagedPrivate, err)
		}
	})

	t.Run("the operator accepts the loss", func(t *testing.T) {
		o := refused(t)
		o.Reason = "it will be published again"
		rep, err := Restore(t.Context(), o)
		must(t, err)

		var out strings.Builder
		must(t, rep.Print(&out))
		if want := "last copy: zip of " + private.Module.String(); !strings.Contains(out.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, &out)
		}

		hasReason := func(a catalog.Audit) bool { return strings.HasPrefix(a.Reason, o.Reason) }
		if !slices.ContainsFunc(rep.audit, hasReason) {
			t.Errorf("audit entries = %+v, want one with the reason", rep.audit)
		}
	})

	t.Run("the replaced mirror has it", func(t *testing.T) {
		o := s.restoreOptions(s.damagedBackup(), s.dir)
		o.Replace = true
		if rep, err := Restore(t.Context(), o); err != nil || rep.Checked.Blobs != 2 {
			t.Errorf("got %d blobs, %v; want both", rep.Checked.Blobs, err)
		}
	})
}

func TestAdviceForLostZipNamesTheLossOfANewerHead(t *testing.T) {
	s := newStopped(t, 1, "package m\n", "package m\n")
	private := s.addPrivate()
	s.grow(10)
	o := s.restoreOptions(s.damagedBackup(), s.dir)
	o.Replace = true

	s.grow(20)
	must(t, os.Remove(filepath.Join(s.dir, blobFile(private.Zip.Digest))))
	_, err := Restore(t.Context(), o)
	wantError(t, err, "also goes back to the backup's older tree head")
}

func TestRestoreOfDamagedZipInEncryptedDirectory(t *testing.T) {
	const zips = 4
	noise := make([]byte, 150_000)
	rand.NewChaCha8([32]byte{}).Read(noise)
	s := newStopped(t, zips, string(noise), string(noise))

	public, private := keys(t)
	ids, err := ParseIdentities([]string{private})
	must(t, err)
	from := filepath.Join(t.TempDir(), "backup")
	_, err = s.backupEncrypted(Options{To: from}, public)
	must(t, err)
	packs, err := filepath.Glob(filepath.Join(from, packsDir, "*"))
	must(t, err)
	intact, err := os.ReadFile(packs[0])
	must(t, err)

	for _, tt := range []struct {
		name   string
		chunks []int
		lost   int
	}{
		{"at the start", []int{0}, 1},
		{"inside a zip", []int{3}, 1},
		{"between two zips", []int{2}, 2},
		{"in several places", []int{0, 1, 8}, 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			damaged := slices.Clone(intact)
			for _, chunk := range tt.chunks {
				damaged[chunk*ageChunk+ageChunk/2]++
			}
			must(t, os.WriteFile(packs[0], damaged, 0o600))

			o := s.restoreOptions(from, t.TempDir())
			o.Identities = ids
			rep, err := Restore(t.Context(), o)
			if err != nil || len(rep.Damaged) != tt.lost || rep.Checked.Blobs != zips-tt.lost {
				t.Errorf("got %d zips without %q, %v; want to lose %d of %d", rep.Checked.Blobs, rep.Damaged, err, tt.lost, zips)
			}

			o.Dir = ""
			_, err = Drill(t.Context(), o, t.TempDir(), noMirror)
			wantError(t, err, "modmirror backup --verify")
		})
	}
}
