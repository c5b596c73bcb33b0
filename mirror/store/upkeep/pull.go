package upkeep

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/gate"
)

// The puller copies to this node the blobs that are in the catalog but not on its disk. It reads
// the catalog's changes in order of their sequence number (seq). The watermark is the seq of the
// first change that still has a missing blob. For example, if changes 0 to 9 have been read and
// only the zip of change 7 is missing, the watermark is 7. After a restart, the puller resumes
// there.
//
// Each iteration of [puller.run] scans new changes, starts the pulls that are due, saves the
// watermark, and waits for an event. A failed pull is retried with exponential backoff.
//
// A "lost" blob was stored here before, and is now damaged or gone. A "forged" blob matches the
// digest in its manifest, but not the version's checksum record. Pulling it again cannot help, so
// it holds back the watermark and is rechecked daily.

// Progress describes how far the local store has caught up with the catalog.
type Progress struct {
	// Watermark is the sequence number up to which the store is complete. This node has every blob
	// that it needs for earlier catalog changes.
	Watermark int64
	Looked    int64     // sequence number of the first change not yet read
	Missing   int       // the number of blobs that are known to be missing
	Bytes     int64     // total size of the missing blobs
	Since     time.Time // when the oldest missing blob was noticed, or zero
	Failing   bool      // whether an attempt to pull the oldest missing blob has failed
}

const (
	maxMissing    = 1 << 16          // queue length at which the puller stops reading changes
	scanRetry     = 10 * time.Second // retry delay after a scan of the catalog has failed
	firstPullWait = time.Second      // retry delay after the first failed pull of a blob
	maxPullWait   = time.Minute      // longest retry delay for a pull
	// maxRepairWait is the longest retry delay for repairing a damaged blob. It exceeds maxPullWait
	// because a repair may be a large download.
	maxRepairWait = time.Hour
	forgedRetry   = 24 * time.Hour // recheck interval for forged blobs, in case the manifest changes
)

// Pulls is the maximum number of blobs that a [Syncer] pulls concurrently, excluding bulk pulls,
// which request many blobs at once.
const Pulls = 4

// puller pulls missing blobs, and saves its position in the catalog to follow.json. See the package
// doc.
type puller struct {
	syncer *Syncer

	nextSeq int64 // the seq of the first unread change
	// rehash is true if stored blobs must be verified because the data directory came from another
	// node. It is set only at startup.
	rehash bool
	// scanPlacement is the [Placement] that was used for the changes read so far. Comparing it with
	// a new one shows which skipped zips are now needed.
	scanPlacement  Placement
	queue          missingQueue
	active         int               // number of running pulls
	activeBulk     int               // how many of the running pulls are bulk pulls
	results        chan pullResult   // results of finished pulls
	repairs        chan *missingBlob // lost blobs reported by other goroutines
	savedSeq       int64             // the catalog position last written to follow.json
	saveAt         time.Time         // earliest time to save the cursor again
	scanAt         time.Time         // earliest time to scan again after an error
	bulkAt         time.Time         // earliest time to start another bulk pull
	waitingForBulk bool              // whether any blobs are waiting for a bulk pull to finish

	mu           sync.Mutex // guards the fields below
	progress     Progress
	placement    Placement
	hasPlacement bool                    // whether the placement has been loaded yet
	missingCount map[artifact.Digest]int // number of queue entries per digest, excluding forged blobs
}

// scanPosition returns the sequence number of the first catalog change that the puller has not
// read. It returns 0 if the puller is not running, or does not know yet which zips this node must
// store.
func (p *puller) scanPosition() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.syncer.config.Placement != nil && !p.hasPlacement {
		return 0
	}
	return p.progress.Looked
}

// isMissing reports whether the blob with digest d is queued as missing. Forged blobs, which are
// stored but do not belong to their version, do not count.
func (p *puller) isMissing(d artifact.Digest) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.missingCount[d] > 0
}

func (p *puller) isFull() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.missingCount) >= maxMissing
}

// requestRepair hands a lost blob to the puller's loop. It blocks until the loop takes it, or ctx
// is done.
func (p *puller) requestRepair(ctx context.Context, b *missingBlob) {
	select {
	case p.repairs <- b:
	case <-ctx.Done():
	}
}

