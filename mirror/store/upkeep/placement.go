package upkeep

import (
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Placement specifies which published blobs a node must store. The zero value requires all of them.
// A node with a [ZipCache] may omit the zips that are safely stored in an [Origin], such as the
// bucket.
type Placement struct {
	// Elsewhere is a catalog sequence number. Zips published before it are safe in the [Origin], so
	// this node need not store them.
	Elsewhere int64
	// Except lists, in order, the sequence numbers below Elsewhere whose zips are missing from the
	// origin. This node must store those zips.
	Except []int64
}

// Wants reports whether the node must store a blob, given its catalog sequence number and kind.
func (p Placement) Wants(seq int64, k artifact.Kind) bool {
	_, excepted := slices.BinarySearch(p.Except, seq)
	return k != artifact.Zip || seq >= p.Elsewhere || excepted
}

// Placement returns the rule for which blobs this node must currently store. A new rule takes
// effect before the Syncer has looked for the additional zips that it requires, so those zips may
// not be stored or even queued yet.
func (sy *Syncer) Placement() Placement {
	sy.puller.mu.Lock()
	defer sy.puller.mu.Unlock()
	return sy.puller.placement
}

// Wants reports whether the node must store the given artifact of a published version.
func (sy *Syncer) Wants(ctx context.Context, mv module.Version, k artifact.Kind) bool {
	if sy.config.Catalog == nil {
		return true
	}
	seq, err := sy.config.Catalog.SeqOf(ctx, mv)
	return err == nil && sy.Placement().Wants(seq, k)
}

// placeRetry is the retry delay after a failure to load the [Placement].
const placeRetry = time.Second

// reloadPlacement reloads the [Placement]. If zips that the puller skipped are now required, it
// rewinds the puller's scan of the catalog for missing blobs. It reports whether that scan may
// continue.
func (p *puller) reloadPlacement(ctx context.Context) bool {
	if p.syncer.config.Placement == nil {
		return true
	}

	placement, err := p.syncer.config.Placement(ctx)
	if err == nil {
		err = p.applyPlacement(ctx, placement)
	}
	if err != nil {
		p.syncer.log.Debug("the blob puller does not know yet which zips this node needs", "err", err)
		p.scanAt = time.Now().Add(placeRetry)
	}
	return err == nil
}

// applyPlacement switches to a new [Placement]. It arranges to pull the zips that this node must
// now store but previously skipped.
func (p *puller) applyPlacement(ctx context.Context, placement Placement) error {
	if placement.Elsewhere < p.scanPlacement.Elsewhere {
		p.nextSeq = min(p.nextSeq, placement.Elsewhere)
	}
	p.scanPlacement.Elsewhere = placement.Elsewhere

	p.mu.Lock()
	p.placement = placement
	p.hasPlacement = true
	p.progress.Looked = p.nextSeq
	p.mu.Unlock()

	for _, seq := range placement.Except {
		if seq >= p.nextSeq || p.scanPlacement.Wants(seq, artifact.Zip) {
			continue
		}
		if err := p.queueMissingAt(ctx, seq); err != nil {
			// Forget which entries of Except were handled, so that the next attempt checks them all
			// again.
			p.scanPlacement.Except = nil
			return err
		}
	}

	p.scanPlacement = placement
	return nil
}

// queueMissingAt queues the missing blobs of the catalog change with the given sequence number.
func (p *puller) queueMissingAt(ctx context.Context, seq int64) error {
	for c, err := range p.syncer.config.Catalog.Changes(ctx, seq) {
		// A different sequence number means that a later change has superseded this one.
		if err != nil || c.Seq != seq {
			return err
		}
		return p.queueMissing(ctx, c)
	}
	return nil
}

// needs reports whether the puller must still fetch b. lost is true if b was stored here and is now
// damaged or gone. Such a blob was in use on this node, so it is repaired even if the placement
// does not require it.
func (p *puller) needs(b *missingBlob, lost bool) bool {
	return lost || p.syncer.Placement().Wants(b.seq, b.kind)
}
