package catalog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/replicate/replicatetest"
)

// branched returns the file of a catalog with branch pages, leaves that span several pages, and
// free pages.
func branched(tb testing.TB) []byte {
	tb.Helper()
	m := newMachine(tb)
	db := replicatetest.NewDatabase(tb, "sum.example.org")
	var ms []replicatetest.Module
	for i := range 16 {
		ms = append(ms, db.AddModule(fmt.Sprintf("example.com/m%d", i), "v1.0.0", "module m\n"+strings.Repeat("// long\n", i*60)))
	}
	m.apply(TrustCommand{db.Key}, ClusterCommand{"c"}, HeadCommand{Database: db.Name, Note: db.Head(db.Size())})
	for _, mod := range ms {
		if r := m.apply(PublishCommand{db.Publication(mod, db.Size())}); r[0].Err != nil {
			tb.Fatal(r[0].Err)
		}
	}
	b, err := os.ReadFile(m.catalog.path)
	if err != nil {
		tb.Fatal(err)
	}
	if err := CheckPages(m.catalog.path); err != nil {
		tb.Fatal(err)
	}
	w := pageWalk{file: bytes.NewReader(b), size: int64(len(b))}
	head, err := w.loadMeta()
	if err != nil {
		tb.Fatal(err)
	}
	return b[:head.pageCount*head.pageSize] // the rest is preallocated space
}

