package replicate

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

func changesOf(t *testing.T, n *Node, from int64) (all []artifact.Change) {
	t.Helper()
	for c, err := range n.Catalog.Changes(t.Context(), from) {
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, c)
	}
	return all
}

// Changes yields the final state of every manifest, in seq order.
func TestChanges(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	n := openNode(t, Config{Dir: t.TempDir()})
	db := trusting(t, n)
	a := db.AddModule("example.com/a", "v1.0.0", "module example.com/a\n")
	for i := range pageSize + 3 {
		db.AddModule(fmt.Sprintf("example.com/m%d", i), "v1.0.0", "module x\n")
	}
	advance(t, n, db)
	half := db.Publication(a, db.Size())
	half.Manifest.Zip = artifact.Ref{}
	if len(changesOf(t, n, 0)) != 0 {
		t.Error("changes of an empty catalog")
	}
	woken := n.Catalog.Wake()
	if _, err := n.Publisher.ProposeManifest(t.Context(), half); err != nil {
		t.Fatal(err)
	}
	<-woken
	first := changesOf(t, n, 0)
	if len(first) != 1 || first[0].Seq != 0 || !sameParts(first[0].Manifest, half.Manifest) {
		t.Errorf("Changes() = %+v", first)
	}
	for i := range pageSize + 3 {
		publish(t, n, db, fmt.Sprintf("example.org/n%d", i), "v1.0.0")
	}
	if _, err := n.Publisher.ProposeManifest(t.Context(), db.Publication(a, db.Size())); err != nil {
		t.Fatal(err)
	}
	all := changesOf(t, n, 0)
	last := all[len(all)-1]
	if len(all) != pageSize+4 || last.Seq != pageSize+4 || last.Manifest.Module.Path != "example.com/a" || last.Manifest.Zip.IsZero() {
		t.Errorf("%d changes, the last is %+v", len(all), last)
	}
	if !slices.IsSortedFunc(all, func(a, b artifact.Change) int { return int(a.Seq - b.Seq) }) {
		t.Error("changes out of order")
	}
	for _, c := range all {
		if seq, err := n.Catalog.SeqOf(t.Context(), c.Manifest.Module); err != nil || seq != c.Seq {
			t.Errorf("Place(%s) = %d, %v, want %d", c.Manifest.Module, seq, err, c.Seq)
		}
	}
	if _, err := n.Catalog.SeqOf(t.Context(), module.Version{Path: "example.com/never", Version: "v1.0.0"}); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Place of nothing: %v", err)
	}
	if rest := changesOf(t, n, last.Seq); len(rest) != 1 || rest[0].Seq != last.Seq {
		t.Errorf("changes from the last leaf on: %+v", rest)
	}
	if rest := changesOf(t, n, last.Seq+1); len(rest) != 0 {
		t.Errorf("changes behind the last leaf: %+v", rest)
	}
}

func rootAt(n *Node, seq int64) (tlog.Hash, bool) {
	n.Roots.update()
	return n.Roots.own.At(seq)
}

// Roots remembers earlier roots, also within one batch and after an installed snapshot.
func TestRootAt(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 1)
		n := c.nodes[0]
		start, root := n.Catalog.Root()
		if h, ok := rootAt(n, start); !ok || h != root {
			t.Errorf("RootAt(%d) = %v, %v", start, h, ok)
		}
		for i := range 5 {
			c.publish("example.com/a", fmt.Sprintf("v1.%d.0", i))
			seq, want := n.Catalog.Root()
			if h, ok := rootAt(n, seq); !ok || h != want {
				t.Errorf("RootAt(%d) = %v, %v, want %v", seq, h, ok, want)
			}
		}
		if _, ok := rootAt(n, 6); ok {
			t.Error("a root of leaves that are not there")
		}
		c.cut()
		c.join(c.add(), false)
		c.same()
		c.publish("example.com/b", "v1.0.0")
		c.same()
		for seq := int64(5); seq <= 6; seq++ {
			want, ok := rootAt(n, seq)
			if got, ok2 := rootAt(c.nodes[1], seq); !ok || !ok2 || got != want {
				t.Errorf("RootAt(%d) = %v, %v and %v, %v", seq, want, ok, got, ok2)
			}
		}
	})
}
