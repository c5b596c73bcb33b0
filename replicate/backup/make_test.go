package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/store"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/sumdb"
	"modmirror/sumdb/sumdbtest"
)

// stopped is the data directory of a stopped mirror.
type stopped struct {
	t      *testing.T
	dir    string
	db     *sumdbtest.Database
	number *int // of modules

	committed *int64 // size of the newest tree head
	records   *[]artifact.Record
}

// newStopped makes a mirror with number modules. The checksum database has the sum of a zip built
// from the source text in known. The mirror stores a zip built from the text in held.
func newStopped(t *testing.T, number int, known, held string) stopped {
	t.Helper()
	s := stopped{t, filepath.Join(t.TempDir(), "data"), sumdbtest.New("sum.example.com/backup"), new(int), new(int64), new([]artifact.Record)}
	s.addModules(number, known, held)
	return s
}

// grow extends the checksum database to this many records, and adds five modules to the mirror.
func (s stopped) grow(records int) {
	s.t.Helper()
	s.db.Grow(records - int(s.db.Size()) - 5)
	s.addModules(5, "package m\n", "package m\n")
}

func (s stopped) addModules(number int, known, held string) {
	s.t.Helper()
	t, ctx := s.t, s.t.Context()
	n, err := replicate.Open(ctx, replicate.Config{Dir: s.dir})
	if err != nil {
		t.Fatal(err)
	}
	store, err := store.Open(s.dir)
	if err != nil {
		t.Fatal(err)
	}
	tiles, err := sumdb.OpenTiles(sumdb.TilesDir(s.dir, s.db.Name()))
	if err != nil {
		t.Fatal(err)
	}
	zip := func(i int, text string) (module.Version, []byte, []byte) {
		m := module.Version{Path: fmt.Sprintf("example.com/m%d", i), Version: "v1.0.0"}
		mod := fmt.Sprintf("module %s\n", m.Path)
		return m, []byte(mod), mirrortest.Zip(m, map[string]string{"go.mod": mod, "a.go": text})
	}
	ids := map[int]int64{}
	first := *s.number
	*s.number += number
	for i := first; i < first+number; i++ {
		m, mod, z := zip(i, known)
		ids[i] = s.db.Add(m, mirrortest.ZipSum(z), mirrortest.ModSum(mod))
	}
	size := s.db.Size()
	base, proof := *s.committed, tlog.TreeProof(nil)
	if base > 0 {
		proof = s.db.ProveTree(size, base)
	}
	if err := errors.Join(n.SumDBs.TrustDatabase(ctx, s.db.Key()), n.SumDBs.CommitTreeHead(ctx, s.db.Name(), s.db.Head(size), base, proof)); err != nil {
		t.Fatal(err)
	}
	tree := sumdb.Collector{Head: tlog.Tree{N: size, Hash: s.db.Root(size)}, Store: tiles, From: []sumdb.Source{s.db}}
	for i := first; i < first+number; i++ {
		m, mod, z := zip(i, known)
		text := sumdbtest.Text(m, mirrortest.ZipSum(z), mirrortest.ModSum(mod))
		r := artifact.Record{Database: s.db.Name(), ID: ids[i], Text: []byte(text), TreeSize: size, Proof: s.db.Prove(size, ids[i])}
		man, err := artifact.NewManifest(m, r)
		if err != nil {
			t.Fatal(err)
		}
		_, _, z = zip(i, held)
		man.Mod, man.Zip = artifact.RefOf(mod), artifact.RefOf(z)
		d, err := newDraft(store, man.Zip, strings.NewReader(string(z)), artifact.ErrDamaged)
		if err != nil {
			t.Fatal(err)
		}
		_, errZip := d.Commit()
		_, errPublish := n.Publisher.ProposeManifest(ctx, artifact.Publication{Manifest: man, Mod: mod})
		if err := errors.Join(errZip, errPublish); err != nil {
			t.Fatal(err)
		}
		*s.records = append(*s.records, r)
	}
	if err := errors.Join(tree.Records(ctx, *s.records), tiles.Close(), store.Close(), n.Close()); err != nil {
		t.Fatal(err)
	}
	*s.committed = size
}

