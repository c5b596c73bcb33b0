package upkeep

import (
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Placement says which published blobs a node must store. The zero value requires all of them. A
// node with a [ZipCache] may omit the zips that are safely stored in an [Origin], such as the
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

// Placement returns the current placement. A new placement that requires more zips becomes visible
// here before the Syncer starts looking for those zips.
func (sy *Syncer) Placement() Placement {
	sy.puller.mu.Lock()
	defer sy.puller.mu.Unlock()
	return sy.puller.placed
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

// place reloads the [Placement], and rewinds the scan if zips that were skipped are now required.
// It reports whether the scan may continue.
func (p *puller) place(ctx context.Context) bool {
	if p.syncer.config.Placement == nil {
		return true
	}

	now, err := p.syncer.config.Placement(ctx)
	if err == nil {
		err = p.moveTo(ctx, now)
	}
	if err != nil {
		p.syncer.log.Debug("the blob puller does not know yet which zips this node needs", "err", err)
		p.scanAt = time.Now().Add(placeRetry)
	}
	return err == nil
}

// moveTo switches to a new [Placement]. It arranges to pull the zips that this node must now store
// but previously skipped.
func (p *puller) moveTo(ctx context.Context, now Placement) error {
	if now.Elsewhere < p.checked.Elsewhere {
		p.next = min(p.next, now.Elsewhere)
	}
	p.checked.Elsewhere = now.Elsewhere

	p.mu.Lock()
	p.placed, p.isPlaced = now, true
	p.progress.Looked = p.next
	p.mu.Unlock()

	for _, seq := range now.Except {
		if seq >= p.next || p.checked.Wants(seq, artifact.Zip) {
			continue
		}
		for c, err := range p.syncer.config.Catalog.Changes(ctx, seq) {
			// A different sequence number means that a later change has superseded this one.
			if err == nil && c.Seq == seq {
				err = p.queueMissing(ctx, c)
			}
			if err != nil {
				// Forget which entries of Except were handled, so that the next attempt checks them
				// all again.
				p.checked.Except = nil
				return err
			}
			break
		}
	}

	p.checked = now
	return nil
}

// needs reports whether the puller must still fetch b. A lost zip is repaired even if the placement
// does not require it, because it was in use.
func (p *puller) needs(b *missing, lost bool) bool {
	return lost || p.syncer.Placement().Wants(b.seq, b.kind)
}
