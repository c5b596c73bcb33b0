package sumdb

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
)

// trees reads signed trees from stored tiles, and fetches any missing tiles.
type trees struct {
	*shared
	sources *sources
	// storedEdges caches pairs of tree sizes (older, newer) for which all the tiles needed for a
	// consistency proof are stored.
	storedEdges lru.Cache[sizePair, bool]
}

// sizePair identifies two trees of the same database by their sizes.
type sizePair struct{ older, newer int64 }

// fetchMode says whether a read may fetch the tiles that are not stored on this node.
type fetchMode bool

const (
	noFetch  fetchMode = false
	mayFetch fetchMode = true
)

// view returns a hash reader for a tree that is already verified. The reader fetches and stores any
// missing tiles.
func (trees *trees) view(ctx context.Context, tree tlog.Tree) *view {
	return &view{trees: trees, ctx: ctx, tree: tree, mode: mayFetch}
}

// stagingView returns a hash reader that keeps its tiles in memory until [view.save] is called. A
// tree that is not yet known to be consistent with the committed one needs such a reader.
func (trees *trees) stagingView(ctx context.Context, h head) *view {
	v := trees.view(ctx, h.Tree)
	v.staged = make(map[tlog.Tile][]byte)
	v.firstAttempt.peersLast = h.peersLast
	return v
}

// edgeAvailable reports whether this node has the tiles that prove the older tree to be a prefix of
// the newer one, after fetching them if mode allows. See [trees.ensureEdge].
func (trees *trees) edgeAvailable(ctx context.Context, older, newer head, mode fetchMode) bool {
	return trees.ensureEdge(ctx, older.Tree, newer.Tree, mode) == nil
}

// checkRecords checks that the tree contains the given records, reading its hashes from hr. If a
// record's id is out of range, the returned error wraps rangeErr.
func checkRecords(tree tlog.Tree, hr tlog.HashReader, records []artifact.Record, rangeErr error) error {
	indexes := make([]int64, len(records))
	for i, r := range records {
		if r.ID < 0 || r.ID >= tree.N {
			return fmt.Errorf("record %d of %s lies beyond the tree of %d records: %w",
				r.ID, r.Database, tree.N, rangeErr)
		}
		indexes[i] = tlog.StoredHashIndex(0, r.ID)
	}

	hashes, err := hr.ReadHashes(indexes)
	if err != nil {
		return err
	}

	for i, r := range records {
		if hashes[i] != tlog.RecordHash(r.Text) {
			return fmt.Errorf("record %d of %s has another hash in the tree of %d records; text %.300q: %w",
				r.ID, r.Database, tree.N, r.Text, artifact.ErrVerification)
		}
	}
	return nil
}

// errNotPrefix means that a tree is not a prefix of the committed one.
var errNotPrefix = fmt.Errorf("is not a prefix of the committed tree: %w", artifact.ErrVerification)

// ensureEdge ensures that the store has the tiles that prove the older tree to be a prefix of the
// newer tree. A client that knows the newer tree requests these tiles to verify the older head. If
// the trees are equal, these are the tree's partial tiles, known as its right edge.
func (trees *trees) ensureEdge(ctx context.Context, older, newer tlog.Tree, mode fetchMode) error {
	if trees.isEdgeStored(older, newer) {
		return nil
	}

	root, err := tlog.TreeHash(older.N, &view{trees: trees, ctx: ctx, tree: newer, mode: mode})
	if err != nil {
		return fmt.Errorf("edge of the tree of %d records in that of %d: %w", older.N, newer.N, err)
	}
	if root != older.Hash {
		return fmt.Errorf("the tree of %d records %w (it has %d records)", older.N, errNotPrefix, newer.N)
	}

	trees.storedEdges.Put(sizePair{older: older.N, newer: newer.N}, true, noCost, noExpiry)
	return nil
}

// isEdgeStored reports whether [trees.ensureEdge] is known to have succeeded. It reads no tile.
func (trees *trees) isEdgeStored(older, newer tlog.Tree) bool {
	_, ok := trees.storedEdges.Get(sizePair{older: older.N, newer: newer.N})
	return ok
}

// check verifies that h's tree contains r. Afterwards the store contains every tile that a client
// with an empty cache needs to do the same.
func (trees *trees) check(ctx context.Context, h head, r artifact.Record, mode fetchMode) error {
	v := &view{trees: trees, ctx: ctx, tree: h.Tree, mode: mode}
	return checkRecords(h.Tree, v, []artifact.Record{r}, artifact.ErrVerification)
}

// prove is like [trees.check], and returns r with its proof, which nearly doubles the hashing.
func (trees *trees) prove(ctx context.Context, h head, r artifact.Record, mode fetchMode) (artifact.Record, error) {
	v := view{trees: trees, ctx: ctx, tree: h.Tree, mode: mode}
	return v.prove(r)
}

// prove is like [trees.prove], but uses the view's tree.
func (v *view) prove(r artifact.Record) (artifact.Record, error) {
	if r.ID >= v.tree.N {
		return r, fmt.Errorf("record id %d is not in the tree of %d records of %s: %w",
			r.ID, v.tree.N, v.trees.name, artifact.ErrVerification)
	}

	var err error
	r.TreeSize = v.tree.N
	if r.Proof, err = proveRecord(v.tree, r, v); err != nil {
		return r, err
	}
	return r, r.Check(v.tree.Hash)
}

// proveRecord returns the proof of r in tree. It also reads the record's own hash, so that hr
// always authenticates and stores the record's tile.
func proveRecord(tree tlog.Tree, r artifact.Record, hr tlog.HashReader) (tlog.RecordProof, error) {
	index := tlog.StoredHashIndex(0, r.ID)
	var leaf []tlog.Hash
	proof, err := tlog.ProveRecord(tree.N, r.ID, tlog.HashReaderFunc(func(indexes []int64) ([]tlog.Hash, error) {
		hashes, err := hr.ReadHashes(append(slices.Clone(indexes), index))
		if err != nil {
			return nil, err
		}
		leaf = hashes[len(indexes):]
		return hashes[:len(indexes)], nil
	}))
	if err == nil && leaf == nil { // a tree of one record has an empty proof
		leaf, err = hr.ReadHashes([]int64{index})
	}
	if err != nil {
		return nil, err
	}

	if want := tlog.RecordHash(r.Text); leaf[0] != want {
		return nil, fmt.Errorf("record %d of %s has the hash %v, its signed tree of %d records has %v there; text %.300q: %w",
			r.ID, r.Database, want, tree.N, leaf[0], r.Text, artifact.ErrVerification)
	}
	return proof, nil
}
