package own

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"modmirror/mirror/artifact"
)

const (
	ownerWait  = 20 * time.Second // how long a takeover waits for the cluster to own its prefix in the bucket
	ownerEvery = 500 * time.Millisecond
	auditEvery = 5 * time.Minute // how often an idle signer checks its chain
)

// adviceUnbind is the advice if an intact cluster cannot continue its chain.
const adviceUnbind = "run modmirror sumdb unbind, which keeps GOSUMDB"

// ErrInUse means that a running cluster still uses a prefix of a bucket. It keeps a copy of a data
// directory from moving a name away from the original.
var ErrInUse = errors.New("the prefix is in use")

// errNotOwner is the one refusal after which a takeover is still expected: an operator may yet give
// the cluster its prefix.
var errNotOwner = refuse("this cluster does not own its prefix in the bucket, so it does not take the name over: " +
	"follow the advice about the bucket in modmirror cluster status")

// awaitOwner waits until the cluster owns its prefix in the bucket, or returns errNotOwner. So a
// trial restore never takes a name from the production cluster.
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

		if s.waited || time.Now().After(end) || !artifact.Sleep(ctx, ownerEvery) {
			s.waited = true
			return errNotOwner
		}
	}
}

// mayTakeBack reports whether this cluster may continue a chain that was extended without it. That
// is allowed once an operator has given the prefix back to this cluster.
func (s *signer) mayTakeBack(ctx context.Context, last *artifact.OwnName, newest segment) bool {
	if s.OwnsBucket == nil || !isActiveInBucket(last) || newest.state != chainOpen {
		return false
	}

	owns, _ := s.OwnsBucket(ctx) // after an error the caller refuses, and tries again later
	return owns
}

// isBound reports whether the name n exists and is bound to a bucket.
func isBound(n *artifact.OwnName) bool { return n != nil && n.Bucket != "" }

// isActiveInBucket reports whether the name n is bound to a bucket and still gets heads.
func isActiveInBucket(n *artifact.OwnName) bool { return isBound(n) && n.IsActive() }

// isElsewhere reports whether a name is bound to another address than that of this node's bucket.
func (s *signer) isElsewhere(last *artifact.OwnName) bool {
	canMove := s.Bucket != nil && s.OpenBucket != nil
	return isBound(last) && canMove && s.Bucket.String() != last.Bucket
}

// leave releases a name from an earlier address. An active name ends its chain there first, so that
// no restored cluster continues that chain.
func (s *signer) leave(ctx context.Context, last *artifact.OwnName, st artifact.OwnState) error {
	// A signer for the earlier bucket with UseBucket turned off ends the chain and releases the name.
	c := *s.Config
	c.UseBucket, c.OthersUseBucket = false, nil
	c.OwnsBucket = func(context.Context) (bool, error) { return false, nil }
	earlier := &signer{Config: &c, names: s.names, key: s.key}
	earlier.waited = true

	var err error
	c.Bucket, err = s.OpenBucket(ctx, last.Bucket, !last.Inherited)
	if err == nil {
		_, err = earlier.saveNow(ctx, last, st)
	}

	switch {
	case errors.Is(err, ErrInUse):
		return refuse("its records are in %s, which a running node still uses: "+
			"give all nodes the same --bucket, or for a trial set --bucket-read-only", last.Bucket)
	case err == errNotOwner:
		return refuse("its records are in %s: start this node with that --bucket, or %s", last.Bucket, adviceRetire)
	case errors.Is(err, errChanged) || errors.Is(err, errRefusal) || errors.Is(err, artifact.ErrStale):
		return err
	}
	return fmt.Errorf("it cannot leave %s, which has its records (%.200v); if that bucket is gone for good, %s",
		last.Bucket, err, adviceUnbind)
}

// auditChain lets an idle signer notice that the bucket has lost its newest records, or that another
// cluster has taken the name over. The first check is made when the signer starts.
func (s *signer) auditChain(ctx context.Context, last *artifact.OwnName) error {
	hasChainHere := isActiveInBucket(last) && s.Bucket != nil && !s.isElsewhere(last)
	if !hasChainHere || time.Since(s.audited) < auditEvery {
		return nil
	}

	if s.sync(ctx) != nil { // the node reports the lack of a quorum
		return nil
	}
	last, st, err := s.read(ctx)
	if err != nil || s.isDue(last, st.Size) {
		return cmp.Or(err, errChanged)
	}

	s.conditional = false // test conditional writes again, because the bucket's settings can change
	if _, err := s.save(ctx, last, st); errors.Is(err, errRefusal) || errors.Is(err, errChanged) {
		return err
	}

	s.audited = time.Now() // the backup reports an outage of the bucket
	return nil
}

// Unbind lets a name continue without its chain, after the bucket has lost the chain. The caller
// must be sure that no other cluster signs under the name. With UseBucket, the signer then begins a
// new chain.
func (db *DB) Unbind(ctx context.Context, name string) error {
	all, err := db.names(ctx)
	if err != nil {
		return err
	}

	n := all.find(name)
	switch {
	case n == nil:
		return fmt.Errorf("own checksum database %.200q: %w", name, fs.ErrNotExist)
	case n.Bucket == "":
		return nil
	}
	return db.config.Catalog.Release(ctx, name, n.Bucket, n.Segment+1)
}
