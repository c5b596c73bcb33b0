package replicate

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
)

// saved writes the snapshot that c sends to a file in dir, and returns its path.
func saved(t *testing.T, c *catalog.DB, dir string) string {
	t.Helper()
	var b bytes.Buffer
	if err := c.Send(t.Context(), &b); err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, "received")
	if err := catalog.Receive(path, &b, 1<<30); err != nil {
		t.Fatal(err)
	}
	return path
}

// A cluster that is restored from any node's catalog has the same content and root, has a new id,
// and can grow.
func TestRefound(t *testing.T) {
	simulate(t, func(t *testing.T) {
		old := newCluster(t, 3)
		for i := range 3 {
			old.publishAt(i, "example.com/a", []string{"v1.0.0", "v1.1.0", "v1.2.0"}[i])
		}
		old.same()
		seq, root := old.nodes[2].Catalog.Root()
		gone := old.nodes[1].ID()
		old.lead("remove", func(lead *Node) error {
			if lead.ID() == gone {
				gone = old.nodes[0].ID()
			}
			return lead.Membership.Remove(t.Context(), gone)
		})

		old.lead("note where a vote goes", func(lead *Node) error {
			return newReconciler(lead.Membership, lead.config).setMoveTarget(t.Context(), old.nodes[2].ID())
		})
		poll.WaitFor(t, "the note at node 2", func() (noted bool) {
			if err := old.nodes[2].dir.catalog.View(func(s catalog.Tx) error { noted = s.Rebalancing() != ""; return nil }); err != nil {
				t.Fatal(err)
			}
			return noted
		})

		dir := t.TempDir()
		path := saved(t, old.nodes[2].dir.catalog, dir)
		c, err := OpenCatalogFile(path)
		if err != nil {
			t.Fatal(err)
		}
		for err := range c.Check(t.Context(), nil) {
			t.Errorf("what was sent is damaged: %v", err)
		}
		point, err := c.Point(t.Context())
		if err != nil || point.Seq != seq || point.Root != root || point.Cluster != old.nodes[2].Cluster() || point.Manifests != 3 {
			t.Fatalf("Point() = %+v, %v, want %d leaves and %v", point, err, seq, root)
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		if err := NoteRestore(dir, nil); err != nil {
			t.Fatal(err)
		}
		why := someAudit()
		id, err := Refound(dir, path, why)
		if err != nil {
			t.Fatal(err)
		}
		cat, err := OpenCatalog(dir)
		if err != nil {
			t.Fatal(err)
		}
		for err := range cat.Check(t.Context(), nil) {
			t.Errorf("fsck of what was founded anew: %v", err)
		}
		if err := cat.Close(); err != nil {
			t.Fatal(err)
		}

		fresh := &cluster{t: t, net: newNetwork(t), db: old.db}
		fresh.add()
		fresh.dirs[0] = dir
		n := fresh.open(0)
		if n.ID() != id.Node || n.Cluster() != id.Cluster || n.Cluster() == old.nodes[2].Cluster() || n.ID() == old.nodes[2].ID() {
			t.Errorf("it is node %s of cluster %s, want %+v and another than before", n.ID(), n.Cluster(), id)
		}
		if s, r := n.Catalog.Root(); s != seq || r != root {
			t.Errorf("it holds %d leaves with the root %v, want %d and %v", s, r, seq, root)
		}
		if all, err := n.Catalog.SearchAudits(t.Context(), catalog.AuditFilter{}); err != nil || len(all) != 1 || all[0].Reason != why.Reason {
			t.Errorf("Audits() = %+v, %v", all, err)
		}
		fresh.registered(0)
		if err := n.dir.catalog.View(func(s catalog.Tx) error {
			if all, err := s.Peers(); err != nil || len(all) != 1 || all[0].ID != id.Node {
				t.Errorf("the node table has %+v, %v, want node %s alone", all, err, id.Node)
			}
			if s.Gone(gone) {
				t.Error("who was removed from the old cluster is in the table of the new one")
			}
			if to := s.Rebalancing(); to != "" {
				t.Errorf("a vote is on its way to node %s of the old cluster", to)
			}
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		fresh.publish("example.com/b", "v1.0.0")
		fresh.add()
		fresh.join(1, true)
		fresh.same()
		fresh.close(0)
		fresh.open(0)
		fresh.publish("example.com/c", "v1.0.0")
		fresh.same()
	})
}

// After an interrupted restore no node starts in the directory, and the restore can be repeated.
func TestInterruptedRefound(t *testing.T) {
	t.Parallel()
	from, _ := lived(t)
	cat, err := OpenCatalog(from)
	if err != nil {
		t.Fatal(err)
	}
	defer cat.Close()
	seq, root := cat.Root()
	for _, left := range [][]string{{}, {"raft"}, {"raft", catalog.Name}, {"raft", catalog.Name, "node.json"}} {
		dir, whole := t.TempDir(), t.TempDir()
		if err := NoteRestore(dir, map[string]int{"a": 1}); err != nil {
			t.Fatal(err)
		}
		if err := NoteRestore(whole, nil); err != nil {
			t.Fatal(err)
		}
		if _, err := Refound(whole, saved(t, cat.catalog, whole)); err != nil {
			t.Fatal(err)
		}
		for _, name := range left { // the files that the first attempt left
			if err := os.Rename(filepath.Join(whole, name), filepath.Join(dir, name)); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := Open(t.Context(), Config{Dir: dir}); !errors.Is(err, ErrRestoring) {
			t.Errorf("with %q: Open() = %v, want %v", left, err, ErrRestoring)
		}
		if _, err := Identify(dir); !errors.Is(err, ErrRestoring) {
			t.Errorf("with %q: Identify() = %v, want %v", left, err, ErrRestoring)
		}
		if _, err := OpenCatalog(dir); !errors.Is(err, ErrRestoring) {
			t.Errorf("with %q: OpenCatalog() = %v, want %v", left, err, ErrRestoring)
		}
		if b, err := RestoreNote(dir); err != nil || strings.TrimSpace(string(b)) != `{"a":1}` {
			t.Errorf("with %q: RestoreNote() = %q, %v", left, b, err)
		}
		if _, err := Refound(dir, saved(t, cat.catalog, dir)); err != nil {
			t.Fatalf("with %q: %v", left, err)
		}
		n := openNode(t, Config{Dir: dir})
		if s, r := n.Catalog.Root(); s != seq || r != root {
			t.Errorf("with %q: it holds %d leaves with the root %v, want %d and %v", left, s, r, seq, root)
		}
		n.Close()
	}
}

// Refound refuses a directory without NoteRestore, and an empty catalog.
func TestRefoundRefused(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	dir := t.TempDir()
	path := saved(t, m.catalog, dir)
	if _, err := Refound(dir, path); err == nil {
		t.Error("a directory becomes a node's without NoteRestore")
	}
	if err := NoteRestore(dir, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := Refound(dir, path); !errors.Is(err, artifact.ErrVerification) {
		t.Errorf("Refound() of an empty catalog = %v", err)
	}
	if _, err := os.Stat(filepath.Join(dir, "node.json")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("node.json after a refusal: %v", err)
	}
}

// A catalog of a later release is reported as newer, not as damaged, with advice.
func TestCatalogFileOfTheFuture(t *testing.T) {
	t.Parallel()
	m := fullMachine(t)
	path := saved(t, m.catalog, t.TempDir())
	if err := setRow(path, "cfg", []byte("level"), binary.AppendUvarint(nil, catalog.NewestLevel+1)); err != nil {
		t.Fatal(err)
	}
	if _, err := OpenCatalogFile(path); !errors.Is(err, catalog.ErrNewer) || strings.Contains(err.Error(), "damaged") {
		t.Errorf("OpenCatalogFile = %v, want %v", err, catalog.ErrNewer)
	}
}
