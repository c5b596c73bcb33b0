package own

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
)

// If a data directory is rolled back, the log loses records that may already be signed. Signing
// different records in their place would fork the database. To detect this, each node with the key
// keeps a .head file next to the key file, which holds the last head that it has seen.
//
// For example, if that file says 1207 records but the log has only 1200, the node refuses to sign.
// It also sends that "lost head" to the other nodes, so that they stop signing too.

// headFile returns the path of this node's .head file. The file holds the last tree head of the own
// log that the node has seen. It is kept next to the key file, outside the data directory, so that
// it survives a rollback of that directory and reveals it.
func (s *signer) headFile() string { return s.key.headFilePrefix() + s.Node.ID() + ".head" }

// lastSeenTree returns the tree head saved in this node's .head file. The error matches
// [fs.ErrNotExist] if there is no such file.
func (s *signer) lastSeenTree() (tlog.Tree, error) { return readHeadFile(s.headFile()) }

func readHeadFile(file string) (tlog.Tree, error) {
	data, err := readSmall(file)
	if err != nil {
		return tlog.Tree{}, err
	}

	tree, err := tlog.ParseTree(data)
	if err != nil || tree.N > artifact.MaxTreeSize {
		return tlog.Tree{}, refuse("%s is damaged, so a rollback cannot be ruled out; "+
			"see docs/checksum-database.md#faults", file)
	}
	return tree, nil
}

// checkHeadFile returns an error unless the tree extends or equals the head in this node's .head
// file, if there is one. It also reports whether the two are equal.
func (s *signer) checkHeadFile(ctx context.Context, tree tlog.Tree) (same bool, err error) {
	seen, err := s.lastSeenTree()
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil || seen == tree {
		return err == nil, err
	}

	root, err := tlog.TreeHash(min(seen.N, tree.N), s.Catalog.Hashes(ctx))
	if err == nil && root != seen.Hash {
		err = refuse("this node has seen a signed head of %d records that its log does not contain, so its data directory is a copy or was rolled back: %s", seen.N, adviceNewName)
	}
	return false, err
}

// checkNoRollback detects a rollback. It returns an error if any node has seen a signed head that
// is not a prefix of the log at the given size.
func (s *signer) checkNoRollback(ctx context.Context, size int64) error {
	tree, err := s.tree(ctx, size)
	if err == nil {
		_, err = s.checkHeadFile(ctx, tree)
	}
	return cmp.Or(err, s.checkLostHeads(ctx))
}

// checkAllHeadFiles returns an error unless the log contains the tree head saved in each .head file
// (see [signer.headFile]). It reads all such files next to the key file, not just this node's. They
// are named after the node's id, and a restored node has a new id.
func (s *signer) checkAllHeadFiles(ctx context.Context) error {
	for _, file := range s.key.headFiles() {
		if !strings.HasSuffix(file, ".head") {
			continue // a temporary file left by an interrupted write
		}

		tree, err := readHeadFile(file)
		if err != nil {
			return err
		}
		if !s.logContains(ctx, tree) {
			return refuse("a .head file beside the key has a head of %d records that the bucket lacks: "+
				"put the objects of own/ back, or %s", tree.N, adviceRetire)
		}
	}
	return nil
}

// writeHeadFile saves tree to this node's .head file, so that a later rollback can be detected. It
// is called for trees that have been signed or are about to be. It fails if the log does not
// contain the previously saved tree, but not if the file cannot be written.
func (s *signer) writeHeadFile(ctx context.Context, tree tlog.Tree) error {
	if same, err := s.checkHeadFile(ctx, tree); same || err != nil {
		return err
	}

	err := disk.Replace(s.headFile(), tlog.FormatTree(tree))
	failedBefore := s.headFileFailed.Swap(err != nil)
	if err == nil || failedBefore {
		return nil
	}

	if len(s.Witnesses.Keys()) == 0 && !s.UseBucket {
		s.Log.Warn("a rollback of the data directory would fork the private checksum database: make the key's directory writable, or add witnesses",
			"name", s.key.Name, "err", err)
	}
	return nil
}

// logContains reports whether tree is a prefix of the log. If the catalog cannot be read, it
// returns true, because a read error is no evidence of a rollback. The catalog reports such errors
// itself.
func (s *signer) logContains(ctx context.Context, tree tlog.Tree) bool {
	st, err := s.Catalog.State(ctx)
	if err != nil {
		return true
	}
	if st.Size < tree.N {
		return false
	}

	root, err := tlog.TreeHash(tree.N, s.Catalog.Hashes(ctx))
	return err != nil || root == tree.Hash
}

// findLostHead compares the log with this node's .head file, and updates lostHead.
func (s *signer) findLostHead(ctx context.Context) {
	var lost *tlog.Tree
	if seen, err := s.lastSeenTree(); err == nil && !s.logContains(ctx, seen) {
		lost = &seen
	}
	s.lostHead.Store(lost)
}

// checkLostHeads returns an error if another node has seen a signed head that this node's log does
// not contain, which indicates a rollback. This node's own .head file would not reveal that if the
// node was down when the head was signed. It also fails while too few nodes have reported.
func (s *signer) checkLostHeads(ctx context.Context) error {
	heads, err := s.LostHeads(s.key.Name)
	if err != nil {
		return err
	}

	for _, tree := range heads {
		if tree.N >= 0 && !s.logContains(ctx, tree) {
			return refuse("another node has seen a signed head of %d records that the log does not contain, so the data directories are copies or were rolled back: %s", tree.N, adviceNewName)
		}
	}
	return nil
}

// LostHeads returns the signed tree heads that this node has seen but that its log does not
// contain, keyed by database name. Any such head indicates that the data directory was rolled back
// to an earlier state.
func (db *DB) LostHeads() map[string]tlog.Tree {
	var lost map[string]tlog.Tree
	for _, s := range db.signers() {
		if tree := s.lostHead.Load(); tree != nil {
			if lost == nil {
				lost = map[string]tlog.Tree{}
			}
			lost[s.key.Name] = *tree
		}
	}
	return lost
}
