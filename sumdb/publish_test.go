package sumdb

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"syscall"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/sumdb/sumdbtest"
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
		if err := second.StoreTiles(t.Context(), r, test.change(first.TilesToSend(r, nil))); err != nil {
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

// verifyNew adds a record to the database, grows it by more than a tile, and verifies the record at p.
func (c *cluster) verifyNew(t *testing.T, p *peerNode) artifact.Record {
	t.Helper()
	m := mv("example.com/new@v1.0.0")
	add(c.src, m)
	c.src.Grow(700)

	r, err := p.Verify(t.Context(), m)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestVerifyLeavesDiskFaultToStoreTiles(t *testing.T) {
	t.Parallel()
	c := pair(t, 1, nil)
	n := c.nodes[0]
	n.wg.Wait()

	verified := make(chan struct{})
	n.config.Tiles.sync = func(*os.File) error {
		select {
		case <-verified:
		case <-t.Context().Done():
		}
		return syscall.ENOSPC
	}
	r := c.verifyNew(t, n)
	close(verified)

	err := n.WithHead(t.Context(), r, func(r artifact.Record, head *artifact.NewHead) error {
		return n.StoreTiles(t.Context(), r, n.TilesToSend(r, head))
	})
	if !errors.Is(err, artifact.ErrNoSpace) {
		t.Errorf("Publish: %v, want no space", err)
	}
}

func TestTilesOfNewHeadAreOnDiskBeforeItsCommit(t *testing.T) {
	t.Parallel()
	c := pair(t, 2, nil)
	first := c.nodes[0]
	kept := want(t, first.DB, mv("example.com/kept@v1.0.0"))

	err := first.WithHead(t.Context(), c.verifyNew(t, first), func(r artifact.Record, head *artifact.NewHead) error {
		if head == nil {
			t.Fatal("the head had a commit of its own")
		}
		tree, err := openTree(c.src.Key(), head.Note)
		if err != nil {
			return err
		}

		for _, n := range c.nodes {
			if err := n.StoreTiles(t.Context(), r, first.TilesToSend(r, head)); err != nil {
				return err
			}

			onDisk := newTileStore(n.config.Tiles.root)
			if err := errors.Join(CheckOffline(onDisk, tree, r), CheckOffline(onDisk, tree, kept)); err != nil {
				t.Errorf("%s: %v", n, err)
			}
		}
		return first.replica.CommitTreeHead(t.Context(), r.Database, head.Note, head.Base, head.Proof)
	})
	if err != nil {
		t.Error(err)
	}
}

func TestPublishUsesHeadThatCameFirst(t *testing.T) {
	t.Parallel()
	c := pair(t, 2, nil)
	first := c.nodes[0]
	r := c.verifyNew(t, first)
	c.log(t, c.nodes[1], "newer")

	var withHead []bool
	err := first.WithHead(t.Context(), r, func(r artifact.Record, head *artifact.NewHead) error {
		withHead = append(withHead, head != nil)
		if head != nil {
			c.syncAll() // a node applies the log up to its own command, even if that is refused
			return first.replica.CommitTreeHead(t.Context(), r.Database, head.Note, head.Base, head.Proof)
		}
		return first.replica.Publish(mv("example.com/new@v1.0.0"), r)
	})
	if want := []bool{true, false}; err != nil || !slices.Equal(withHead, want) {
		t.Errorf("Publish: %v, attempts with a head: %v; want success and %v", err, withHead, want)
	}
}

func TestSentHeadOfForkFreezesDatabase(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, 3000, nil)
	fork := c.src.Fork(3000)
	n := c.nodes[0]
	kept := c.log(t, n, "kept")

	evil := mv("example.com/evil@v1.0.0")
	add(fork, evil)
	fork.Grow(5)
	misled := open(t, Config{Key: fork.Key(), Catalog: sumdbtest.NewCatalog(fork.Key()), Direct: fork})
	r := want(t, misled, evil)
	h, err := misled.history.committed(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	sent := misled.TilesToSend(r, &artifact.NewHead{Note: h.note})
	if err := n.StoreTiles(t.Context(), r, sent); !errors.Is(err, errFrozen) {
		t.Errorf("StoreTiles: %v, want a fork", err)
	}

	c.src.Lie(sumdbtest.Lies{Down: true})
	wantLines(t, newGoClient(t, n, c.src.Key(), nil), kept)
}
