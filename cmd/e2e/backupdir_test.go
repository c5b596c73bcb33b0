//go:build long

package e2e

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/replicate"
	"modmirror/replicate/backup"
	"modmirror/replicate/catalog"
)

// File names in a backup and in an unfinished restore. No release may change them.
const (
	backupMark     = "modmirror-backup"
	generationsDir = "generations"
	makingPrefix   = ".making-"
	manifestName   = "manifest.json"
	ledgerName     = "ledger.gz"
	asidePrefix    = "replaced-"
	workPrefix     = ".restore-"
)

// blobFile is the name of a blob in a backup.
func blobFile(d artifact.Digest) string {
	return "blobs/sha256/" + d.String()[:2] + "/" + d.String()
}

// stockedSite returns a stopped mirror with number modules. One has a go.mod that is a blob.
func stockedSite(t *testing.T, r *rand.Rand, number int) (*harness.Site, []module.Version) {
	t.Helper()
	s := harness.NewSite(t)
	s.AddTestModules()
	p := s.Start()
	ms := append(stockRandom(s, r, number, p.URL), addLargeMod(s, p))
	s.MustStop(p)
	return s, ms
}

// addLargeMod stores a module whose go.mod is too large for the catalog.
func addLargeMod(s *harness.Site, p *harness.Process) module.Version {
	s.T.Helper()
	m := module.Version{Path: "example.com/large", Version: "v1.0.0"}
	mod := "module example.com/large\n\ngo 1.21\n" + strings.Repeat("// a long story\n", 5000)
	s.Upstream.AddZip(m, mirrortest.Zip(m, map[string]string{"go.mod": mod, "a.go": "package large\n"}), []byte(mod), nil)
	zipSum, modSum := s.Upstream.Sums(m)
	s.DB.Add(m, zipSum, modSum)
	for _, ext := range []string{".info", ".mod", ".zip"} {
		s.WantStatus(p, "/example.com/large/@v/v1.0.0"+ext, 200)
	}
	return m
}

// restoreArgs is a command line that restores source into dir.
func restoreArgs(s *harness.Site, source, dir string, more ...string) []string {
	return append([]string{"restore", source, "--data-dir", dir, "--sumdb", s.DB.Key()}, more...)
}

// wantWorking checks that a mirror on dir serves ms without upstream access, and passes fsck.
func wantWorking(s *harness.Site, dir string, ms []module.Version) {
	s.T.Helper()
	data := s.Data
	s.Data = dir
	defer func() { s.Data = data }()
	p := s.Start("--offline")
	wantServed(s, p, ms)
	s.MustStop(p)
	s.WantCleanFsck()
}

// noMirror checks that dir is empty, or that a mirror refuses to start there because a restore is
// unfinished.
func noMirror(s *harness.Site, dir string) {
	s.T.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.T.Fatal(err)
	}
	if !slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return !strings.HasPrefix(e.Name(), replicate.RestoringName+".") }) {
		return
	}
	data := s.Data
	s.Data = dir
	defer func() { s.Data = data }()
	if text := s.WantStartError("--offline"); !strings.Contains(text, "a restore into this directory was interrupted") {
		s.T.Errorf("serve on what an interrupted restore left says %q", text)
	}
}

