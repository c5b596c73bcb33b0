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

// markFile returns the path of this node's mark, the file with the last head that the node has seen.
// It is outside the data directory, so that a rollback of the directory can be detected.
func (s *signer) markFile() string { return s.key.markPrefix() + s.Node.ID() + ".head" }

// marked returns the head in this node's mark. The error matches [fs.ErrNotExist] if there is none.
func (s *signer) marked() (tlog.Tree, error) { return readMark(s.markFile()) }

func readMark(file string) (tlog.Tree, error) {
	data, err := readSmall(file)
	if err != nil {
		return tlog.Tree{}, err
	}

	tree, err := tlog.ParseTree(data)
	if err != nil || tree.N > artifact.MaxTreeSize {
		return tlog.Tree{}, refuse("%s is damaged: remove it, unless the data directory was rolled back", file)
	}
	return tree, nil
}

// checkMark refuses if tree does not contain the head in this node's mark.
func (s *signer) checkMark(ctx context.Context, tree tlog.Tree) (same bool, err error) {
	marked, err := s.marked()
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil || marked == tree {
		return err == nil, err
	}

	root, err := tlog.TreeHash(min(marked.N, tree.N), s.Catalog.Hashes(ctx))
	if err == nil && root != marked.Hash {
		err = refuse("this node has seen a signed head of %d records that its log does not contain, so its data directory is a copy or was rolled back: %s", marked.N, adviceNewName)
	}
	return false, err
}

// checkHistory refuses if a node has seen a head that the first size records do not contain.
func (s *signer) checkHistory(ctx context.Context, size int64) error {
	tree, err := s.tree(ctx, size)
	if err == nil {
		_, err = s.checkMark(ctx, tree)
	}
	return cmp.Or(err, s.checkLostHeads(ctx))
}

// checkAllMarks refuses if the log lacks the head in any mark beside the key file. A restored node
// has a new id, so the last mark of its machine is under another id.
func (s *signer) checkAllMarks(ctx context.Context) error {
	for _, file := range s.key.marks() {
		if !strings.HasSuffix(file, ".head") {
			continue // an interrupted write
		}

		tree, err := readMark(file)
		if err != nil {
			return err
		}
		if !s.contains(ctx, tree) {
			return refuse("a .head file beside the key has a head of %d records that the bucket lacks: "+
				"put the objects of own/ back, or %s", tree.N, adviceRetire)
		}
	}
	return nil
}

// mark records beside the key file that tree is signed, or about to be. It refuses if the log does
// not contain the previously recorded tree.
func (s *signer) mark(ctx context.Context, tree tlog.Tree) error {
	if same, err := s.checkMark(ctx, tree); same || err != nil {
		return err
	}

	err := disk.Replace(s.markFile(), tlog.FormatTree(tree))
	failedBefore := s.unmarked.Swap(err != nil)
	if err == nil || failedBefore {
		return nil
	}

	if len(s.Witnesses.Keys()) == 0 && !s.UseBucket {
		s.Log.Warn("a rollback of the data directory would fork the own checksum database: make the key's directory writable, or add witnesses",
			"name", s.key.Name, "err", err)
	}
	return nil
}

// contains reports whether the log begins with tree. If the catalog cannot be read, it returns true,
// because that proves no loss. The catalog reports its own damage.
func (s *signer) contains(ctx context.Context, tree tlog.Tree) bool {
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

// checkLostHeads refuses if another node has seen a head that this node's log does not contain.
// This node may have been down when that head was signed, so its own mark cannot show the rollback.
func (s *signer) checkLostHeads(ctx context.Context) error {
	if s.LostHeads == nil {
		return nil
	}

	for _, tree := range s.LostHeads(s.key.Name) {
		if tree.N >= 0 && !s.contains(ctx, tree) {
			return refuse("another node has seen a signed head of %d records that the log does not contain, so the data directories are copies or were rolled back: %s", tree.N, adviceNewName)
		}
	}
	return nil
}

// LostHeads returns, by name, the heads that this node has seen and its log does not contain.
func (db *DB) LostHeads() map[string]tlog.Tree {
	var lost map[string]tlog.Tree
	for _, s := range db.signers() {
		if tree := s.lost.Load(); tree != nil {
			if lost == nil {
				lost = map[string]tlog.Tree{}
			}
			lost[s.key.Name] = *tree
		}
	}
	return lost
}
