package catalog

import (
	"context"
	"encoding/binary"
	"errors"
	"math/bits"
	"sync"

	"golang.org/x/mod/sumdb/tlog"
)

// compactTree is the right edge of an append-only Merkle tree (RFC 6962 §2.1). It holds the size
// and the roots of the complete subtrees, largest first. For example, a tree of 13 leaves consists
// of subtrees of 8, 4 and 1 leaves. Their roots suffice to append a leaf and to compute the root.
type compactTree struct {
	size  int64
	nodes []tlog.Hash
}

// add appends a leaf. Subtrees of equal size are merged, like the carries in a binary addition.
func (c *compactTree) add(leaf tlog.Hash) {
	for n := c.size; n&1 == 1; n >>= 1 {
		last := len(c.nodes) - 1
		leaf = tlog.NodeHash(c.nodes[last], leaf)
		c.nodes = c.nodes[:last]
	}
	c.nodes = append(c.nodes, leaf)
	c.size++
}

// root returns the tree's root hash.
func (c compactTree) root() tlog.Hash {
	if len(c.nodes) == 0 {
		h, _ := tlog.TreeHash(0, nil)
		return h
	}

	h := c.nodes[len(c.nodes)-1]
	for i := len(c.nodes) - 2; i >= 0; i-- {
		h = tlog.NodeHash(c.nodes[i], h)
	}
	return h
}

// encode returns the size as 8 big-endian bytes, followed by the hashes.
func (c compactTree) encode() []byte {
	b := binary.BigEndian.AppendUint64(nil, uint64(c.size))
	for _, h := range c.nodes {
		b = append(b, h[:]...)
	}
	return b
}

func parseCompact(b []byte) (c compactTree, err error) {
	if len(b) < 8 || len(b)%tlog.HashSize != 8 {
		return c, errors.New("malformed Merkle state")
	}

	c.size = int64(binary.BigEndian.Uint64(b))
	for b = b[8:]; len(b) > 0; b = b[tlog.HashSize:] {
		c.nodes = append(c.nodes, tlog.Hash(b[:tlog.HashSize]))
	}
	if c.size < 0 || bits.OnesCount64(uint64(c.size)) != len(c.nodes) {
		return c, errors.New("malformed Merkle state")
	}
	return c, nil
}

// Root returns the size and root hash of the catalog's Merkle tree (RFC 6962), which has one leaf
// per manifest change. If two nodes have the same size but different roots, one of them is damaged.
func (c *Reader) Root() (seq int64, root tlog.Hash) {
	c.View(func(tx Tx) error {
		tree, err := tx.merkle()
		seq, root = tree.size, tree.root()
		return err
	})
	return seq, root
}

// RootAt recomputes the root hash that the tree had at size seq, which requires reading the first
// seq leaves.
func (c *Reader) RootAt(ctx context.Context, seq int64) (tlog.Hash, error) {
	var tree compactTree
	err := c.Read(ctx, func(tx Tx) error {
		cur := tx.bucket(bucketLeaves).Cursor()
		for k, v := cur.First(); tree.size < seq; k, v = cur.Next() {
			if n, err := leafSeq(k); err != nil || n != tree.size || len(v) < tlog.HashSize {
				return damaged(errors.New("it is missing or malformed"), "catalog leaf %d", tree.size)
			}
			tree.add(tlog.Hash(v[:tlog.HashSize]))
		}
		return nil
	})
	return tree.root(), err
}

const maxRoots = 4096

// Roots remembers the Merkle root for each of the last maxRoots tree sizes. The catalog itself
// stores only the current tree.
type Roots struct {
	mu     sync.Mutex
	tree   compactTree         // guarded by mu
	bySize map[int64]tlog.Hash // root hash for each tree size; guarded by mu
}

// At returns the root of the first seq leaves, if [Roots.Follow] has recorded it and not yet
// discarded it.
func (r *Roots) At(seq int64) (tlog.Hash, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	h, ok := r.bySize[seq]
	return h, ok
}

// Follow records the root hash that c's Merkle tree had after each leaf added since the previous
// call.
func (r *Roots) Follow(c *DB) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return c.View(r.followLocked)
}

// followLocked is Follow within a transaction. The caller must hold mu.
func (r *Roots) followLocked(tx Tx) error {
	current, err := tx.merkle()
	if err != nil {
		return err
	}
	if r.bySize == nil || current.size < r.tree.size || current.size-r.tree.size > maxRoots {
		r.reset(current)
		return nil
	}

	cur := tx.bucket(bucketLeaves).Cursor()
	for k, v := cur.Seek(bigEndian(r.tree.size)); k != nil && r.tree.size < current.size; k, v = cur.Next() {
		if seq, err := leafSeq(k); err != nil || seq != r.tree.size || len(v) < tlog.HashSize {
			break
		}
		r.tree.add(tlog.Hash(v[:tlog.HashSize]))
		r.bySize[r.tree.size] = r.tree.root()
		delete(r.bySize, r.tree.size-maxRoots)
	}

	// A mismatch means that the catalog was replaced, or that a leaf is damaged.
	if r.tree.size != current.size || r.tree.root() != current.root() {
		r.reset(current)
	}
	return nil
}

// reset discards the recorded roots and starts again from tree. The caller must hold mu.
func (r *Roots) reset(tree compactTree) {
	r.tree = tree
	r.bySize = map[int64]tlog.Hash{tree.size: tree.root()}
}
