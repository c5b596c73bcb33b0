package artifact

import (
	"fmt"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"
)

// MaxTreeHead is the maximum size of a signed tree head. A typical one is about 170 bytes.
const MaxTreeHead = 8 << 10

// MaxTreeSize is the maximum number of records accepted for a tree, even a validly signed one. No
// real log is that large, and package tlog loops forever on a tree of more than 1<<62 records.
const MaxTreeSize = 1 << 52

// OpenTreeHead verifies v's signature on the note msg (c2sp.org/tlog-checkpoint), and returns its
// tree. An error matches [ErrVerification].
func OpenTreeHead(v note.Verifier, msg []byte) (tlog.Tree, error) {
	if len(msg) > MaxTreeHead {
		return tlog.Tree{}, fmt.Errorf("tree head of %d bytes is larger than %d: %w",
			len(msg), MaxTreeHead, ErrVerification)
	}

	n, err := note.Open(msg, note.VerifierList(v))
	if err != nil {
		return tlog.Tree{}, fmt.Errorf("tree head is not signed by %s+%08x: %v: %w",
			v.Name(), v.KeyHash(), err, ErrVerification)
	}

	tree, err := tlog.ParseTree([]byte(n.Text))
	if err != nil {
		return tlog.Tree{}, fmt.Errorf("signed note of %s is not a tree head: %v: %w", v.Name(), err, ErrVerification)
	}
	if tree.N > MaxTreeSize {
		return tlog.Tree{}, fmt.Errorf("tree head of %s has %d records, more than %d: %w",
			v.Name(), tree.N, int64(MaxTreeSize), ErrVerification)
	}
	return tree, nil
}

// CheckConsistency returns an error unless tree, the tree of h, is proven consistent with last, the
// newest committed tree of the database db.
func (h NewHead) CheckConsistency(db string, tree, last tlog.Tree, hasLast bool) error {
	if tree.N == 0 {
		return fmt.Errorf("tree head of %s without any record: %w", db, ErrVerification)
	}

	if !hasLast {
		if h.Base != 0 {
			return fmt.Errorf("tree head of %s builds on %d records, but none is committed: %w", db, h.Base, ErrStale)
		}
		if len(h.Proof) != 0 {
			return fmt.Errorf("first tree head of %s must not have a consistency proof: %w", db, ErrVerification)
		}
		return nil
	}

	if h.Base != last.N {
		return fmt.Errorf("tree head of %s builds on %d records, but the newest committed one has %d: %w",
			db, h.Base, last.N, ErrStale)
	}
	older, newer := last, tree
	if tree.N < last.N {
		older, newer = tree, last
	}
	if err := tlog.CheckTree(h.Proof, newer.N, newer.Hash, older.N, older.Hash); err != nil {
		return fmt.Errorf("tree head of %s with %d records and root %v is not proven consistent with "+
			"the committed one with %d records and root %v: %v: %w",
			db, tree.N, tree.Hash, last.N, last.Hash, err, ErrVerification)
	}
	return nil
}

// Fork proves that a checksum database's key has signed two contradictory tree heads. Checking it
// needs only the database's public key.
type Fork struct {
	Database string
	A, B     []byte         // the two signed tree heads, in order of tree size
	Derived  tlog.Hash      // the root hash that tree B had when it was the size of tree A
	Proof    tlog.TreeProof // consistency proof for Derived; empty if the sizes are equal
}

// Check returns nil if f proves a fork, and otherwise an error matching [ErrVerification].
func (f Fork) Check(v note.Verifier) error {
	a, err := OpenTreeHead(v, f.A)
	if err != nil {
		return err
	}
	b, err := OpenTreeHead(v, f.B)
	if err != nil {
		return err
	}

	if a.N == b.N {
		if a.Hash == b.Hash {
			return fmt.Errorf("the tree heads of %s at %d are the same: %w", f.Database, a.N, ErrVerification)
		}
		return nil
	}

	if err := tlog.CheckTree(f.Proof, b.N, b.Hash, a.N, f.Derived); err != nil {
		return fmt.Errorf("evidence of a fork of %s between %d and %d records: %v: %w",
			f.Database, a.N, b.N, err, ErrVerification)
	}
	if f.Derived == a.Hash {
		return fmt.Errorf("the tree heads of %s at %d and %d records are consistent: %w",
			f.Database, a.N, b.N, ErrVerification)
	}
	return nil
}

// String returns the evidence as text, in the form in which the go command prints it.
func (f Fork) String() string {
	s := fmt.Sprintf("SECURITY ERROR\n%s signed two histories that contradict each other.\n"+
		"old database:\n\t%q\nnew database:\n\t%q\n"+
		"the new database's hash at the old size is %v\nproof of misbehavior:", f.Database, f.A, f.B, f.Derived)
	for _, h := range f.Proof {
		s += "\n\t" + h.String()
	}
	return s + "\n"
}