// backup makes a backup of the source that open returns.
func (s stopped) backup(to string, open func(c *replicate.Catalog) (*Source, error)) Report {
	s.t.Helper()
	c, err := OpenCatalog(s.dir)
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	from, err := open(c)
	if err != nil {
		s.t.Fatal(err)
	}
	rep, err := Make(s.t.Context(), from, Options{To: to})
	if err := errors.Join(err, from.Close()); err != nil {
		s.t.Fatal(err)
	}
	return rep
}

// restore restores a backup into dir.
func (s stopped) restore(from, dir string) (RestoreReport, error) {
	return Restore(s.t.Context(), s.restoreOptions(from, dir))
}

func (s stopped) restoreOptions(from, dir string) RestoreOptions {
	s.t.Helper()
	spec, err := sumdb.ParseSpec(s.db.Key())
	if err != nil {
		s.t.Fatal(err)
	}
	audit := func(action, reason string) catalog.Audit {
		return catalog.Audit{Time: time.Now(), Actor: "test", Action: action, Reason: reason}
	}
	return RestoreOptions{From: from, Dir: dir, Databases: []sumdb.Spec{spec}, Audit: audit, Log: io.Discard}
}

// addInfo changes an existing version: it adds the info of the first module.
func (s stopped) addInfo() {
	s.t.Helper()
	n, err := replicate.Open(s.t.Context(), replicate.Config{Dir: s.dir})
	if err != nil {
		s.t.Fatal(err)
	}
	man, err := artifact.NewManifest(module.Version{Path: "example.com/m0", Version: "v1.0.0"}, (*s.records)[0])
	if err != nil {
		s.t.Fatal(err)
	}
	info := []byte(`{"Version":"v1.0.0","Time":"2024-05-06T07:08:09Z"}`)
	man.Info = artifact.RefOf(info)
	_, err = n.Publisher.ProposeManifest(s.t.Context(), artifact.Publication{Manifest: man, Info: info})
	if err := errors.Join(err, n.Close()); err != nil {
		s.t.Fatal(err)
	}
}

// addPrivate adds a module that is in the cluster's own log.
func (s stopped) addPrivate() artifact.Manifest {
	s.t.Helper()
	man, err := s.publishPrivate("v1.0.0", "package p\n", nil)
	must(s.t, err)
	return man
}

// publishPrivate adds a version of corp.example.com/p with the given source text.
func (s stopped) publishPrivate(version, text string, upload *artifact.Provenance) (artifact.Manifest, error) {
	s.t.Helper()
	n, err := replicate.Open(s.t.Context(), replicate.Config{Dir: s.dir})
	if err != nil {
		s.t.Fatal(err)
	}
	store, err := store.Open(s.dir)
	if err != nil {
		s.t.Fatal(err)
	}
	m := module.Version{Path: "corp.example.com/p", Version: version}
	mod := []byte("module corp.example.com/p\n")
	z := mirrortest.Zip(m, map[string]string{"go.mod": string(mod), "a.go": text})
	man, err := artifact.NewManifest(m, artifact.NewOwnRecord(m, mirrortest.ZipSum(z), artifact.ModSum(mod)))
	if err != nil {
		s.t.Fatal(err)
	}
	man.Mod, man.Zip = artifact.RefOf(mod), artifact.RefOf(z)
	d, err := newDraft(store, man.Zip, strings.NewReader(string(z)), artifact.ErrDamaged)
	if err != nil {
		s.t.Fatal(err)
	}
	_, errZip := d.Commit()
	man, errPublish := n.Publisher.ProposeManifest(s.t.Context(), artifact.Publication{Manifest: man, Mod: mod, Upload: upload})
	must(s.t, errors.Join(errZip, store.Close(), n.Close()))
	return man, errPublish
}

