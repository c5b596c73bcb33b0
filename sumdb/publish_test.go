package sumdb

import (
	"bytes"
	"errors"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// After StoreTiles, a node can answer for the record without the publishing node, the sources or other
// tiles.
func TestStoreTiles(t *testing.T) {
	t.Parallel()
	c := pair(t, 2, nil)
	first, second := c.nodes[0], c.nodes[1]
	r, err := first.Record(t.Context(), mv("example.com/kept@v1.0.0"))
	if err != nil {
		t.Fatal(err)
	}
	if err := second.StoreTiles(t.Context(), r, nil); err != nil {
		t.Fatal(err)
	}
	wrong := r
	wrong.Text = append([]byte("x"), r.Text...)
	if err := second.StoreTiles(t.Context(), wrong, nil); !errors.Is(err, artifact.ErrVerification) {
		t.Errorf("StoreTiles of a record with another text: %v, want a refusal", err)
	}
	beyond := r
	beyond.ID = 1 << 40
	if err := second.StoreTiles(t.Context(), beyond, nil); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("StoreTiles of a record beyond the tree: %v, want unavailable", err)
	}
	now, err := second.history.committed(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := second.trees.prove(t.Context(), now, r, noFetch); err != nil { // without fetching
		t.Errorf("after StoreTiles, alone: %v", err)
	}
}

// Tiles that come with the request are not fetched again. They are not trusted either.
func TestStoreSentTiles(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		change  func([]byte) []byte
		fetches bool
	}{
		"whole":     {func(b []byte) []byte { return b }, false},
		"truncated": {func(b []byte) []byte { return b[:len(b)-1] }, true},
		"false":     {func(b []byte) []byte { return bytes.Repeat([]byte{1}, len(b)) }, true},
	} {
		c := pair(t, 2, nil)
		first, second := c.nodes[0], c.nodes[1]
		buried := mv("example.com/buried@v1.0.0")
		add(c.src, buried)
		c.src.Grow(tileWidth * tileWidth) // its tiles of levels 0 and 1 are full
		c.publish(t, first, buried)
		r, err := first.Record(t.Context(), buried)
		if err != nil {
			t.Fatal(err)
		}
		c.syncAll()
		now, err := second.history.committed(t.Context())
		if err != nil || !second.trees.edgeAvailable(t.Context(), now, now, mayFetch) {
			t.Fatal("the second node lacks the edge:", err)
		}
		first.wasAsked()
		if err := second.StoreTiles(t.Context(), r, test.change(first.TilesToSend(r))); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if asked := first.wasAsked(); len(asked) > 0 != test.fetches {
			t.Errorf("%s: the sender was asked for %q", name, asked)
		}
		if _, err := second.trees.prove(t.Context(), now, r, noFetch); err != nil {
			t.Errorf("%s: after StoreTiles, alone: %v", name, err)
		}
	}
}

// No peer has the tile of a record that is new to the cluster, so the source is asked first. A node
// that cannot own lookups asks its peers first, because its source may be a distant node.
func TestTilesOfNewRecordSkipPeers(t *testing.T) {
	t.Parallel()
	for _, owns := range []bool{true, false} {
		c := newCluster(t, 2, 3000, func(c *Config) {
			if owns {
				c.Owner = func(module.Version) Source { return nil }
			}
		})
		old := mv("example.com/old@v1.0.0")
		add(c.src, old)
		c.src.Grow(700)
		c.log(t, c.nodes[0], "newest")
		c.nodes[1].wasAsked()
		c.publish(t, c.nodes[0], old)
		if asked := c.nodes[1].wasAsked(); (len(asked) == 0) != owns {
			t.Errorf("the node owns lookups: %v; its peer was asked for %q", owns, asked)
		}
	}
}
