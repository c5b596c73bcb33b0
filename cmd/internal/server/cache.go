package server

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/upkeep"
	"modmirror/replicate/backup/continuous"
)

// bucketOrigin implements [upkeep.Origin] for a node with --cache-size, which relies on the bucket
// for the zips that it evicts.
type bucketOrigin struct{ *bucketFeature }

// placement reports which zips are in the bucket and need not be stored locally. It fails until the
// catalog has caught up. Otherwise a new node would download each zip before it learns that the
// bucket has it.
func (o bucketOrigin) placement(ctx context.Context) (upkeep.Placement, error) {
	if err := o.n.cluster.CheckCaughtUp(); err != nil {
		return upkeep.Placement{}, err
	}
	p, err := o.n.replica.Bucket.Progress(ctx, o.n.sources.bucket.String())
	return upkeep.Placement{Elsewhere: p.Seq, Except: p.Missing}, err
}

// Has reports whether a zip is safely stored in the bucket, so that the local cache may evict it.
// The syncer, which downloads missing blobs, must also have learned of the upload. Otherwise it
// would not restore the local copy if the bucket later loses the zip.
func (o bucketOrigin) Has(ctx context.Context, mv module.Version, ref artifact.Ref) bool {
	seq, confirmed := o.confirmedAt(ctx, mv)
	if !confirmed {
		return false
	}
	if o.n.upkeep.syncer.Placement().Wants(seq, artifact.Zip) {
		return false
	}

	man, err := o.n.replica.Catalog.Manifest(ctx, mv)
	if err != nil || man.Zip != ref {
		return false
	}

	// If the sequence number is unchanged, the manifest just read is the one whose zip was
	// confirmed to be in the bucket.
	currentSeq, err := o.n.replica.Catalog.SeqOf(ctx, mv)
	return err == nil && currentSeq == seq
}

// Ready returns an error if evicting zips is unsafe because another cluster has taken over the
// bucket prefix and may delete objects. A node with --bucket-read-only is a disposable copy, so it
// is always ready.
func (o bucketOrigin) Ready(ctx context.Context) error {
	if o.n.config.Bucket.ReadOnly {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, o.n.config.Limits.Fetch)
	defer cancel()
	return continuous.Owner(ctx, o.n.sources.bucket, o.n.backupCluster())
}

// Verify checks the bucket's copy of a zip by reading all of it. Comparing sizes would not detect
// corruption, and this node may be about to evict the last good copy.
func (o bucketOrigin) Verify(ctx context.Context, mv module.Version, ref artifact.Ref) error {
	return o.source.Verify(ctx, mv, artifact.Zip, ref)
}
