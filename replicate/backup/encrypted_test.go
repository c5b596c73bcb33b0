package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/replicate"
)

// keys generates a key pair, and returns the public key and the file with the private key.
func keys(t *testing.T) (public, file string) {
	t.Helper()
	id, err := age.GenerateX25519Identity() //lint:ignore SA1019 operators have such keys
	if err != nil {
		t.Fatal(err)
	}
	file = filepath.Join(t.TempDir(), "key.txt")
	if err := os.WriteFile(file, []byte("# a comment\n"+id.String()+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return id.Recipient().String(), file
}

// backupEncrypted makes an encrypted backup of s as it is.
func (s stopped) backupEncrypted(o Options, recipients ...string) (Report, error) {
	s.t.Helper()
	var err error
	if o.Recipients, err = ParseRecipients(recipients); err != nil {
		s.t.Fatal(err)
	}
	c, err := OpenCatalog(s.dir)
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	from, err := FromStopped(s.t.Context(), s.dir, c)
	if err != nil {
		s.t.Fatal(err)
	}
	for i, b := range from.blobs {
		from.blobs[i] = watched{b, func() {
			if found := reveals(s.t, filepath.Dir(o.To), "example.com/m"); len(found) > 0 {
				s.t.Errorf("while the backup is made, one reads %q", found)
			}
		}}
	}
	rep, err := Make(s.t.Context(), from, o)
	return rep, errors.Join(err, from.Close())
}

// watched is a blobSource that calls look before it returns a blob.
type watched struct {
	blobSource
	look func()
}

func (w watched) Blob(ctx context.Context, ref artifact.Ref) (io.ReadCloser, error) {
	w.look()
	return w.blobSource.Blob(ctx, ref)
}

// restoreEncrypted restores an encrypted backup, and returns the report of fsck on the result.
func (s stopped) restoreEncrypted(from, generation string, identities ...string) (FsckReport, error) {
	s.t.Helper()
	ids, err := ParseIdentities(identities)
	if err != nil {
		s.t.Fatal(err)
	}
	o := s.restoreOptions(from, filepath.Join(s.t.TempDir(), "restored"))
	o.Generation, o.Identities = generation, ids
	if _, err := Restore(s.t.Context(), o); err != nil {
		return FsckReport{}, err
	}
	rep, err := Fsck(s.t.Context(), o.Dir, nil)
	if err != nil || len(rep.Problems) > 0 {
		s.t.Errorf("fsck of what was restored: %+v, %v", rep, err)
	}
	return rep, nil
}

// reveals returns the words that occur in the name or content of a file below dir.
func reveals(t *testing.T, dir string, words ...string) (found []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		for _, w := range words {
			if bytes.Contains(b, []byte(w)) || strings.Contains(path, w) {
				found = append(found, w+" in "+path)
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// Backups into one directory copy only new data, even if the checksum database grew in between.
// The key restores each generation. Without it, neither names nor contents are readable.
func TestSealedDirectory(t *testing.T) {
	defer func(size int64) { packSize = size }(packSize)
	packSize = 3000 // about ten zips
	s := newStopped(t, 40, "package m // a secret\n", "package m // a secret\n")
	public, private := keys(t)
	to := filepath.Join(t.TempDir(), "backup")
	first, err := s.backupEncrypted(Options{To: to}, public)
	if err != nil || first.NewBlobs != 40 {
		t.Fatalf("first backup: %+v, %v", first, err)
	}
	packs, err := filepath.Glob(filepath.Join(to, packsDir, "*"))
	if err != nil || len(packs) < 3 {
		t.Errorf("packs %q, %v; want several", packs, err)
	}
	if again, err := s.backupEncrypted(Options{To: to}, public); err != nil || again.NewBlobs != 0 || !again.Unchanged {
		t.Errorf("nothing new: %+v, %v", again, err)
	}

	for _, until := range []int{45, 300, 620} { // the first tile is partial, then full
		s.grow(until)
		rep, err := s.backupEncrypted(Options{To: to}, public)
		if err != nil || rep.NewBlobs != 5 {
			t.Fatalf("with %d records: %+v, %v; want 5 new blobs", until, rep, err)
		}
		if got, err := s.restoreEncrypted(to, "", private); err != nil || got.Manifests != rep.Manifest.Blobs.Files {
			t.Errorf("restore with %d records: %+v, %v", until, got, err)
		}
	}
	for range 2 { // only the tree has grown
		s.db.Grow(200)
		s.addModules(0, "", "")
		if rep, err := s.backupEncrypted(Options{To: to}, public); err != nil || rep.NewBlobs != 0 || rep.Unchanged {
			t.Errorf("no new modules: %+v, %v", rep, err)
		}
		if _, err := s.restoreEncrypted(to, "", private); err != nil {
			t.Errorf("restore without new modules: %v", err)
		}
	}
	if got, err := s.restoreEncrypted(to, first.Generation, private); err != nil || got.Manifests != 40 {
		t.Errorf("restore of the first generation: %+v, %v", got, err)
	}
	s.addPrivate()
	if rep, err := s.backupEncrypted(Options{To: to}, public); err != nil || rep.NewBlobs != 1 {
		t.Errorf("with a private module: %+v, %v", rep, err)
	}
	if got, err := s.restoreEncrypted(to, "", private); err != nil || got.Manifests != 56 || got.Records != 56 {
		t.Errorf("restore with a private module: %+v, %v", got, err)
	}
	if found := reveals(t, to, "example.com/m", "corp.example.com", "secret", "go.mod", "AGE-SECRET"); len(found) > 0 {
		t.Errorf("without the key one reads %q", found)
	}

	if _, err := s.restoreEncrypted(to, ""); !errors.Is(err, ErrUsage) || !strings.Contains(err.Error(), "--identity") {
		t.Errorf("without a key: %v", err)
	}
	other, wrong := keys(t)
	if _, err := s.restoreEncrypted(to, "", wrong); !errors.Is(err, ErrUsage) || !strings.Contains(err.Error(), "encrypted for other keys") {
		t.Errorf("with another key: %v", err)
	}
	if _, err := s.backupEncrypted(Options{To: to}, other); !errors.Is(err, ErrUsage) {
		t.Errorf("for another key into the same directory: %v", err)
	}
}

// With --verify, a backup finds damaged files without a key, and writes them again.
func TestDamagedSealedDirectory(t *testing.T) {
	defer func(size int64) { packSize = size }(packSize)
	packSize = 3000
	s := newStopped(t, 30, "package m\n", "package m\n")
	public, private := keys(t)
	to := filepath.Join(t.TempDir(), "backup")
	if _, err := s.backupEncrypted(Options{To: to}, public); err != nil {
		t.Fatal(err)
	}
	s.grow(300)
	rep, err := s.backupEncrypted(Options{To: to}, public)
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(to, "*", "*"+encryptedSuffix))
	if err != nil || len(files) < 5 {
		t.Fatalf("files %q, %v", files, err)
	}
	for i, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		b[len(b)*(i+1)/(len(files)+1)] ^= 1
		if err := os.WriteFile(file, b, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := s.restoreEncrypted(to, "", private); err == nil {
		t.Error("a damaged backup is restored")
	}
	healed, err := s.backupEncrypted(Options{To: to, Verify: true}, public)
	if err != nil || len(healed.Healed) != len(files) || healed.Generation == rep.Generation {
		t.Errorf("--verify: %+v, %v; want %d healed files and a new generation", healed, err, len(files))
	}
	if got, err := s.restoreEncrypted(to, "", private); err != nil || got.Manifests != 35 {
		t.Errorf("restore of the healed backup: %+v, %v", got, err)
	}
}

// Each backup checks that the earlier files exist and have the right size. It rebuilds the others,
// even without --verify.
func TestMissingSealedFiles(t *testing.T) {
	defer func(size int64) { packSize = size }(packSize)
	packSize = 3000
	s := newStopped(t, 30, "package m\n", "package m\n")
	public, private := keys(t)
	to := filepath.Join(t.TempDir(), "backup")
	old, err := s.backupEncrypted(Options{To: to}, public)
	if err != nil {
		t.Fatal(err)
	}
	s.db.Grow(200)
	s.addModules(0, "", "") // the last pack has tiles only
	if _, err := s.backupEncrypted(Options{To: to}, public); err != nil {
		t.Fatal(err)
	}
	cut := func(file string) error { return os.Truncate(file, 100) }
	for _, damage := range []func(string) error{os.Remove, cut} {
		for _, dir := range []string{packsDir, generationsDir} {
			files, err := filepath.Glob(filepath.Join(to, dir, "*"))
			if err != nil || len(files) < 2 {
				t.Fatalf("files %q, %v", files, err)
			}
			for _, i := range []int{len(files) - 1, 0} { // only the newest generation can be rebuilt
				if i == 0 && dir == generationsDir {
					continue
				}
				if err := damage(files[i]); err != nil {
					t.Fatal(err)
				}
				if _, err := s.restoreEncrypted(to, "", private); err == nil {
					t.Errorf("%s is missing or cut, and the backup is restored", files[i])
				}
				if rep, err := s.backupEncrypted(Options{To: to}, public); err != nil || len(rep.Healed) != 1 || rep.Unchanged != (dir == packsDir) {
					t.Errorf("%s is missing or cut: %+v, %v", files[i], rep, err)
				}
				for _, generation := range []string{old.Generation, ""} {
					if got, err := s.restoreEncrypted(to, generation, private); err != nil || got.Manifests != 30 {
						t.Errorf("restore of %q after %s was made again: %+v, %v", generation, files[i], got, err)
					}
				}
			}
		}
	}
}

// A kill or a full disk may interrupt a backup before any change to the directory. Earlier
// generations stay restorable, and the next backup completes.
func TestInterruptedSealedBackup(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	defer func(size int64, f func() error) { packSize, beforeChange = size, f }(packSize, beforeChange)
	packSize = 1500
	s := newStopped(t, 6, "package m\n", "package m\n")
	public, private := keys(t)
	base := filepath.Join(t.TempDir(), "backup")
	if err := os.Mkdir(base, 0o700); err != nil {
		t.Fatal(err)
	}
	atEachStep := func(o Options, atLeast, modules int) {
		t.Helper()
		for steps := 0; ; steps++ {
			o.To = filepath.Join(t.TempDir(), "backup")
			if err := os.CopyFS(o.To, os.DirFS(base)); err != nil {
				t.Fatal(err)
			}
			before, _ := s.restoreEncrypted(o.To, "", private)
			left, errFull := steps, errors.New("the disk is full")
			beforeChange = func() error {
				if left--; left < 0 {
					return errFull
				}
				return nil
			}
			_, err := s.backupEncrypted(o, public)
			beforeChange = func() error { return nil }
			if err == nil {
				if steps < atLeast {
					t.Errorf("a backup has %d steps, want at least %d", steps, atLeast)
				}
				return
			}
			if !errors.Is(err, errFull) {
				t.Fatalf("after %d steps: %v", steps, err)
			}
			half := filepath.Join(o.To, packsDir, "half"+encryptedSuffix+disk.TempMark+"1") // as a kill leaves it
			if err := os.WriteFile(half, []byte("x"), 0o600); err != nil {
				t.Fatal(err)
			}
			if got, err := s.restoreEncrypted(o.To, "", private); before.Manifests > 0 && (err != nil || got.Manifests < before.Manifests) {
				t.Errorf("restore after %d steps: %+v, %v", steps, got, err)
			}
			if _, err := s.backupEncrypted(Options{To: o.To}, public); err != nil {
				t.Errorf("the next backup after %d steps: %v", steps, err)
			}
			if got, err := s.restoreEncrypted(o.To, "", private); err != nil || got.Manifests != modules {
				t.Errorf("restore of the next backup after %d steps: %+v, %v", steps, got, err)
			}
			if _, err := os.Stat(half); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("the next backup leaves half a file: %v", err)
			}
		}
	}
	atEachStep(Options{}, 7, 6) // index, two packs and a generation, each with its index

	// An intact pack seems damaged, as after a transient read error. A version in it has changed
	// since.
	if _, err := s.backupEncrypted(Options{To: base}, public); err != nil {
		t.Fatal(err)
	}
	index, err := readIndex(t.Context(), backupDir{base, encryptedMarker})
	if err != nil {
		t.Fatal(err)
	}
	index.Packs[0].File.SHA256 = "another"
	if err := disk.ReplaceJSON(filepath.Join(base, indexName), index); err != nil {
		t.Fatal(err)
	}
	s.addInfo()
	s.grow(20)
	atEachStep(Options{Verify: true, Keep: 1}, 9, 11) // adds a pack, and replaces a pack and a generation
}

// Old catalogs are removed, and plain and encrypted backups do not mix.
func TestKeepSealed(t *testing.T) {
	s := newStopped(t, 3, "package m\n", "package m\n")
	public, private := keys(t)
	to := filepath.Join(t.TempDir(), "backup")
	for until := 3; until < 30; until += 10 {
		if until > 3 {
			s.grow(until)
		}
		if _, err := s.backupEncrypted(Options{To: to, Keep: 2}, public); err != nil {
			t.Fatal(err)
		}
	}
	left, err := filepath.Glob(filepath.Join(to, generationsDir, "*"))
	if err != nil || len(left) != 2 {
		t.Errorf("generations %q, %v; want 2", left, err)
	}
	if got, err := s.restoreEncrypted(to, "", private); err != nil || got.Manifests != 13 {
		t.Errorf("restore: %+v, %v", got, err)
	}
	plain := func(c *replicate.Catalog) (*Source, error) { return FromStopped(t.Context(), s.dir, c) }
	c, err := OpenCatalog(s.dir)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	from, err := plain(c)
	if err != nil {
		t.Fatal(err)
	}
	defer from.Close()
	if _, err := Make(t.Context(), from, Options{To: to}); !errors.Is(err, ErrUsage) {
		t.Errorf("a plain backup beside encrypted ones: %v", err)
	}
}

// A tar is encrypted as a whole, for several keys.
func TestSealedTar(t *testing.T) {
	s := newStopped(t, 5, "package m // a secret\n", "package m // a secret\n")
	a, keyA := keys(t)
	b, keyB := keys(t)
	list := filepath.Join(t.TempDir(), "recipients")
	if err := os.WriteFile(list, fmt.Appendf(nil, "# two\n%s\n\n%s\n", a, b), 0o600); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for _, name := range []string{"a.tar", "a.tar.age"} {
		to := filepath.Join(dir, name)
		if _, err := s.backupEncrypted(Options{To: to}, list); err != nil {
			t.Fatal(err)
		}
		for _, key := range []string{keyA, keyB} {
			if got, err := s.restoreEncrypted(to, "", key); err != nil || got.Manifests != 5 {
				t.Errorf("restore from %s: %+v, %v", name, got, err)
			}
		}
		if _, err := s.restoreEncrypted(to, ""); !errors.Is(err, ErrUsage) {
			t.Errorf("%s without a key: %v", name, err)
		}
	}
	if found := reveals(t, dir, "example.com/m", "secret", "go.mod"); len(found) > 0 {
		t.Errorf("without the key one reads %q", found)
	}
}

func TestParseRecipients(t *testing.T) {
	public, private := keys(t)
	for _, bad := range [][]string{{}, {"age1x"}, {"nobody"}, {private}, {"ssh-ed25519 AAAA"}} {
		if _, err := ParseRecipients(bad); !errors.Is(err, ErrUsage) {
			t.Errorf("ParseRecipients(%q): %v", bad, err)
		}
	}
	one, err := ParseRecipients([]string{public})
	if err != nil {
		t.Fatal(err)
	}
	if twice, err := ParseRecipients([]string{public, " " + public}); err != nil || twice.sum != one.sum || len(twice.keys) != 1 {
		t.Errorf("the same key twice: %+v, %v", twice, err)
	}
}