// A backup includes the cluster's own log. The restored cluster proves the old records, and starts
// a new log.
func TestBackupOfPrivateModule(t *testing.T) {
	s := newStopped(t, 2, "package m\n", "package m\n")
	old := s.addPrivate()
	if rep, err := Fsck(t.Context(), s.dir, nil); err != nil || len(rep.Problems) > 0 || rep.Records != 3 {
		t.Errorf("fsck: %+v, %v", rep, err)
	}
	for _, to := range []string{filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "backup.tar")} {
		s.backup(to, func(c *replicate.Catalog) (*Source, error) { return FromStopped(t.Context(), s.dir, c) })
		dir := filepath.Join(t.TempDir(), "restored")
		if rep, err := s.restore(to, dir); err != nil || rep.Checked.Records != 3 {
			t.Fatalf("restore from %s: %+v, %v", to, rep, err)
		}
		n, err := replicate.Open(t.Context(), replicate.Config{Dir: dir})
		if err != nil {
			t.Fatal(err)
		}
		if have, err := n.Catalog.Manifest(t.Context(), old.Module); err != nil || have.Record.Database != old.Record.Database || n.Catalog.Proven(t.Context(), have) != nil {
			t.Errorf("restored from %s: %+v, %v", to, have, err)
		}
		m := module.Version{Path: "corp.example.com/p", Version: "v1.1.0"}
		mod := []byte("module corp.example.com/p\n")
		man, err := artifact.NewManifest(m, artifact.NewOwnRecord(m, old.ZipSum, artifact.ModSum(mod)))
		if err != nil {
			t.Fatal(err)
		}
		man.Mod = artifact.RefOf(mod)
		next, err := n.Publisher.ProposeManifest(t.Context(), artifact.Publication{Manifest: man, Mod: mod})
		if err != nil || next.Record.ID != old.Record.ID+1 || next.Record.Database == old.Record.Database || next.Record.Database != artifact.OwnLog+n.Cluster() {
			t.Errorf("the next version is committed as %+v, %v", next.Record, err)
		}
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// A catalog names zips by their SHA-256 only. A restore detects a forged zip by its go.sum hash,
// and no node starts on the result.
func TestForgedZip(t *testing.T) {
	s := newStopped(t, 1, "package right\n", "package wrong\n")
	for _, to := range []string{filepath.Join(t.TempDir(), "backup"), filepath.Join(t.TempDir(), "backup.tar")} {
		s.backup(to, func(c *replicate.Catalog) (*Source, error) { return FromStopped(t.Context(), s.dir, c) })
		dir := filepath.Join(t.TempDir(), "restored")
		if _, err := s.restore(to, dir); err == nil || !strings.Contains(err.Error(), "example.com/m0@v1.0.0 zip: the zip's sum is h1:") {
			t.Errorf("restore from %s: %v, want a refusal of the zip", to, err)
		}
		if n, err := replicate.Open(t.Context(), replicate.Config{Dir: dir}); err == nil {
			t.Errorf("a node starts on what was restored from %s", to)
			_ = n.Close()
		}
	}
}

// fakeNode is a running node. If wrong is set, it supplies the bytes of blobs.
type fakeNode struct {
	name   string
	c      *replicate.Catalog
	store  *store.Store
	db     *sumdbtest.Database
	bucket *buckettest.Memory
	wrong  func(ref artifact.Ref) (io.Reader, error)
}

func (n fakeNode) String() string { return "node " + n.name }

func (n fakeNode) Catalog(ctx context.Context) (io.ReadCloser, error) {
	r, w := io.Pipe()
	go func() { _ = w.CloseWithError(n.c.Send(ctx, w)) }()
	return r, nil
}

func (n fakeNode) Blob(_ context.Context, ref artifact.Ref) (io.ReadCloser, error) {
	if n.wrong != nil {
		r, err := n.wrong(ref)
		return io.NopCloser(r), err
	}
	return n.store.Open(ref)
}

func (n fakeNode) BucketBlob(ctx context.Context, ref artifact.Ref) (io.ReadCloser, error) {
	return bucketDir{store: n.bucket}.Blob(ctx, ref)
}

func (n fakeNode) Tiles(string) sumdb.Source { return n.db }

// A backup asks the nodes in turn for an intact blob, and reports each blob that the first node
// could not supply.
func TestMakeFromNodes(t *testing.T) {
	s := newStopped(t, 20, "package m\n", "package m\n")
	store, err := store.OpenReadOnly(s.dir)
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	to := filepath.Join(t.TempDir(), "backup")
	rep := s.backup(to, func(c *replicate.Catalog) (*Source, error) {
		sound := fakeNode{name: "c", c: c, store: store, db: s.db}
		lacks, damaged := sound, sound
		lacks.name, lacks.wrong = "a", func(artifact.Ref) (io.Reader, error) { return nil, fs.ErrNotExist }
		damaged.name, damaged.wrong = "b", func(ref artifact.Ref) (io.Reader, error) {
			return strings.NewReader(strings.Repeat("x", int(ref.Size))), nil
		}
		return FromRunning("A", []Node{lacks, damaged, sound}, "")
	})
	if rep.NewBlobs != 20 || len(rep.Healed) != 20 || rep.Manifest.Node != "A" {
		t.Errorf("the backup has %d new blobs, %d of them not from the first node; it is of node %q", rep.NewBlobs, len(rep.Healed), rep.Manifest.Node)
	}
	for _, h := range rep.Healed {
		if !strings.Contains(h, "was taken from node c: node a: file does not exist\nnode b: it is damaged") {
			t.Errorf("a blob was healed: %q", h)
		}
	}
	dir := filepath.Join(t.TempDir(), "restored")
	got, err := s.restore(to, dir)
	if err != nil || got.Checked.Blobs != 20 || got.Checked.Records != 20 {
		t.Fatalf("restore: %+v, %v", got, err)
	}
	if rep, err := Fsck(t.Context(), dir, nil); err != nil || len(rep.Problems) > 0 || rep.Manifests != 20 {
		t.Errorf("fsck of what was restored: %+v, %v", rep, err)
	}
}

// A restore can be killed after it has stored a zip, and before it has checked it. So the next one
// checks the zips that it finds, too. It replaces one that was damaged meanwhile.
func TestResumedRestoreChecksStoredZips(t *testing.T) {
	s := newStopped(t, 3, "package right\n", "package wrong\n")
	public, file := keys(t)
	ids, err := ParseIdentities([]string{file})
	must(t, err)

	plain, sealed := filepath.Join(t.TempDir(), "plain"), filepath.Join(t.TempDir(), "sealed")
	for _, to := range []string{plain, plain + ".tar"} {
		s.backup(to, func(c *replicate.Catalog) (*Source, error) { return FromStopped(t.Context(), s.dir, c) })
	}
	_, err = s.backupEncrypted(Options{To: sealed}, public)
	must(t, err)

	for _, from := range []string{plain, plain + ".tar", sealed} {
		o := s.restoreOptions(from, filepath.Join(t.TempDir(), "restored"))
		if from == sealed {
			o.Identities = ids
		}

		for attempt := range 2 {
			if _, err := Restore(t.Context(), o); err == nil || !strings.Contains(err.Error(), "3 problems") {
				t.Errorf("attempt %d from %s: %v, want a refusal of 3 zips", attempt, from, err)
			}
			zips, _ := filepath.Glob(filepath.Join(o.Dir, "blobs/sha256/*/*"))
			if len(zips) != 3 {
				t.Fatalf("attempt %d from %s leaves %d zips, want 3", attempt, from, len(zips))
			}

			zip, err := os.ReadFile(zips[0])
			must(t, err)
			if artifact.RefOf(zip).Digest.String() != filepath.Base(zips[0]) {
				t.Errorf("attempt %d from %s leaves a damaged zip", attempt, from)
			}
			zip[0]++
			must(t, os.Remove(zips[0]))
			must(t, os.WriteFile(zips[0], zip, 0o600))
		}
	}
}

// An operator who is told that a file is missing may discard a backup that is only unreadable.
func TestRestoreTellsUnreadableFromMissing(t *testing.T) {
	s := newStopped(t, 1, "package m\n", "package m\n")
	from := filepath.Join(t.TempDir(), "backup")
	s.backup(from, func(c *replicate.Catalog) (*Source, error) { return FromStopped(t.Context(), s.dir, c) })

	zips, err := filepath.Glob(filepath.Join(from, "blobs/sha256/*/*"))
	must(t, err)
	shard := filepath.Dir(zips[0])

	must(t, os.RemoveAll(shard))
	if rep, err := s.restore(from, t.TempDir()); err != nil || len(rep.Damaged) != 1 {
		t.Errorf("restore without a zip: %q, %v; want it to name the zip", rep.Damaged, err)
	}

	// Unlike a lack of permissions, a link to itself also stops root.
	must(t, os.Symlink(filepath.Base(shard), shard))
	_, err = s.restore(from, t.TempDir())
	if !errors.Is(err, artifact.ErrUnavailable) || !strings.Contains(err.Error(), "symbolic links") {
		t.Errorf("restore of an unreadable zip: %v, want the system's error", err)
	}
}
