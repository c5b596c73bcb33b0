package catalog

import (
	"bytes"
	"hash/maphash"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate/replicatetest"
)

// A leader's snapshot replaces this node's catalog only if it contains that catalog.
func TestSnapshotContainsWhatIsKnown(t *testing.T) {
	t.Parallel()
	good, evil := replicatetest.NewDatabase(t, "sum.example.org"), replicatetest.NewDatabase(t, "sum.example.org")
	for _, db := range []*replicatetest.Database{good, evil} {
		db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n")
		db.AddModule("example.com/b", "v1.0.0", "module example.com/b\n")
	}
	info := func(db *replicatetest.Database, text string) artifact.Publication {
		p := db.Publication(db.AddModule("example.com/c", "v1.0.0", "module example.com/c\n"), db.Size())
		p.Mod, p.Manifest.Mod, p.Manifest.Zip = nil, artifact.Ref{}, artifact.Ref{}
		p.Info = []byte(text)
		p.Manifest.Info = artifact.RefOf(p.Info)
		return p
	}
	published := info(good, `{"Version":"v1.0.0"}`)
	forged := published
	forged.Info = []byte(`{"Version":"v1.0.0","Time":"2001-01-01T00:00:00Z"}`)
	forged.Manifest.Info = artifact.RefOf(forged.Info)
	evilOne := info(evil, `{"Version":"v1.0.0"}`)

	first := func(db *replicatetest.Database) []Command {
		return []Command{ClusterCommand{"one"}, TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(3)}}
	}
	smaller := HeadCommand{Database: good.Name, Note: good.Head(2), Base: 3, Proof: good.Prove(3, 2)}
	catalogOf := func(cmds ...Command) *machine {
		t.Helper()
		m := newMachine(t)
		for _, r := range m.apply(cmds...) {
			if r.Err != nil {
				t.Fatal(r.Err)
			}
		}
		return m
	}
	later := catalogOf(append(first(good), smaller, PublishCommand{published})...)
	if err := later.catalog.Update(func(s Tx) error { // replace a published manifest, which Apply never does
		if err := s.putInline(forged.Manifest.Info.Digest, 1, forged.Info); err != nil {
			return err
		}
		_, err := s.putManifest(forged.Manifest, false)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	for name, tt := range map[string]struct {
		from *machine
		want string // "": the snapshot is accepted
	}{
		"more of the same":               {catalogOf(append(first(good), smaller, PublishCommand{published}, ListingCommand{artifact.Listing{Path: "example.com/c"}})...), ""},
		"another key of the database":    {catalogOf(append(first(evil), PublishCommand{evilOne})...), "key of the checksum database"},
		"a tree head less":               {catalogOf(append(first(good), PublishCommand{published})...), "tree head"},
		"other bytes from the beginning": {catalogOf(append(first(good), smaller, PublishCommand{forged})...), "the root of 1 changes"},
		"other bytes later":              {later, "the manifest of example.com/c"},
	} {
		victim := catalogOf(append(first(good), smaller, PublishCommand{published})...)
		tt.from.apply(ClusterCommand{"one"}) // one entry more
		err := receiveFrom(tt.from, victim)
		if tt.want == "" && err != nil || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%s: %v, want %q", name, err, tt.want)
		}
	}
}

// Local damage is no reason to refuse the snapshot that would repair it.
func TestSnapshotHealsTreeHead(t *testing.T) {
	t.Parallel()
	db := replicatetest.NewDatabase(t, "sum.example.org")
	db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n")
	first := []Command{ClusterCommand{"one"}, TrustCommand{db.Key}, HeadCommand{Database: db.Name, Note: db.Head(1)}}
	from, to := newMachine(t), newMachine(t)
	from.apply(append(first, ClusterCommand{"one"})...)
	to.apply(first...)
	if err := to.catalog.Update(func(s Tx) error {
		k, v := s.bucket(bucketHeads).Cursor().First()
		v = bytes.Clone(v)
		v[len(v)-5] ^= 1
		return s.bucket(bucketHeads).Put(bytes.Clone(k), v)
	}); err != nil {
		t.Fatal(err)
	}
	if err := receiveFrom(from, to); err != nil {
		t.Error(err)
	}
}

// An attacker can publish two files whose digests share 64 bits. They must not block a snapshot.
func TestReceivedBytesWithSimilarDigests(t *testing.T) {
	t.Parallel()
	data := []byte(`{"Version":"v1.0.0"}`)
	r := &receivedChecker{checker: &checker{yield: func(err error) bool { t.Error(err); return false }}, seed: maphash.MakeSeed()}
	one := artifact.Manifest{Module: module.Version{Path: "example.com/a", Version: "v1.0.0"}, Info: artifact.RefOf(data)}
	other := one
	other.Module.Version = "v1.0.1"
	other.Info.Digest[8]++
	for _, m := range []artifact.Manifest{other, one} {
		if err := r.expectFiles(m); err != nil {
			t.Fatal(err)
		}
	}
	if err := r.checkInlineRow(one.Info.Digest[:], append([]byte{0, 0}, data...)); err != nil || r.next != 1 {
		t.Errorf("inlineRow() = %v, with %d files found, want 1", err, r.next)
	}
}

// receiveFrom makes a node receive the catalog of another node.
func receiveFrom(from, to *machine) error {
	_, err := to.receive(from.sent(), uint64(from.at()))
	return err
}
