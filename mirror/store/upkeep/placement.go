package upkeep

import (
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Placement says which published blobs a node must store. The zero value wants them all. A node
// with a [ZipCache] may lack the zips that are safe in another place.
type Placement struct {
	Elsewhere int64   // the zips of the changes below this seq are in the other place
	Except    []int64 // the seqs below Elsewhere whose zips the other place lacks, in ascending order
}

// Wants reports whether the node must store the blob of kind k of the change at seq.
func (p Placement) Wants(seq int64, k artifact.Kind) bool {
	_, excepted := slices.BinarySearch(p.Except, seq)
	return k != artifact.Zip || seq >= p.Elsewhere || excepted
}

// Placement returns the Keeper's current placement. When a new placement wants more zips, this
// method returns it before the Keeper looks for those zips.
func (kp *Syncer) Placement() Placement {
	kp.puller.mu.Lock()
	defer kp.puller.mu.Unlock()
	return kp.puller.placed
}

// Wants reports whether the node must store the blob of kind k of a published version.
func (kp *Syncer) Wants(ctx context.Context, mv module.Version, k artifact.Kind) bool {
	if kp.config.Catalog == nil {
		return true
	}
	seq, err := kp.config.Catalog.SeqOf(ctx, mv)
	return err == nil && kp.Placement().Wants(seq, k)
}

// placeRetry is the wait after the placement could not be read.
const placeRetry = time.Second

// place reads the placement, and goes back to the changes whose zips are wanted again. It reports
// whether the scan may go on.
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

// moveTo switches to the placement now, and queues the zips that the old one did not want.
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
			if err == nil && c.Seq == seq { // otherwise a later change has superseded it
				err = p.queueMissing(ctx, c)
			}
			if err != nil {
				p.checked.Except = nil // the next try checks them all
				return err
			}
			break
		}
	}

	p.checked = now
	return nil
}

// needs reports whether the puller must still get b. It repairs a damaged zip in any case, because
// the zip was in use.
func (p *puller) needs(b *missing, lost bool) bool {
	return lost || p.syncer.Placement().Wants(b.seq, b.kind)
}