// readDamaged opens, reads and checks a catalog with these bytes, and returns the errors.
func readDamaged(tb testing.TB, path string, file []byte) error {
	tb.Helper()
	if err := os.WriteFile(path, file, 0o600); err != nil {
		tb.Fatal(err)
	}
	c := New(path, nil)
	var err error
	if c.db, err = openDB(path, true); err != nil {
		return err
	}
	defer c.Close()
	errs := []error{c.View(func(s Tx) error {
		for _, name := range baseBuckets {
			s.bucket(name).ForEach(func(k, v []byte) error {
				_, err := io.Discard.Write(append(bytes.Clone(k), v...))
				s.bucket(name).Get(k)
				return err
			})
		}
		return nil
	})}
	for err := range c.Fsck(tb.Context(), nil, nil) {
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// damagedBytes are offsets in a page: the high and low bytes of the numbers in its header and first
// elements.
var damagedBytes = []int{0, 5, 8, 10, 11, 12, 14, 16, 19, 20, 23, 24, 27, 28, 31, 35}

// After any change to a number in a page, the catalog is refused, returns errors, or is unchanged.
// The process never crashes.
func TestDamagedCatalogPages(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	good := branched(t)
	m := newMachine(t)
	path := filepath.Join(t.TempDir(), "catalog.db")
	unseen := 0
	for page := 0; page < len(good); page += os.Getpagesize() {
		for _, at := range damagedBytes {
			b := bytes.Clone(good)
			b[page+at] ^= 0x95
			read := readDamaged(t, path, b)
			if install(m, b) == nil && read == nil {
				unseen++
			}
		}
	}
	if all := len(good) / os.Getpagesize() * len(damagedBytes); unseen > all/2 { // damage in unreferenced pages goes unnoticed
		t.Errorf("%d of %d damages are not noticed", unseen, all)
	}
}

// install makes m receive the file b as a snapshot.
func install(m *machine, b []byte) error {
	_, err := m.receive(sealedStream(b), 1)
	return err
}

// If the disk loses pages while the node runs, reads report damage, never absence.
func TestPagesLostWhileOpen(t *testing.T) {
	t.Parallel()
	m, _ := fullMachine(t)
	if err := os.Truncate(m.catalog.path, int64(2*os.Getpagesize())); err != nil {
		t.Fatal(err)
	}
	for what, err := range map[string]error{
		"Manifest": second(m.catalog.Manifest(t.Context(), replicatetest.Module{}.Version)),
		"Inline":   second(m.catalog.Inline(t.Context(), artifact.Digest{})),
		"Versions": second(m.catalog.Versions(t.Context(), "example.com/a")),
		"Listing":  second(m.catalog.Listing(t.Context(), "example.com/a")),
		"Fork":     second(m.catalog.Fork(t.Context(), "sum.example.org")),
		"TreeHead": second(m.catalog.TreeHead(t.Context(), "sum.example.org", 9)),
		"Status":   second(m.catalog.Summary(t.Context())),
	} {
		if !errors.Is(err, artifact.ErrDamaged) {
			t.Errorf("%s without pages: %v", what, err)
		}
	}
	if _, _, err := m.catalog.Stream(func() {}); !errors.Is(err, artifact.ErrDamaged) {
		t.Errorf("a snapshot without pages: %v", err)
	}
}

// A page that is overwritten ends a write with an error, and leaves the file in use.
func TestWriteIntoDamagedPages(t *testing.T) {
	t.Parallel()
	m, _ := fullMachine(t)
	f, err := os.OpenFile(m.catalog.path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for at := int64(2 * os.Getpagesize()); ; at += int64(os.Getpagesize()) {
		head := make([]byte, pageHeaderSize)
		if _, err := f.ReadAt(head, at); err != nil {
			break
		}
		if binary.NativeEndian.Uint16(head[8:]) != freePage {
			f.WriteAt(bytes.Repeat([]byte{0xff}, 64), at)
		}
	}
	if err := m.catalog.Update(func(s Tx) error { return s.increment(keyConflicts) }); !errors.Is(err, artifact.ErrDamaged) {
		t.Errorf("update: %v", err)
	}
	if r, ok := m.Apply(m.entry(ClusterCommand{"c"})).(error); !ok {
		t.Errorf("Apply = %v", r)
	}
}

// A write that fails on the list of free pages blocks neither the next write nor the shutdown.
func TestWriteWithoutFreeListReleasesLock(t *testing.T) {
	t.Parallel()
	m, _ := fullMachine(t)
	if err := os.Truncate(m.catalog.path, int64(2*os.Getpagesize())); err != nil {
		t.Fatal(err)
	}

	for range 2 {
		err := m.catalog.Update(func(s Tx) error { return s.increment(keyConflicts) })
		if !errors.Is(err, artifact.ErrDamaged) {
			t.Errorf("Update = %v, want damage", err)
		}
	}
	if err := m.catalog.Close(); err != nil {
		t.Errorf("Close = %v", err)
	}
}

// Without its meta pages, bbolt panics while it holds a lock. The process must then end, even if
// the caller recovers from panics, because the next transaction would never return.
func TestLockedCatalogEndsProcess(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		use  func(*DB)
	}{
		{"read", func(c *DB) { c.View(func(Tx) error { return nil }) }},
		{"write", func(c *DB) { c.Update(func(Tx) error { return nil }) }},
		{"snapshot", func(c *DB) { c.Stream(func() {}) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if os.Getenv("TEST_LOCKED_CATALOG") != "" {
				m, _ := fullMachine(t)
				if err := os.Truncate(m.catalog.path, 0); err != nil {
					t.Fatal(err)
				}

				defer func() { recover() }()
				tt.use(m.catalog)
				return
			}

			child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=1m")
			child.Env = append(os.Environ(), "TEST_LOCKED_CATALOG=1", "TMPDIR="+t.TempDir())
			out, err := child.CombinedOutput()

			const want = "check the disk, then run modmirror fsck"
			if err == nil || !strings.Contains(string(out), want) {
				t.Errorf("the process ended with %v, want a failure that says %q:\n%s", err, want, out)
			}
		})
	}
}

// A panic in our own code is not reported as disk damage.
func TestBugIsNotDamage(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	defer func() {
		if recover() == nil {
			t.Error("an index out of range passes for damage")
		}
	}()
	var none []int
	m.catalog.View(func(Tx) error { none[len(none)] = 1; return nil })
}