// A second backup into a directory copies only new files, and resumes an interrupted backup. Old
// generations are removed, and each remaining one can be restored.
func TestBackupIsIncremental(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(21, 22))
	s, ms := stockedSite(t, r, 10)
	dest := filepath.Join(s.Dir, "backup")
	first := backUp(s, dest, "--data-dir", s.Data)
	if first.NewBlobs != len(ms)+1 || first.Manifest.Blobs.Files != len(ms)+1 || first.Unchanged {
		t.Errorf("the first backup copies %d of %d blobs, want %d", first.NewBlobs, first.Manifest.Blobs.Files, len(ms)+1)
	}
	was := harness.Tree(t, dest)
	again := backUp(s, dest, "--data-dir", s.Data)
	if again.NewBlobs != 0 || !again.Unchanged || again.Generation != first.Generation {
		t.Errorf("the same again: %+v", again)
	}
	same := harness.Tree(t, dest)
	same[ledgerName] = was[ledgerName] // downloads are no commits, so each backup replaces this file
	if fmt.Sprint(same) != fmt.Sprint(was) {
		t.Errorf("the same again changes files:\n%v\nbefore\n%v", same, was)
	}

	p := s.Start()
	more := stockRandom(s, r, 4, p.URL)
	s.MustStop(p)
	second := backUp(s, dest, "--data-dir", s.Data)
	if second.NewBlobs != len(more) || second.Manifest.Blobs.Files != len(ms)+1+len(more) {
		t.Errorf("the second backup copies %d of %d blobs, want %d", second.NewBlobs, second.Manifest.Blobs.Files, len(more))
	}
	now := harness.Tree(t, dest)
	for name, old := range was {
		if strings.HasPrefix(name, "blobs/") && now[name] != old {
			t.Errorf("%s was copied again: %s, before %s", name, now[name], old)
		}
	}

	// The older generation is unchanged, and lacks the later modules.
	old := filepath.Join(s.Dir, "old")
	s.MustRun(restoreArgs(s, dest, old, "--generation", first.Generation)...)
	wantWorking(s, old, ms)
	wantFailure(s, "is not a valid name", restoreArgs(s, dest, filepath.Join(s.Dir, "x"), "--generation", "../"+first.Generation)...)

	// An interrupted backup leaves its blobs, but no generation.
	if err := os.RemoveAll(filepath.Join(dest, generationsDir, second.Generation)); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(dest, generationsDir, makingPrefix+"left"), 0o700); err != nil {
		t.Fatal(err)
	}
	resumed := backUp(s, dest, "--data-dir", s.Data, "--keep", "1")
	if resumed.NewBlobs != 0 || resumed.Manifest.Point != second.Manifest.Point || !slices.Equal(resumed.Removed, []string{first.Generation}) {
		t.Errorf("after an interruption: %+v", resumed)
	}
	left, err := os.ReadDir(filepath.Join(dest, generationsDir))
	if err != nil || len(left) != 1 || left[0].Name() != resumed.Generation {
		t.Errorf("generations are %v, %v, want %s alone", left, err, resumed.Generation)
	}
	dir := filepath.Join(s.Dir, "new")
	s.MustRun(restoreArgs(s, dest, dir)...)
	wantWorking(s, dir, append(ms, more...))

	// --verify finds and replaces a damaged blob.
	victim := harness.SomeBlob(t, dest)
	flip(t, victim, 10)
	if rep := backUp(s, dest, "--data-dir", s.Data); rep.NewBlobs != 0 || len(rep.Healed) != 0 {
		t.Errorf("without --verify: %+v", rep)
	}
	if rep := backUp(s, dest, "--data-dir", s.Data, "--verify"); rep.NewBlobs != 1 || len(rep.Healed) != 1 || !strings.Contains(rep.Healed[0], "was damaged in the backup") {
		t.Errorf("with --verify: %+v", rep)
	}
	s.MustRun("restore", "--check", dest, "--sumdb", s.DB.Key())

	// --verify also reports a damaged catalog, and writes a new generation.
	victim = filepath.Join(dest, generationsDir, resumed.Generation, catalog.Name)
	flip(t, victim, 4096)
	if rep := backUp(s, dest, "--data-dir", s.Data); !rep.Unchanged {
		t.Errorf("without --verify: %+v", rep)
	}
	rep := backUp(s, dest, "--data-dir", s.Data, "--verify")
	if rep.Unchanged || rep.Generation == resumed.Generation || rep.Manifest.Point != resumed.Manifest.Point || len(rep.Healed) != 1 || !strings.Contains(rep.Healed[0], resumed.Generation+" cannot be restored") {
		t.Errorf("with --verify: %+v", rep)
	}
	s.MustRun("restore", "--check", dest, "--sumdb", s.DB.Key())
	if rep := backUp(s, dest, "--data-dir", s.Data, "--verify", "--keep", "1"); !rep.Unchanged || len(rep.Removed) != 1 {
		t.Errorf("the same again: %+v", rep)
	}

	wantFailure(s, "is not empty and is not a backup", "backup", s.Data, "--data-dir", s.Data)
	other := harness.NewSite(t)
	other.AddTestModules()
	other.MustStop(other.Start())
	wantFailure(s, "name another directory", "backup", dest, "--data-dir", other.Data)
}

