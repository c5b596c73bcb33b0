package catalog

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// This file applies the Raft commands that concern checksum databases. A tree head is the signed
// size and root hash of a database. A fork is a pair of signed heads of which neither extends the
// other. A fork freezes its database: no new heads or records are accepted until an operator
// acknowledges it.

// applyTrust marks the checksum database with the given verifier key as trusted. A database's key
// can never change.
func (s checksums) applyTrust(key string) (Result, error) {
	name, err := DatabaseOf(key)
	if err != nil {
		return Result{Err: err}, nil
	}
	if own, _, err := s.tx.ownDB().lookupName(name); err != nil || own.Name != "" {
		return unverified("%s is the cluster's private checksum database: remove it from --sumdb", name), err
	}

	b := s.tx.bucket(bucketKeys)
	if have := b.Get([]byte(name)); have != nil {
		if string(have) == key {
			return Result{}, nil
		}
		return unverified("checksum database %s is trusted by the key %s, not by %s", name, have, key), nil
	}
	return Result{}, b.Put([]byte(name), []byte(key))
}

// applyHead stores a signed tree head, provided it is consistent with the newest committed head.
func (s checksums) applyHead(c HeadCommand) (Result, error) {
	verifier, refusalErr, err := s.trustedVerifier(c.Database)
	if verifier == nil {
		return Result{Err: refusalErr}, err
	}
	tree, err := artifact.OpenTreeHead(verifier, c.Note)
	if err != nil {
		return Result{Err: err}, nil
	}

	sameSize, ok, err := s.head(c.Database, tree.N)
	if err != nil {
		return Result{}, err
	}
	if ok && sameSize.Hash == tree.Hash {
		return Result{}, nil
	}
	if ok { // two heads of the same size have different roots
		f := artifact.Fork{Database: c.Database, A: bytes.Clone(sameSize.note), B: c.Note}
		res := Result{Err: fmt.Errorf("%v: %w", f, artifact.ErrVerification), Forked: true}
		return res, s.putFork(f, sameSize.Tree, tree)
	}

	if _, isFrozen, err := s.unackedFork(c.Database); err != nil || isFrozen {
		return refusedAsFrozen(c.Database), err
	}
	last, ok, err := s.newestHead(c.Database)
	if err != nil {
		return Result{}, err
	}
	head := artifact.NewHead{Base: c.Base, Proof: c.Proof}
	if err := head.CheckConsistency(c.Database, tree, last.Tree, ok); err != nil {
		return Result{Err: err}, nil
	}

	stamp, err := s.headStamp(c.Database, tree.N)
	if err != nil {
		return Result{}, err
	}
	return Result{}, s.putHead(c.Database, headRow{Tree: tree, stamp: stamp, note: c.Note})
}

// maxForks limits how many unacknowledged forks are stored per checksum database. A single one is
// enough to stop new records from being accepted.
const maxForks = 4

// applyFork verifies the evidence of a fork and stores it.
func (s checksums) applyFork(f artifact.Fork) (Result, error) {
	verifier, refusalErr, err := s.trustedVerifier(f.Database)
	if verifier == nil {
		return Result{Err: refusalErr}, err
	}
	if err := f.Check(verifier); err != nil {
		return Result{Err: err}, nil
	}

	a, errA := artifact.OpenTreeHead(verifier, f.A)
	b, errB := artifact.OpenTreeHead(verifier, f.B)
	if err := errors.Join(errA, errB); err != nil {
		return Result{Err: err}, nil
	}
	return Result{Forked: true}, s.putFork(f, a, b)
}

// putFork stores f as evidence that trees a and b contradict each other, which freezes the checksum
// database: no new heads or records are accepted. It does nothing if an operator has already
// acknowledged a fork with the same uncommitted head, even one that involved a different committed
// head. A new head from the forked history does freeze the database again.
func (s checksums) putFork(f artifact.Fork, a, b tlog.Tree) error {
	// Sort trees of equal size, so that the key does not depend on their order.
	if a.N == b.N && bytes.Compare(a.Hash[:], b.Hash[:]) > 0 {
		a, b = b, a
	}
	sum := sha256.Sum256(append(tlog.FormatTree(a), tlog.FormatTree(b)...))
	key := append(headPrefix(f.Database), sum[:]...)
	if s.tx.bucket(bucketForks).Get(key) != nil {
		return nil
	}
	if known, err := s.isAcknowledged(f.Database, a, b); err != nil || known {
		return err
	}

	unacked := 0
	err := s.eachFork(f.Database, func(_ []byte, row forkRow) error {
		if !row.acked {
			unacked++
		}
		return nil
	})
	if err != nil || unacked >= maxForks {
		return err
	}

	v, err := forkRow{Fork: f}.encode()
	if err != nil {
		return err
	}
	return s.tx.bucket(bucketForks).Put(key, v)
}

// isAcknowledged reports whether an operator has already dealt with the conflict between trees a
// and b. That is the case if one tree is committed and the other appears in a fork that the
// operator has acknowledged.
func (s checksums) isAcknowledged(db string, a, b tlog.Tree) (bool, error) {
	other, ok, err := s.uncommittedTree(db, a, b)
	if err != nil || !ok {
		return false, err
	}
	verifier, err := s.verifier(db)
	if err != nil {
		return false, err
	}

	known := false
	err = s.eachFork(db, func(_ []byte, row forkRow) error {
		for _, msg := range [][]byte{row.A, row.B} {
			tree, err := artifact.OpenTreeHead(verifier, msg)
			if err != nil {
				return fmt.Errorf("evidence of a fork of %s: %w", db, err)
			}
			if row.acked && tree == other {
				known = true
			}
		}
		return nil
	})
	return known, err
}

// uncommittedTree returns whichever of the two trees has no committed head. ok is false if both or
// neither are committed.
func (s checksums) uncommittedTree(db string, a, b tlog.Tree) (other tlog.Tree, ok bool, err error) {
	headA, okA, errA := s.head(db, a.N)
	headB, okB, errB := s.head(db, b.N)
	committedA := okA && headA.Tree == a
	committedB := okB && headB.Tree == b

	other = a
	if committedA {
		other = b
	}
	return other, committedA != committedB, errors.Join(errA, errB)
}

// applyAckFork marks all forks of the database db as acknowledged, so that its new heads and
// records are accepted again.
func (s checksums) applyAckFork(db string) (Result, error) {
	acks := map[string][]byte{}
	err := s.eachFork(db, func(k []byte, row forkRow) error {
		if row.acked {
			return nil
		}
		v, err := forkRow{Fork: row.Fork, acked: true}.encode()
		acks[string(k)] = v
		return err
	})
	if err != nil {
		return Result{}, err
	}
	if len(acks) == 0 {
		return Result{Err: fmt.Errorf("fork of %q: %w", db, fs.ErrNotExist)}, nil
	}

	for k, v := range acks {
		if err := s.tx.bucket(bucketForks).Put([]byte(k), v); err != nil {
			return Result{}, err
		}
	}
	return Result{}, nil
}
