package replicate

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// Retention removes versions and evicts zips across the whole cluster. See [catalog.Retention] for
// details. Writes fail with [artifact.ErrUnavailable] if the log cannot accept entries at the
// moment.
type Retention struct {
	catalog.Retention
	proposer *Proposer
}

// Remove marks a version as removed, even if the mirror has never stored it. It returns a reference
// to the version's stored zip, if any.
func (r Retention) Remove(ctx context.Context, removal artifact.Removal) (artifact.Ref, error) {
	res, err := r.proposer.propose(ctx, catalog.RemovalCommand{Removal: removal})
	return res.Manifest.Zip, err
}

// Undo reverses the removal of a version. The time, operator and reason in the argument are
// recorded for auditing.
func (r Retention) Undo(ctx context.Context, undo artifact.Removal) error {
	return r.proposer.commit(ctx, catalog.RemovalCommand{Removal: undo, Undo: true})
}

// ActualTime is shorthand for [catalog.Reader.ActualTime].
func (r Retention) ActualTime(ctx context.Context, stamp, now time.Time) (time.Time, error) {
	return r.proposer.catalog.ActualTime(ctx, stamp, now)
}

// Drop evicts a zip to free disk space. The error matches [artifact.ErrStale] if the zip was used
// or dropped since z was read.
func (r Retention) Drop(ctx context.Context, z artifact.StoredZip) error {
	return r.proposer.commit(ctx, catalog.DropCommand{Module: z.Module, Used: z.Used.UnixMicro()})
}

// DropLost takes a zip of which no copy is left out of the catalog, so that one with the same files
// can replace it. It does nothing if the version has another zip by now, or none.
func (r Retention) DropLost(ctx context.Context, m module.Version, zip artifact.Ref) error {
	err := r.dropIfListed(ctx, m, zip)
	if errors.Is(err, artifact.ErrStale) { // the version has changed meanwhile, or a client has requested it
		err = r.dropIfListed(ctx, m, zip)
	}
	return err
}

func (r Retention) dropIfListed(ctx context.Context, m module.Version, zip artifact.Ref) error {
	// A DropCommand names no digest, but fails after any later change of the version. So the time must
	// be read before the manifest.
	used, _, err := r.Used(ctx, m)
	if err != nil {
		return err
	}

	man, err := r.proposer.catalog.Manifest(ctx, m)
	switch {
	case err != nil || man.Zip != zip:
		return err
	case man.Record.IsOwn():
		return r.proposer.commit(ctx, catalog.LostZipCommand{Module: m, Zip: zip.Digest})
	}
	return r.Drop(ctx, artifact.StoredZip{Module: m, Used: used})
}

// Requested records that clients have just requested the zips of the given versions.
func (r Retention) Requested(ctx context.Context, modules []module.Version) error {
	for chunk := range slices.Chunk(modules, catalog.MaxRequested) {
		if err := r.proposer.commit(ctx, catalog.RequestedCommand{Modules: chunk}); err != nil {
			return err
		}
	}
	return nil
}

// Reclaim prepares for storing an evicted zip again, by canceling its pending deletion. It returns
// a value that identifies the last eviction, which must be set as [artifact.Ack.Drop] when a node
// later acknowledges storing the zip. If the version has been removed, the error matches
// [artifact.ErrPolicy].
func (r Retention) Reclaim(ctx context.Context, m module.Version) (drop int64, err error) {
	if err := r.CheckRemoved(ctx, m); err != nil {
		return 0, err
	}

	drop, erase, err := r.LastDrop(ctx, m)
	if err != nil || !erase {
		return drop, err
	}
	return drop, r.proposer.commit(ctx, catalog.ReclaimCommand{Module: m})
}
