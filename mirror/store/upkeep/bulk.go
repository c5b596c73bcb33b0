package upkeep

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/store/gate"
)

// A node that lacks many zips pulls them in bulk, with one request and one commit for each batch.
// A zip that fails in bulk is pulled singly.

const (
	bulkPulls = 2                // concurrent batches: one receives while the other waits for the disk
	bulkBlobs = 256              // the most blobs in a batch
	bulkBytes = 32 << 20         // a batch ends once it has this size
	bulkTries = 2                // per blob, before it is pulled singly
	bulkRetry = 10 * time.Second // the wait if no peer could be asked
)

// minBulk returns how many blobs must be due for a bulk pull.
func minBulk() int { return int(fault.Limit("bulk-least", 16)) }

func (p *puller) startBulk(ctx context.Context) {
	now := time.Now()
	if p.keeper.config.PullZips == nil || now.Before(p.bulkAt) {
		return
	}
	for p.bulks < bulkPulls {
		batch := p.gather(now)
		if batch == nil {
			return
		}
		p.active++
		p.bulks++
		go func() { p.ended <- pulled{batch, p.pullBulk(ctx, batch), true} }()
	}
}

// gather takes the next batch from the queue. It returns nil if too few blobs are due.
func (p *puller) gather(now time.Time) (batch []*missing) {
	var others []*missing
	var size int64
	for len(batch) < bulkBlobs && len(others) < bulkBlobs && (size < bulkBytes || len(batch) == 0) {
		b := p.queue.take(now)
		if b == nil {
			break
		}
		if !b.mayComeInBulk() {
			others = append(others, b)
			continue
		}
		batch = append(batch, b)
		size += b.ref.Size
	}
	few := len(batch) < minBulk() && size < bulkBytes
	if few {
		others = append(others, batch...)
		batch = nil
	}
	for _, b := range others {
		p.queue.putBack(b)
	}
	for _, b := range batch {
		b.bulk++
	}
	return batch
}

// mayComeInBulk excludes repairs, and blobs whose single pull has failed.
func (b *missing) mayComeInBulk() bool {
	return !b.lost && b.wait == 0 && b.bulk < bulkTries && b.kind == artifact.Zip
}

// notInBulk handles a blob that a bulk pull did not deliver. After a broken transfer, the blob may
// join another batch.
func (p *puller) notInBulk(b *missing, err error) {
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		b.bulk--
		p.bulkAt = time.Now().Add(bulkRetry)
	case errors.Is(err, fs.ErrNotExist) || artifact.IsRefusal(err):
		b.bulk = bulkTries
	}
}

// pullBulk returns one error per blob, which is nil if the blob is durable or no longer needed.
func (p *puller) pullBulk(ctx context.Context, batch []*missing) (errs []error) {
	defer func() {
		if v := recover(); v != nil { // a bug must not stop other pulls; the retry finds what arrived
			errs = slices.Repeat([]error{fmt.Errorf("panic: %v", v)}, len(batch))
		}
	}()
	errs = make([]error, len(batch))
	var mans []artifact.Manifest // the zips to request
	var of []int                 // their indexes in batch
	for i, b := range batch {
		if !p.needs(b, false) {
			errs[i] = errNotNeeded
			continue
		}
		man, err := p.keeper.config.Manifest(ctx, b.module)
		switch {
		case err != nil:
			errs[i] = artifact.NotAbsent(err)
		case man.Ref(b.kind) != b.ref: // the zip was dropped meanwhile
		default:
			if err := p.checkStored(ctx, man, b.kind); err == nil || gate.IsForged(err) { // a client was faster
				errs[i] = err
				continue
			}
			mans, of = append(mans, man), append(of, i)
		}
	}
	if len(mans) > 0 {
		for n, err := range p.keeper.config.PullZips(ctx, mans) {
			errs[of[n]] = err
		}
	}
	return errs
}