// acceptRepair queues a damaged or missing blob for repair. This moves [Progress.Watermark] back to
// the catalog change that refers to the blob.
func (p *puller) acceptRepair(b *missingBlob) {
	known := false
	for _, queued := range p.queue.byRef[b.ref] {
		queued.lost = queued.lost || b.lost
		if queued.module == b.module && queued.kind == b.kind {
			known = true
		}
	}
	if known {
		return
	}

	// If the scan has not reached this change yet, it will find the blob itself. If the queue is
	// full, the next scrub will.
	if b.seq >= p.nextSeq || p.queue.count >= maxMissing {
		return
	}
	p.add(b)
}

func (p *puller) add(b *missingBlob) {
	p.queue.add(b)
	if !b.forged {
		p.countMissing(b.ref.Digest, 1)
	}
}

// countMissing adds a positive or negative delta to p.missingCount[d].
func (p *puller) countMissing(d artifact.Digest, delta int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.missingCount == nil {
		p.missingCount = map[artifact.Digest]int{}
	}

	p.missingCount[d] += delta
	if p.missingCount[d] <= 0 {
		delete(p.missingCount, d)
	}
}

// run is the puller's main loop. Only its goroutine may modify the fields that p.mu does not guard.
func (p *puller) run(ctx context.Context) {
	for ctx.Err() == nil {
		wake := p.syncer.config.Catalog.Wake()
		p.scan(ctx)
		p.startPulls(ctx)
		p.updateProgress()
		p.saveCursorIfDue()

		select {
		case <-ctx.Done():
		case <-wake:
		case r := <-p.results:
			p.finish(r)
		case b := <-p.repairs:
			p.acceptRepair(b)
		case <-time.After(p.sleepTime()):
		}
	}

	for p.active > 0 {
		p.finish(<-p.results)
	}
	p.saveCursor()
	p.updateProgress()
}

// scan reads new catalog changes, and queues the blobs that are missing from the store.
func (p *puller) scan(ctx context.Context) {
	if time.Now().Before(p.scanAt) || !p.reloadPlacement(ctx) || p.queue.count >= maxMissing {
		return
	}

	for c, err := range p.syncer.config.Catalog.Changes(ctx, p.nextSeq) {
		if err == nil && c.Seq < p.nextSeq {
			err = fmt.Errorf("change %d instead of %d: %w", c.Seq, p.nextSeq, artifact.ErrDamaged)
		}
		if err == nil {
			err = p.queueMissing(ctx, c)
		}
		if err != nil {
			if ctx.Err() == nil {
				p.syncer.log.Warn("cannot copy missing blobs for now", "seq", p.nextSeq, "err", err)
				p.scanAt = time.Now().Add(scanRetry)
			}
			return
		}

		p.nextSeq = c.Seq + 1
		if p.queue.count >= maxMissing {
			return
		}
	}
}

// queueMissing queues the blobs that a catalog change refers to, if they are needed and not stored.
func (p *puller) queueMissing(ctx context.Context, c artifact.Change) error {
	for k, ref := range blobsOf(c.Manifest) {
		queued := slices.ContainsFunc(p.queue.byRef[ref], func(b *missingBlob) bool {
			return b.seq == c.Seq && b.kind == k
		})
		if queued || !p.syncer.Placement().Wants(c.Seq, k) {
			continue
		}

		err := p.checkStored(ctx, c.Manifest, k)
		switch {
		case err == nil:
			continue
		case errors.Is(err, fs.ErrNotExist) || errors.Is(err, artifact.ErrDamaged):
			b := newMissingBlob(c.Seq, c.Manifest.Module, k, ref)
			b.lost = p.syncer.losses.has(ref.Digest)
			p.add(b)
		case gate.IsForged(err):
			b := newMissingBlob(c.Seq, c.Manifest.Module, k, ref)
			b.markForged()
			p.add(b)
		default:
			return err
		}
	}

	p.syncer.config.Read(ctx, c.Manifest.Module)
	return nil
}

// checkStored returns nil if a blob is stored durably, and really belongs to the manifest's
// version.
func (p *puller) checkStored(ctx context.Context, man artifact.Manifest, k artifact.Kind) error {
	var err error
	if p.rehash {
		err = p.syncer.config.Store.DurableIntact(ctx, man.Ref(k))
	} else {
		err = p.syncer.config.Store.Durable(man.Ref(k))
	}
	if err != nil {
		return err
	}
	return p.syncer.config.Gate.CheckGenuine(ctx, man, k)
}

