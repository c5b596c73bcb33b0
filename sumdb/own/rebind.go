package own

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// A database (a "name") can be bound to a bucket, where its records are saved as a chain of
// segments before they are signed; see save.go. This file handles changes to that binding:
//
//   - A restored cluster may continue the chain only once it owns the bucket prefix, meaning that
//     the continuous backup there is its own (awaitOwner, canReclaim).
//   - If --bucket changes, the chain in the old bucket is ended before a new one starts
//     (leaveOldBucket).
//   - An idle signer periodically checks that the chain is intact and still its own (auditChain).
//   - If the bucket is lost, an operator can remove the binding (Unbind).

const (
	// ownerWait is how long a restored cluster waits to become the owner of its bucket prefix,
	// which it must be before it can resume signing.
	ownerWait  = 20 * time.Second
	ownerEvery = 500 * time.Millisecond
	auditEvery = 5 * time.Minute // how often an idle signer checks its segments in the bucket
)

// adviceUnbind is shown if the cluster is intact, but the copy of its own log in the bucket is
// lost.
const adviceUnbind = "run modmirror sumdb unbind, which keeps GOSUMDB"

// adviceLostBucket returns the remedy for a database whose bucket is gone. After a restore, only
// that bucket could prove that clients have seen no newer head.
func adviceLostBucket(row *artifact.OwnName) string {
	if row.Inherited {
		return "every client must change GOSUMDB: " + adviceRetire
	}
	return adviceUnbind
}

// ErrInUse means that a running cluster still uses a bucket prefix. It prevents a node started from
// a copied data directory from moving the database away from the original cluster.
var ErrInUse = errors.New("the prefix is in use")

// errNotOwner means that a restored cluster does not own its bucket prefix. Unlike other refusals
// to sign, it does not set signer.noTakeover: an operator may still assign the prefix to this
// cluster, which can then take over signing from the original cluster.
var errNotOwner = refuse("this cluster does not own its prefix in the bucket, so it does not take the name over: " +
	"follow the advice about the bucket in modmirror cluster status")

// awaitOwner waits until the cluster owns its prefix in the bucket, or returns errNotOwner. This
// keeps a trial restore from taking over the production cluster's database.
func (s *signer) awaitOwner(ctx context.Context) error {
	if s.OwnsBucket == nil {
		return nil
	}

	end := time.Now().Add(ownerWait)
	for {
		owns, err := s.OwnsBucket(ctx)
		if owns || err != nil {
			return err
		}

		if s.ownerWaitExpired || time.Now().After(end) || !task.Sleep(ctx, ownerEvery) {
			s.ownerWaitExpired = true
			return errNotOwner
		}
	}
}

// canReclaim reports whether this cluster may resume signing even though the bucket contains newer
// data than its catalog. That is allowed once an operator has reassigned the bucket prefix to this
// cluster.
func (s *signer) canReclaim(ctx context.Context, row *artifact.OwnName, newest segment) bool {
	if s.OwnsBucket == nil || !isActiveInBucket(row) || newest.state != chainOpen {
		return false
	}

	// Treat an error as "not the owner". The caller then declines to sign, and tries again later.
	owns, _ := s.OwnsBucket(ctx)
	return owns
}

// isBound reports whether the database exists and is bound to a bucket, meaning that its records
// must be saved there before they are signed.
func isBound(n *artifact.OwnName) bool { return n != nil && n.Bucket != "" }

// isActiveInBucket reports whether the database is bound to a bucket and is still being signed.
func isActiveInBucket(n *artifact.OwnName) bool { return isBound(n) && n.IsActive() }

// isInOtherBucket reports whether the database is bound to a bucket other than this node's.
func (s *signer) isInOtherBucket(row *artifact.OwnName) bool {
	canMove := s.Bucket != nil && s.OpenBucket != nil
	return isBound(row) && canMove && s.Bucket.String() != row.Bucket
}

// leaveOldBucket unbinds the database from its previous bucket. If the database is active, it first
// writes a final segment there, so that no restored cluster resumes from the outdated records.
func (s *signer) leaveOldBucket(ctx context.Context, row *artifact.OwnName, st artifact.OwnState) error {
	// Reuse the normal code path: a temporary signer for the old bucket, with UseBucket turned off,
	// writes the final segment and unbinds the database.
	c := *s.Config
	c.UseBucket = false
	c.OthersUseBucket = nil
	c.OwnsBucket = func(context.Context) (bool, error) { return false, nil }
	oldSigner := &signer{Config: &c, names: s.names, key: s.key}
	oldSigner.ownerWaitExpired = true // make awaitOwner fail without waiting

	var err error
	c.Bucket, err = s.OpenBucket(ctx, row.Bucket, !row.Inherited)
	if err == nil {
		_, err = oldSigner.reconcileBucket(ctx, row, st)
	}

	switch {
	case errors.Is(err, ErrInUse):
		return refuse("its records are in %s, which a running node still uses: "+
			"give all nodes the same --bucket, or for a test restore set --bucket-read-only", row.Bucket)
	case err == errNotOwner:
		return refuse("its records are in %s: start this node with that --bucket, or %s", row.Bucket, adviceRetire)
	case errors.Is(err, errChanged) || errors.Is(err, errRefusal) || errors.Is(err, artifact.ErrStale):
		return err
	}
	return fmt.Errorf("it cannot leave %s, which has its records (%.200v); if that bucket is permanently lost, %s",
		row.Bucket, err, adviceLostBucket(row))
}

// auditChain lets an idle signer notice that the bucket has lost its newest records, or that
// another cluster has taken over the database. It checks at startup and then every auditEvery.
func (s *signer) auditChain(ctx context.Context, row *artifact.OwnName) error {
	hasChainHere := isActiveInBucket(row) && s.Bucket != nil && !s.isInOtherBucket(row)
	if !hasChainHere || time.Since(s.auditedAt) < auditEvery {
		return nil
	}

	// Without a quorum, skip the audit. The node reports that problem elsewhere.
	if s.sync(ctx) != nil {
		return nil
	}
	row, st, err := s.loadState(ctx)
	if err != nil {
		return err
	}
	if s.isDue(row, st.Size) {
		return errChanged
	}

	s.conditional = false // test conditional writes again, because the bucket's settings can change
	if _, err := s.save(ctx, row, st); errors.Is(err, errRefusal) || errors.Is(err, errChanged) {
		return err
	}

	// Other errors, such as a bucket outage, are ignored here because the backup reports them.
	s.auditedAt = time.Now()
	return nil
}

// Unbind detaches the named database from a bucket that has lost the records saved there, so that
// signing can continue. The caller must be sure that no other cluster signs under that name. If
// UseBucket is set, the signer then saves all records to the bucket again.
func (db *DB) Unbind(ctx context.Context, name string) error {
	all, err := db.names(ctx)
	if err != nil {
		return err
	}

	n := all.find(name)
	switch {
	case n == nil:
		return fmt.Errorf("private checksum database %.200q: %w", name, fs.ErrNotExist)
	case n.Bucket == "":
		return nil
	}
	return db.config.Catalog.Release(ctx, name, n.Bucket, n.Segment+1)
}