// flip flips one bit of a file.
func flip(t *testing.T, path string, at int) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[at] ^= 0x10
	replace(t, path, b)
}

// replace overwrites a file.
func replace(t *testing.T, path string, b []byte) {
	t.Helper()
	if err := errors.Join(os.Chmod(path, 0o600), os.WriteFile(path, b, 0o600)); err != nil {
		t.Fatal(err)
	}
}

// resealed changes a manifest and recomputes its checksum, as a forger would.
func resealed(t *testing.T, path string, change func(m *backup.Manifest)) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	text, _, _ := bytes.Cut(b, []byte("\nsha256 "))
	var m backup.Manifest
	if err := json.Unmarshal(text, &m); err != nil {
		t.Fatal(err)
	}
	change(&m)
	if text, err = json.MarshalIndent(m, "", "  "); err != nil {
		t.Fatal(err)
	}
	text = append(text, '\n')
	replace(t, path, fmt.Appendf(text, "sha256 %x\n", sha256.Sum256(text)))
}

// A restore names each damaged file or link. It goes on only without a public blob, which the node
// fetches again. Otherwise no mirror starts on the result.
func TestDamagedBackup(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(23, 24))
	s, ms := stockedSite(t, r, 6)
	good := filepath.Join(s.Dir, "backup")
	rep := backUp(s, good, "--data-dir", s.Data)
	gen := filepath.Join(generationsDir, rep.Generation)
	blob, err := filepath.Rel(good, harness.SomeBlob(t, good))
	if err != nil {
		t.Fatal(err)
	}
	large := blobFile(largeMod(t, good))
	var tiles []string
	for name := range harness.Tree(t, filepath.Join(good, "sumdb")) {
		tiles = append(tiles, filepath.Join("sumdb", name))
	}
	outside := filepath.Join(s.Dir, "outside")
	if err := os.WriteFile(outside, []byte("secret"), 0o600); err != nil {
		t.Fatal(err)
	}
	type damage struct {
		name string
		do   func(dir string) error
		says string
	}
	flipped := func(name string, at int, says string) damage {
		return damage{fmt.Sprintf("byte %d of %s turned", at, filepath.Base(name)), func(dir string) error { flip(t, filepath.Join(dir, name), at); return nil }, says}
	}
	linked := func(name string) func(dir string) error {
		return func(dir string) error {
			path := filepath.Join(dir, name)
			return errors.Join(os.Rename(path, path+"x"), os.Rename(path+"x", filepath.Join(s.Dir, "moved")), os.Symlink(filepath.Join(s.Dir, "moved"), path))
		}
	}
	size := rep.Manifest.Catalog.Bytes
	cases := []damage{
		flipped(backupMark, 3, backupMark),
		flipped(filepath.Join(gen, manifestName), 1, manifestName),
		flipped(filepath.Join(gen, manifestName), 200, manifestName),
		flipped(filepath.Join(gen, catalog.Name), 20, "catalog.db is damaged"),
		flipped(filepath.Join(gen, catalog.Name), int(size/2), "catalog.db is damaged"),
		flipped(filepath.Join(gen, catalog.Name), int(size-1), "catalog.db is damaged"),
		flipped(tiles[0], 40, "sumdb/"),
		{"a tile is missing", func(dir string) error { return os.Remove(filepath.Join(dir, tiles[0])) }, "tile/8/"},
		{"the catalog is missing", func(dir string) error { return os.Remove(filepath.Join(dir, gen, catalog.Name)) }, "catalog.db"},
		{"the catalog is cut", func(dir string) error { return os.Truncate(filepath.Join(dir, gen, catalog.Name), size/2) }, "catalog.db is damaged"},
		{"the manifest is missing", func(dir string) error { return os.Remove(filepath.Join(dir, gen, manifestName)) }, manifestName},
		{"the manifest is cut", func(dir string) error { return os.Truncate(filepath.Join(dir, gen, manifestName), 100) }, "truncated"},
		{"the catalog is a link", linked(filepath.Join(gen, catalog.Name)), "which a backup cannot have there"},
		{"a directory is a link", linked("sumdb"), "does not belong in a backup"},
		{"the manifest of another point", func(dir string) error {
			resealed(t, filepath.Join(dir, gen, manifestName), func(m *backup.Manifest) { m.Point.Seq++ })
			return nil
		}, "does not match the catalog"},
		{"a manifest that leaves a blob out", func(dir string) error {
			resealed(t, filepath.Join(dir, gen, manifestName), func(m *backup.Manifest) { m.Blobs.Files-- })
			return errors.Join(os.Remove(filepath.Join(dir, blob)))
		}, "does not match the catalog"},
		{"an unknown format", func(dir string) error {
			resealedFormat(t, filepath.Join(dir, gen, manifestName))
			return nil
		}, "has format 2"},
		{"a catalog that says something else", func(dir string) error {
			path := filepath.Join(dir, gen, catalog.Name)
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			for at, sum := 0, []byte("h1:"); ; { // change every copy: some are on unused pages
				n := bytes.Index(b[at:], sum)
				if n < 0 {
					break
				}
				at += n + len(sum)
				b[at+2] ^= 1
			}
			replace(t, path, b)
			resealed(t, filepath.Join(dir, gen, manifestName), func(m *backup.Manifest) { m.Catalog.SHA256 = fmt.Sprintf("%x", sha256.Sum256(b)) })
			return nil
		}, "the catalog is damaged"},
	}
	for i, tt := range cases {
		dir := filepath.Join(s.Dir, fmt.Sprintf("bad%d", i))
		if err := os.CopyFS(dir, os.DirFS(good)); err != nil {
			t.Fatal(err)
		}
		if err := tt.do(dir); err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}
		data := filepath.Join(s.Dir, fmt.Sprintf("data%d", i))
		out, errs, err := s.TryRun(restoreArgs(s, dir, data)...)
		if err == nil || !strings.Contains(errs, tt.says) {
			t.Errorf("%s: %v, want a refusal with %q\n%s%s", tt.name, err, tt.says, out, errs)
		}
		noMirror(s, data)
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		_ = os.RemoveAll(filepath.Join(s.Dir, "moved"))
		if i%4 != 0 {
			continue
		}
		// A restore of the intact backup completes the failed restore.
		s.MustRun(restoreArgs(s, good, data)...)
		wantWorking(s, data, ms)
	}

	for _, tt := range []damage{
		flipped(blob, 0, filepath.Base(blob)),
		flipped(blob, 1000, filepath.Base(blob)),
		flipped(large, 70_000, "mod of example.com/large@v1.0.0"),
		{"a blob is missing", func(dir string) error { return os.Remove(filepath.Join(dir, blob)) }, filepath.Base(blob)},
		{"a blob is cut", func(dir string) error { return os.Truncate(filepath.Join(dir, blob), 100) }, filepath.Base(blob)},
		{"a blob is a link", linked(blob), filepath.Base(blob)},
	} {
		dir := filepath.Join(t.TempDir(), "bad")
		if err := errors.Join(os.CopyFS(dir, os.DirFS(good)), tt.do(dir)); err != nil {
			t.Fatalf("%s: %v", tt.name, err)
		}

		s.Data = filepath.Join(t.TempDir(), "data")
		if out := s.MustRun(restoreArgs(s, dir, s.Data)...); !harness.HasLine(out, "! damaged", tt.says) {
			t.Errorf("%s: want a warning with %q\n%s", tt.name, tt.says, out)
		}
		p := s.Start()
		wantServed(s, p, ms)
		s.MustStop(p)
		s.WantCleanFsck()
	}

	// An attacker's backup, with their own checksum database and key.
	wantFailure(s, "the backup trusts the checksum database "+harness.DatabaseName+" by the key", "restore", good, "--data-dir", filepath.Join(s.Dir, "y"))
	noMirror(s, filepath.Join(s.Dir, "y"))
}

