package bucket

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/upkeep"
	"modmirror/replicate/backup/continuous"
)

// origin implements [upkeep.Origin] for a node with --cache-size, which relies on the bucket
// for the zips that it evicts.
type origin struct{ *Backup }

// Placement reports which zips are in the bucket and need not be stored locally. It fails until the
// catalog has caught up. Otherwise a new node would download each zip before it learns that the
// bucket has it.
func (b *Backup) Placement(ctx context.Context) (upkeep.Placement, error) {
	if err := b.config.Cluster.CheckCaughtUp(); err != nil {
		return upkeep.Placement{}, err
	}
	p, err := b.config.Replica.Bucket.Progress(ctx, b.bucket.String())
	return upkeep.Placement{Elsewhere: p.Seq, Except: p.Missing}, err
}

// Has reports whether a zip is safely stored in the bucket, so that the local cache may evict it.
// The syncer, which downloads missing blobs, must also have learned of the upload. Otherwise it
// would not restore the local copy if the bucket later loses the zip.
func (o origin) Has(ctx context.Context, mv module.Version, ref artifact.Ref) bool {
	seq, confirmed := o.confirmedAt(ctx, mv)
	if !confirmed {
		return false
	}
	if o.config.Syncer().Placement().Wants(seq, artifact.Zip) {
		return false
	}

	man, err := o.config.Replica.Catalog.Manifest(ctx, mv)
	if err != nil || man.Zip != ref {
		return false
	}

	// If the sequence number is unchanged, the manifest just read is the one whose zip was
	// confirmed to be in the bucket.
	currentSeq, err := o.config.Replica.Catalog.SeqOf(ctx, mv)
	return err == nil && currentSeq == seq
}

// Ready returns an error if evicting zips is unsafe because another cluster has taken over the
// bucket prefix and may delete objects. A node with --bucket-read-only is a disposable copy, so it
// is always ready.
func (o origin) Ready(ctx context.Context) error {
	if o.config.Settings.Bucket.ReadOnly {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, o.config.Settings.Limits.Fetch)
	defer cancel()
	return continuous.Owner(ctx, o.bucket, o.owner)
}

// Verify checks the bucket's copy of a zip by reading all of it. Comparing sizes would not detect
// corruption, and this node may be about to evict the last good copy.
func (o origin) Verify(ctx context.Context, mv module.Version, ref artifact.Ref) error {
	return o.Source.Verify(ctx, mv, artifact.Zip, ref)
}
