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
	ownerWait  = 20 * time.Second // how long a takeover waits quietly for the cluster to get its prefix
	ownerEvery = 500 * time.Millisecond
	auditEvery = 5 * time.Minute // between two looks of an idle signer at its chain
)

// unbind is the advice if an intact cluster cannot continue its chain.
const unbind = "run modmirror sumdb unbind, which keeps GOSUMDB"

// ErrInUse keeps a copy of a data directory from moving a name away from its original.
var ErrInUse = errors.New("the prefix is in use")

// errNotOwner is a refusal that rules no takeover out: an operator may still give the cluster its prefix.
var errNotOwner = refuse("this cluster does not own its prefix in the bucket, so it does not take the name over: " +
	"follow the advice about the bucket in modmirror cluster status")

// awaitOwner returns nil if the cluster owns its prefix. So a trial never takes a name from production.
func (s *signer) awaitOwner(ctx context.Context) error {
	if s.OwnsBucket == nil {
		return nil
	}

	for end := time.Now().Add(ownerWait); ; {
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

// mayTakeBack reports whether an active name may continue a chain that has gone on without it. An
// operator has then given the prefix back to this cluster.
func (s *signer) mayTakeBack(ctx context.Context, last *artifact.OwnName, newest segment) bool {
	if s.OwnsBucket == nil || !last.IsActive() || last.Bucket == "" || newest.state != chainOpen {
		return false
	}
	owns, _ := s.OwnsBucket(ctx) // the refusal is repeated
	return owns
}

// isElsewhere reports whether a name is bound to another address than that of this node's bucket.
func (s *signer) isElsewhere(last *artifact.OwnName) bool {
	return last != nil && last.Bucket != "" && s.Bucket != nil && s.OpenBucket != nil && s.Bucket.String() != last.Bucket
}

// leave releases a name from an earlier address. An active name ends its chain there first, so that
// no restored cluster continues that chain.
func (s *signer) leave(ctx context.Context, last *artifact.OwnName, st artifact.OwnState) error {
	c := *s.Config
	c.UseBucket, c.OthersUseBucket = false, nil
	c.OwnsBucket = func(context.Context) (bool, error) { return false, nil }
	earlier := &signer{Config: &c, names: s.names, key: s.key}
	earlier.waited = true

	var err error
	if c.Bucket, err = s.OpenBucket(ctx, last.Bucket, !last.Inherited); err == nil {
		_, err = earlier.saveNow(ctx, last, st)
	}

	switch {
	case errors.Is(err, ErrInUse):
		return refuse("its records are in %s, which a running node still uses: "+
			"give all nodes the same --bucket, or for a trial set --bucket-read-only", last.Bucket)
	case err == errNotOwner:
		return refuse("its records are in %s: start this node with that --bucket, or %s", last.Bucket, giveUp)
	case errors.Is(err, errChanged) || errors.Is(err, errRefusal) || errors.Is(err, artifact.ErrStale):
		return err
	}
	return fmt.Errorf("it cannot leave %s, which has its records (%.200v); if that bucket is gone for good, %s",
		last.Bucket, err, unbind)
}

// auditChain lets an idle signer notice that the bucket has lost its newest records, or that another
// cluster has taken the name over. The first look is at its start.
func (s *signer) auditChain(ctx context.Context, last *artifact.OwnName) error {
	if !last.IsActive() || last.Bucket == "" || s.Bucket == nil || s.isElsewhere(last) || time.Since(s.audited) < auditEvery {
		return nil
	}

	if s.sync(ctx) != nil { // the node reports the lack of a quorum
		return nil
	}
	last, st, err := s.read(ctx)
	if err != nil || s.isDue(last, st.Size) {
		return cmp.Or(err, errChanged)
	}

	s.conditional = false // a setting of the bucket can change that
	if _, err := s.save(ctx, last, st); errors.Is(err, errRefusal) || errors.Is(err, errChanged) {
		return err
	}

	s.audited = time.Now() // the backup reports an outage of the bucket
	return nil
}

// Unbind lets a name go on without its chain, because the bucket has lost that. The caller must be
// sure that no other cluster signs under the name. With UseBucket, the signer then begins a new chain.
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