// resealedFormat gives a manifest an unknown format number.
func resealedFormat(t *testing.T, path string) {
	resealed(t, path, func(m *backup.Manifest) { m.Format++ })
}

// largeMod returns the digest of the go.mod of addLargeMod.
func largeMod(t *testing.T, dir string) (d [32]byte) {
	t.Helper()
	for name := range harness.Tree(t, filepath.Join(dir, "blobs")) {
		b, err := os.ReadFile(filepath.Join(dir, "blobs", name))
		if err != nil {
			t.Fatal(err)
		}
		if bytes.HasPrefix(b, []byte("module example.com/large\n")) {
			return sha256.Sum256(b)
		}
	}
	t.Fatal("the large go.mod is not in the backup")
	return d
}

// If a stopped node lacks a blob, the backup names it and makes no generation.
func TestBackupOfDamagedNode(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(25, 26))
	s, _ := stockedSite(t, r, 4)
	victim := harness.SomeBlob(t, s.Data)
	flip(t, victim, 500)
	dest := filepath.Join(s.Dir, "backup")
	wantFailure(s, filepath.Base(victim)+", is not available", "backup", dest, "--data-dir", s.Data)
	wantFailure(s, "it contains no complete backup", restoreArgs(s, dest, filepath.Join(s.Dir, "x"))...)
	wantFailure(s, filepath.Base(victim)+", is not available", "backup", dest+".tar", "--data-dir", s.Data)
	if left, err := filepath.Glob(filepath.Join(s.Dir, "*backup.tar*")); err != nil || len(left) > 0 {
		t.Errorf("a tar that failed leaves %q, %v", left, err)
	}
	if err := os.Remove(victim); err != nil {
		t.Fatal(err)
	}
	wantFailure(s, "is not available", "backup", dest, "--data-dir", s.Data)
}

