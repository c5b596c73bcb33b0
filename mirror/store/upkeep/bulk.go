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

// A node that lacks many zips pulls them in batches, with one request and one commit per batch. A
// zip that fails as part of a batch is later pulled individually.

const (
	// bulkPulls is the number of concurrent batches. Running several lets hashing overlap with disk
	// I/O.
	bulkPulls       = 3
	maxBatchBlobs   = 256                // maximum number of blobs in a batch
	maxBatchBytes   = 32 << 20           // a batch is complete once it reaches this size
	bulkLookahead   = 16 * maxBatchBlobs // number of queued blobs to consider for a batch
	maxBulkAttempts = 2                  // bulk attempts before a blob is pulled individually
	bulkRetry       = 10 * time.Second   // retry delay if no peer supports bulk requests
)

// minBulk returns the minimum number of blobs for which a bulk pull is used.
func minBulk() int { return int(fault.Limit("bulk-least", 16)) }

func (p *puller) startBulk(ctx context.Context) {
	now := time.Now()
	if p.syncer.config.PullZips == nil || now.Before(p.bulkAt) {
		return
	}

	for p.activeBulk < bulkPulls {
		batch := p.nextBatch(now)
		if batch == nil {
			return
		}
		p.active++
		p.activeBulk++
		go func() {
			errs := p.pullBulk(ctx, batch)
			p.results <- pullResult{blobs: batch, errs: errs, bulk: true}
		}()
	}
}

// nextBatch takes the next batch from the queue. It returns nil if too few blobs are due.
func (p *puller) nextBatch(now time.Time) (batch []*missingBlob) {
	due, others := p.takeDue(now)
	if len(due) > maxBatchBlobs {
		sortByShard(due)
	}

	var size int64
	for _, b := range due {
		if len(batch) == maxBatchBlobs || size >= maxBatchBytes {
			others = append(others, b)
			continue
		}
		batch = append(batch, b)
		size += b.ref.Size
	}

	tooFew := len(batch) < minBulk() && size < maxBatchBytes
	if tooFew {
		others = append(others, batch...)
		batch = nil
	}

	for _, b := range others {
		p.queue.putBack(b)
	}
	for _, b := range batch {
		b.bulkAttempts++
	}
	return batch
}

// takeDue dequeues blobs whose next attempt is due. It returns those that are eligible for a batch,
// and separately the others, which the caller must put back.
func (p *puller) takeDue(now time.Time) (due, others []*missingBlob) {
	for len(due) < bulkLookahead && len(others) < maxBatchBlobs {
		b := p.queue.take(now)
		switch {
		case b == nil:
			return due, others
		case b.canJoinBatch():
			due = append(due, b)
		default:
			others = append(others, b)
		}
	}
	return due, others
}

// sortByShard groups blobs by their directory in the store, because a batch costs one fsync per
// directory. The blob at the head of the queue stays first, so that it is not starved and
// [Progress.Watermark] keeps advancing.
func sortByShard(blobs []*missingBlob) {
	first := blobs[0].ref.Digest[0]
	slices.SortStableFunc(blobs, func(a, b *missingBlob) int {
		// Byte subtraction wraps around, so the order starts at the first blob's shard.
		return cmp.Compare(a.ref.Digest[0]-first, b.ref.Digest[0]-first)
	})
}

// canJoinBatch reports whether b is eligible for a batch. It must be a zip that is not being
// repaired, has not failed an individual pull, and has bulk attempts left.
func (b *missingBlob) canJoinBatch() bool {
	if b.kind != artifact.Zip || b.lost {
		return false
	}
	return b.backoff == 0 && b.bulkAttempts < maxBulkAttempts
}

// handleBulkFailure decides how to retry a blob that a bulk pull did not deliver. If the transfer
// merely broke off, the blob may join another batch. If the blob was missing or invalid, it is
// pulled individually.
func (p *puller) handleBulkFailure(b *missingBlob, err error) {
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		b.bulkAttempts-- // no peer supports bulk requests, so this attempt does not count
		p.bulkAt = time.Now().Add(bulkRetry)
	case errors.Is(err, fs.ErrNotExist) || artifact.IsBadData(err):
		b.bulkAttempts = maxBulkAttempts
	}
}

// pullBulk pulls a batch of zips. It returns one error per blob, which is nil if the blob is
// durable or no longer needed.
func (p *puller) pullBulk(ctx context.Context, batch []*missingBlob) (errs []error) {
	defer func() {
		// A panic must not stop the other pulls. Fail the whole batch: the retry skips any blobs
		// that were stored.
		if v := recover(); v != nil {
			errs = slices.Repeat([]error{fmt.Errorf("panic: %v", v)}, len(batch))
		}
	}()

	errs = make([]error, len(batch))
	var mans []artifact.Manifest // the zips to request
	var indexes []int            // their positions in batch
	for i, b := range batch {
		if !p.syncer.Placement().Wants(b.seq, b.kind) {
			errs[i] = errNotNeeded
			continue
		}

		man, err := p.syncer.config.Manifest(ctx, b.module)
		if err != nil {
			errs[i] = artifact.NotAbsent(err)
			continue
		}
		if man.Ref(b.kind) != b.ref {
			continue // the zip was dropped from the catalog after it was queued
		}

		// Skip the zip if a client's request has stored it in the meantime.
		if err := p.checkStored(ctx, man, b.kind); err == nil || gate.IsForged(err) {
			errs[i] = err
			continue
		}
		mans = append(mans, man)
		indexes = append(indexes, i)
	}

	if len(mans) > 0 {
		for n, err := range p.syncer.config.PullZips(ctx, mans) {
			errs[indexes[n]] = err
		}
	}
	return errs
}
