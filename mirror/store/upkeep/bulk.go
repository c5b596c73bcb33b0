package upkeep

import (
	"cmp"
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
	bulkPulls = 3                // concurrent batches: two check their zips while one waits for the disk
	bulkBlobs = 256              // the most blobs in a batch
	bulkBytes = 32 << 20         // a batch ends once it has this size
	bulkAhead = 16 * bulkBlobs   // a batch is chosen among this many blobs
	bulkTries = 2                // after this many attempts in bulk, a blob is pulled singly
	bulkRetry = 10 * time.Second // the wait if no peer could be asked
)

// minBulk returns how many blobs must be due for a bulk pull.
func minBulk() int { return int(fault.Limit("bulk-least", 16)) }

func (p *puller) startBulk(ctx context.Context) {
	now := time.Now()
	if p.syncer.config.PullZips == nil || now.Before(p.bulkAt) {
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
	due, others := p.takeDue(now)
	if len(due) > bulkBlobs {
		sortByShard(due)
	}

	var size int64
	for _, b := range due {
		if len(batch) == bulkBlobs || size >= bulkBytes {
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

// takeDue takes the candidates for a batch from the queue, and the other blobs between them.
func (p *puller) takeDue(now time.Time) (due, others []*missing) {
	for len(due) < bulkAhead && len(others) < bulkBlobs {
		switch b := p.queue.take(now); {
		case b == nil:
			return due, others
		case b.mayComeInBulk():
			due = append(due, b)
		default:
			others = append(others, b)
		}
	}
	return due, others
}

// sortByShard groups blobs by their directory in the store, because a batch costs one fsync for
// each directory. The first blob stays first, so that the watermark keeps moving.
func sortByShard(blobs []*missing) {
	first := blobs[0].ref.Digest[0]
	slices.SortStableFunc(blobs, func(a, b *missing) int {
		return cmp.Compare(a.ref.Digest[0]-first, b.ref.Digest[0]-first) // the bytes wrap around
	})
}

// mayComeInBulk reports whether b may join a batch. Only zips may, and not for a repair or after
// a single pull has failed.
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
	var indexes []int            // their positions in batch
	for i, b := range batch {
		if !p.needs(b, false) {
			errs[i] = errNotNeeded
			continue
		}

		man, err := p.syncer.config.Manifest(ctx, b.module)
		switch {
		case err != nil:
			errs[i] = artifact.NotAbsent(err)
		case man.Ref(b.kind) != b.ref: // the zip was dropped meanwhile
		default:
			if err := p.checkStored(ctx, man, b.kind); err == nil || gate.IsForged(err) { // a client was faster
				errs[i] = err
				continue
			}
			mans = append(mans, man)
			indexes = append(indexes, i)
		}
	}

	if len(mans) > 0 {
		for n, err := range p.syncer.config.PullZips(ctx, mans) {
			errs[indexes[n]] = err
		}
	}
	return errs
}