// A backup does not contain the cluster token, and other users cannot read it.
func TestBackupIsPrivate(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(27, 28))
	s, _ := stockedSite(t, r, 2)
	token, err := os.ReadFile(filepath.Join(s.Data, "cluster-token"))
	if err != nil || len(bytes.TrimSpace(token)) < 20 {
		t.Fatalf("the token is %q, %v", token, err)
	}
	dest := filepath.Join(s.Dir, "backup")
	s.MustRun("backup", dest, "--data-dir", s.Data)
	s.MustRun("backup", dest+".tar", "--data-dir", s.Data)
	if err := filepath.WalkDir(dest, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		fi, err := d.Info()
		if err == nil && fi.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has the mode %v", path, fi.Mode())
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	if fi, err := os.Stat(dest + ".tar"); err != nil || fi.Mode().Perm() != 0o600 {
		t.Errorf("the tar has the mode %v, %v", fi.Mode(), err)
	}
	node, err := os.ReadFile(filepath.Join(s.Data, "node.json"))
	if err != nil || !json.Valid(node) {
		t.Fatal(err)
	}
	for _, path := range append(files(t, dest), dest+".tar") {
		b, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for _, secret := range [][]byte{bytes.TrimSpace(token), []byte("PRIVATE KEY")} {
			if bytes.Contains(b, secret) {
				t.Errorf("%s has %q in it", path, secret)
			}
		}
	}
	dir := filepath.Join(s.Dir, "restored")
	s.MustRun(restoreArgs(s, dest, dir)...)
	for _, path := range files(t, dir) {
		if fi, err := os.Stat(path); err != nil || fi.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s is restored with the mode %v, %v", path, fi.Mode(), err)
		}
	}
}

func files(t *testing.T, dir string) (all []string) {
	t.Helper()
	for name := range harness.Tree(t, dir) {
		all = append(all, filepath.Join(dir, name))
	}
	return all
}

// A backup keeps to its rate limit.
func TestBackupLimit(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(29, 30))
	s, _ := stockedSite(t, r, 10)
	rep := backUp(s, filepath.Join(s.Dir, "a"), "--data-dir", s.Data)
	began := time.Now()
	speed := max(rep.NewBytes/2, 1) // bytes per second, after the initial burst
	backUp(s, filepath.Join(s.Dir, "b"), "--data-dir", s.Data, "--limit", fmt.Sprint(speed))
	least := time.Duration(float64(rep.NewBytes-128<<10) / float64(speed) * float64(time.Second))
	if took := time.Since(began); took < least {
		t.Errorf("%d bytes at %d a second took %v, want at least %v", rep.NewBytes, speed, took, least)
	}
}
