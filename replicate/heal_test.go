package replicate

import (
	"bytes"
	"errors"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
)

// A row that was lost while the node was down is noticed soon after the start. From then on, no
// read reports "not found".
func TestScrubFindsWhatIsHidden(t *testing.T) {
	t.Parallel()
	dir, _ := lived(t)
	key := []byte("example.com/b@v1.0.0")
	if err := setRow(filepath.Join(dir, "catalog.db"), "m", key, nil); err != nil {
		t.Fatal(err)
	}
	n := openNode(t, Config{Dir: dir})
	poll.WaitFor(t, "the scrub", func() bool { st, _ := n.Status(t.Context()); return st.Damage != "" })
	if st, _ := n.Status(t.Context()); !strings.Contains(st.Damage, "example.com/b@v1.0.0") {
		t.Errorf("Status().Damage = %q", st.Damage)
	}
	for _, path := range []string{"example.com/b", "example.com/never"} {
		if _, err := n.Catalog.Manifest(t.Context(), module.Version{Path: path, Version: "v1.0.0"}); !errors.Is(err, artifact.ErrDamaged) || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("Manifest(%s) = %v", path, err)
		}
	}
	if _, err := n.Catalog.Manifest(t.Context(), module.Version{Path: "example.com/a", Version: "v1.0.0"}); err != nil {
		t.Errorf("what is whole: %v", err)
	}
}

// A repeated publication repairs lost inline bytes, and changes nothing else.
func TestLostInlineBytesHeal(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	n := openNode(t, Config{Dir: dir})
	db := trusting(t, n)
	mod := db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n")
	advance(t, n, db)
	p := db.Publication(mod, db.Size())
	if _, err := n.Publisher.ProposeManifest(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	rows := func() string { // except for the catalog's index
		all, _, _ := strings.Cut(dump(t, n.dir.catalog), "\ncfg ")
		return all
	}
	before := rows()
	d := p.Manifest.Mod.Digest
	for name, spoil := range map[string]func(b *bbolt.Bucket) error{
		"turned": func(b *bbolt.Bucket) error {
			v := bytes.Clone(b.Get(d[:]))
			v[len(v)-1] ^= 1
			return b.Put(d[:], v)
		},
		"no row":    func(b *bbolt.Bucket) error { return b.Put(d[:], []byte{9}) },
		"wrong seq": func(b *bbolt.Bucket) error { return b.Put(d[:], []byte{0, 99, 'x'}) },
		"lost":      func(b *bbolt.Bucket) error { return b.Delete(d[:]) },
	} {
		if err := n.Close(); err != nil {
			t.Fatal(err)
		}
		if err := changeDB(n.dir.catalog.File(), func(tx *bbolt.Tx) error { return spoil(tx.Bucket([]byte("b"))) }); err != nil {
			t.Fatal(err)
		}
		n = openNode(t, Config{Dir: dir})
		if _, err := n.Catalog.Inline(t.Context(), d); name != "lost" && !errors.Is(err, artifact.ErrDamaged) {
			t.Errorf("%s: Inline() = %v", name, err)
		}
		other := p
		other.Mod = []byte("module example.com/b\n")
		if _, err := n.Publisher.ProposeManifest(t.Context(), other); err != nil && !errors.Is(err, artifact.ErrVerification) {
			t.Errorf("%s: ProposeManifest(other bytes) = %v", name, err)
		}
		if _, err := n.Publisher.ProposeManifest(t.Context(), p); err != nil {
			t.Errorf("%s: ProposeManifest() = %v", name, err)
		}
		if b, err := n.Catalog.Inline(t.Context(), d); err != nil || !bytes.Equal(b, p.Mod) {
			t.Errorf("%s: Inline() = %q, %v", name, b, err)
		}
		if got := rows(); got != before {
			t.Errorf("%s: the catalog became\n%s\nwant\n%s", name, got, before)
		}
	}
	if st, _ := n.Status(t.Context()); st.Damage != "" {
		t.Errorf("Status().Damage = %q after all is healed", st.Damage)
	}
}