// startPulls starts the pulls that are due, up to [Pulls] at a time.
func (p *puller) startPulls(ctx context.Context) {
	p.startBulk(ctx)

	now := time.Now()
	var forBulk []*missingBlob // blobs to leave for the next bulk pull
	for p.active-p.activeBulk < Pulls && len(forBulk) < Pulls {
		b := p.queue.take(now)
		if b == nil {
			break
		}
		if p.activeBulk > 0 && b.canJoinBatch() {
			forBulk = append(forBulk, b)
			continue
		}

		p.active++
		// Copy the field, because the main loop may change it during the pull.
		lost := b.lost
		go func() {
			err := p.pull(ctx, b, lost)
			p.results <- pullResult{blobs: []*missingBlob{b}, errs: []error{err}}
		}()
	}

	for _, b := range forBulk {
		p.queue.putBack(b)
	}
	p.waitingForBulk = len(forBulk) > 0
}

// pull fetches and stores one blob. It runs in its own goroutine. lost is true if the blob was
// stored here before, and is now damaged or gone.
func (p *puller) pull(ctx context.Context, b *missingBlob, lost bool) (err error) {
	defer func() {
		if v := recover(); v != nil { // a bug must not stop the other pulls
			err = fmt.Errorf("panic: %v", v)
		}
	}()

	if !p.needs(b, lost) {
		return errNotNeeded
	}
	man, err := p.syncer.config.Manifest(ctx, b.module)
	if err != nil {
		return err
	}
	if man.Ref(b.kind) != b.ref {
		return nil // the zip was evicted or removed after it was queued
	}

	// A client's request may have fetched the blob since it was queued.
	if p.syncer.config.Store.DurableIntact(ctx, b.ref) == nil {
		if err := p.syncer.config.Gate.CheckGenuine(ctx, man, b.kind); err != nil {
			return err
		}
		if lost && p.syncer.losses.has(b.ref.Digest) {
			return errStoredAgain
		}
		return nil
	}

	if err := p.syncer.config.Pull(ctx, man, b.kind, lost); err != nil {
		return err
	}
	if p.syncer.isDropped(ctx, man, b.kind) {
		return nil // a zip with the same files has replaced it
	}
	// Check the blob against this version's record. Concurrent pulls of one digest share a
	// download, which may have been verified only for another version.
	return p.syncer.config.Gate.CheckGenuine(ctx, man, b.kind)
}

// watermark returns the sequence number of the first catalog change that is unread or still has a
// missing blob.
func (p *puller) watermark() int64 {
	if b := p.queue.first(); b != nil {
		// The scan may be behind the first queued blob, because it is rewound when a new
		// [Placement] requires zips that were skipped earlier.
		return min(b.seq, p.nextSeq)
	}
	return p.nextSeq
}

// sleepTime returns how long the loop may sleep if no event wakes it.
func (p *puller) sleepTime() time.Duration {
	now := time.Now()
	wait := time.Hour

	at, isQueued := p.queue.nextDue()
	waitsForBulk := p.waitingForBulk && !at.After(now)
	if isQueued && p.active-p.activeBulk < Pulls && !waitsForBulk {
		wait = min(wait, at.Sub(now))
	}
	if p.watermark() != p.savedSeq {
		wait = min(wait, p.saveAt.Sub(now))
	}
	if p.scanAt.After(now) {
		wait = min(wait, p.scanAt.Sub(now))
	}
	return max(wait, time.Millisecond)
}

// updateProgress updates the value that [Syncer.Progress] returns.
func (p *puller) updateProgress() {
	progress := Progress{
		Watermark: p.watermark(),
		Looked:    p.nextSeq,
		Missing:   p.queue.count,
		Bytes:     p.queue.bytes,
	}
	if b := p.queue.first(); b != nil {
		progress.Failing = b.backoff > 0
		// Blobs are queued in catalog order, so the first one has been missing the longest.
		progress.Since = b.since
	}

	p.mu.Lock()
	p.progress = progress
	p.mu.Unlock()
}
