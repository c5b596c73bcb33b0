package upkeep

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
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
// A "lost" blob was stored here before, and is now damaged or gone. A "forged" blob has the digest
// in its manifest, but does not match the version's checksum record. Pulling it again cannot help,
// so it holds back the watermark and is rechecked daily.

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
	cursorFile = "follow.json"
	maxCursor  = 4 << 10 // bytes

	maxMissing    = 1 << 16         // with this many blobs in its queue, the puller stops reading changes
	saveCursor    = 5 * time.Second // the shortest time between two writes of cursorFile
	rescan        = 10 * time.Second
	firstPullWait = time.Second
	maxPullWait   = time.Minute
	// maxRepairWait is the longest retry delay for repairing a damaged blob. It exceeds maxPullWait
	// because a repair may be a large download.
	maxRepairWait = time.Hour
	forgedRetry   = 24 * time.Hour // recheck interval for forged blobs, in case the manifest changes
)

// Pulls is the maximum number of blobs that a [Syncer] pulls concurrently, excluding bulk pulls.
const Pulls = 4

// puller pulls missing blobs, and keeps the cursor in follow.json. See the package doc.
type puller struct {
	syncer *Syncer

	next int64 // the seq of the first unread change
	// rehash is true if stored blobs must be verified because another node wrote them. It is set
	// only at startup.
	rehash bool
	// checked is the [Placement] that was used for the changes read so far. Comparing it with a new
	// one shows which skipped zips are now needed.
	checked Placement
	queue   missingQueue
	active  int           // number of running pulls
	bulks   int           // how many of the running pulls are bulk pulls
	ended   chan pulled   // results of finished pulls
	found   chan *missing // lost blobs reported by other goroutines
	saved   int64         // the catalog position last written to follow.json
	saveAt  time.Time     // earliest time to save the cursor again
	scanAt  time.Time     // earliest time to scan again after an error
	bulkAt  time.Time     // earliest time to start another bulk pull
	waiting bool          // whether any blobs are waiting for a bulk pull to finish

	mu       sync.Mutex // guards the fields below
	progress Progress
	placed   Placement
	isPlaced bool                    // whether the placement has been loaded yet
	lacks    map[artifact.Digest]int // number of queue entries per digest, excluding forged blobs
}

// pulled is the result of a pull, with one error per blob.
type pulled struct {
	what []*missing
	errs []error
	bulk bool
}

// seen returns the sequence number of the first catalog change that the puller has not read. It
// returns 0 if the puller is not running, or does not know yet which zips this node must store.
func (p *puller) seen() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.syncer.config.Placement != nil && !p.isPlaced {
		return 0
	}
	return p.progress.Looked
}

// lacking reports whether the puller knows that d is missing.
func (p *puller) lacking(d artifact.Digest) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lacks[d] > 0
}

func (p *puller) full() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.lacks) >= maxMissing
}

// want hands a lost blob to the puller's loop. It blocks until the loop takes it, or ctx is done.
func (p *puller) want(ctx context.Context, b *missing) {
	select {
	case p.found <- b:
	case <-ctx.Done():
	}
}

// take queues a damaged or missing blob for repair. This moves [Progress.Watermark] back to the
// catalog change that refers to the blob.
func (p *puller) take(b *missing) {
	known := false
	for _, o := range p.queue.of[b.ref] {
		o.lost = o.lost || b.lost
		known = known || o.module == b.module && o.kind == b.kind
	}
	if known {
		return
	}

	// If the scan has not reached this change yet, it will find the blob itself. If the queue is
	// full, the next scrub will.
	if b.seq >= p.next || p.queue.count >= maxMissing {
		return
	}
	p.add(b)
}

func (p *puller) add(b *missing) {
	p.queue.add(b)
	if !b.forged {
		p.countMissing(b.ref.Digest, 1)
	}
}

// countMissing adds a positive or negative delta to p.lacks[d].
func (p *puller) countMissing(d artifact.Digest, more int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.lacks == nil {
		p.lacks = map[artifact.Digest]int{}
	}

	p.lacks[d] += more
	if p.lacks[d] <= 0 {
		delete(p.lacks, d)
	}
}

// run is the puller's main loop. Only its goroutine may modify the fields that p.mu does not guard.
func (p *puller) run(ctx context.Context) {
	for ctx.Err() == nil {
		wake := p.syncer.config.Catalog.Wake()
		p.scan(ctx)
		p.start(ctx)
		p.report()
		p.save(false)

		timer := time.NewTimer(p.idle())
		select {
		case <-ctx.Done():
		case <-wake:
		case r := <-p.ended:
			p.finish(r)
		case b := <-p.found:
			p.take(b)
		case <-timer.C:
		}
		timer.Stop()
	}

	for p.active > 0 {
		p.finish(<-p.ended)
	}
	p.save(true)
	p.report()
}

// scan reads new catalog changes, and queues the blobs that are missing from the store.
func (p *puller) scan(ctx context.Context) {
	if time.Now().Before(p.scanAt) || !p.place(ctx) || p.queue.count >= maxMissing {
		return
	}

	for c, err := range p.syncer.config.Catalog.Changes(ctx, p.next) {
		if err == nil && c.Seq < p.next {
			err = fmt.Errorf("change %d instead of %d: %w", c.Seq, p.next, artifact.ErrDamaged)
		}
		if err == nil {
			err = p.queueMissing(ctx, c)
		}
		if err != nil {
			if ctx.Err() == nil {
				p.syncer.log.Warn("cannot copy missing blobs for now", "seq", p.next, "err", err)
				p.scanAt = time.Now().Add(rescan)
			}
			return
		}

		p.next = c.Seq + 1
		if p.queue.count >= maxMissing {
			return
		}
	}
}

// queueMissing queues the blobs that a catalog change refers to, if they are needed and not stored.
func (p *puller) queueMissing(ctx context.Context, c artifact.Change) error {
	for k, ref := range blobsOf(c.Manifest) {
		queued := slices.ContainsFunc(p.queue.of[ref], func(b *missing) bool { return b.seq == c.Seq && b.kind == k })
		if queued || !p.syncer.Placement().Wants(c.Seq, k) {
			continue
		}

		err := p.checkStored(ctx, c.Manifest, k)
		switch {
		case err == nil:
		case errors.Is(err, fs.ErrNotExist) || errors.Is(err, artifact.ErrDamaged):
			b := &missing{seq: c.Seq, module: c.Manifest.Module, kind: k, ref: ref, since: time.Now(),
				lost: p.syncer.losses.has(ref.Digest)}
			p.add(b)
		case gate.IsForged(err):
			b := &missing{seq: c.Seq, module: c.Manifest.Module, kind: k, ref: ref, since: time.Now(), forged: true}
			b.putOff()
			p.add(b)
		default:
			return err
		}
	}

	p.syncer.config.Read(ctx, c.Manifest.Module)
	return nil
}

// checkStored returns nil if a blob is stored durably, and is not forged.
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
	return p.syncer.config.Gate.Genuine(ctx, man, k)
}

// start starts the pulls that are due, up to [Pulls] at a time.
func (p *puller) start(ctx context.Context) {
	p.startBulk(ctx)

	now := time.Now()
	var left []*missing // blobs to leave for the next bulk pull
	for p.active-p.bulks < Pulls && len(left) < Pulls {
		b := p.queue.take(now)
		if b == nil {
			break
		}
		if p.bulks > 0 && b.mayComeInBulk() {
			left = append(left, b)
			continue
		}

		p.active++
		// Copy the field, because the main loop may change it during the pull.
		lost := b.lost
		go func() { p.ended <- pulled{what: []*missing{b}, errs: []error{p.pull(ctx, b, lost)}} }()
	}

	for _, b := range left {
		p.queue.putBack(b)
	}
	p.waiting = len(left) > 0
}

func (p *puller) pull(ctx context.Context, b *missing, lost bool) (err error) {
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
		return nil // the zip has left the catalog since it was queued
	}

	// A client's request may have fetched the blob since it was queued.
	if p.syncer.config.Store.DurableIntact(ctx, b.ref) == nil {
		if err := p.syncer.config.Gate.Genuine(ctx, man, b.kind); err != nil {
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
	// Check the blob against this version's record. The pull may have joined one for another
	// version that refers to the same blob.
	return p.syncer.config.Gate.Genuine(ctx, man, b.kind)
}

// errNotNeeded means that this node no longer has to store a queued blob, because the [Placement]
// has changed.
var errNotNeeded = errors.New("this node need not store it")

// errStoredAgain means that a lost blob is back, but [Syncer.Stored] has not been called yet.
var errStoredAgain = errors.New("it is here again")

func (p *puller) finish(r pulled) {
	p.active--
	if r.bulk {
		p.bulks--
	}
	for i, b := range r.what {
		p.finishOne(b, r.errs[i], r.bulk)
	}
}

func (p *puller) finishOne(b *missing, err error, bulk bool) {
	switch {
	case errors.Is(err, errNotNeeded) && p.needs(b, b.lost):
		// The blob was skipped as unnecessary, but has since become necessary again.
		p.queue.putBack(b)
	case errors.Is(err, errStoredAgain) && b.wait == 0:
		// A concurrent fetch has repaired the blob. Give it time to report that by calling
		// Syncer.Stored.
		b.wait = firstPullWait
		b.at = time.Now().Add(b.wait)
		p.queue.putBack(b)
	case err == nil || errors.Is(err, errStoredAgain) || errors.Is(err, errNotNeeded):
		p.queue.done(b)
		if !b.forged {
			p.countMissing(b.ref.Digest, -1)
		}
		if !errors.Is(err, errNotNeeded) {
			p.syncer.Stored(b.ref.Digest, false) // no effect if Stored was called for it already
		}
	case gate.IsForged(err):
		if !b.forged {
			p.countMissing(b.ref.Digest, -1)
		}
		b.forged = true
		b.putOff()
		p.queue.putBack(b)
	case bulk: // retry immediately, in another batch or individually
		p.notInBulk(b, err)
		p.queue.putBack(b)
	default:
		p.failed(b, err)
		p.queue.putBack(b)
	}
}

// putOff delays the next check of a forged blob by forgedRetry.
func (b *missing) putOff() {
	b.wait = forgedRetry
	b.at = time.Now().Add(b.wait)
}

// failed schedules the next attempt after a failed pull, and logs the failure.
func (p *puller) failed(b *missing, err error) {
	before := b.wait
	longest := maxPullWait
	if b.lost {
		longest = maxRepairWait
	}
	b.wait = min(max(2*b.wait, firstPullWait), longest)
	b.at = time.Now().Add(b.wait/2 + rand.N(b.wait/2+1))
	tries := p.syncer.losses.tried(b.ref.Digest, b.at, err)

	// Log the first failure, and those after which the wait has reached its maximum.
	isFirst := before == 0
	isLasting := b.wait == maxPullWait && before < maxPullWait
	if tries > 0 {
		isLasting = b.wait == longest
	}

	switch {
	case !isFirst && !isLasting || !p.syncer.losses.pullLog.Allow():
	case tries > 0:
		p.syncer.log.Error("a damaged blob is not repaired: neither another node nor the upstream gives the right bytes; it is tried again",
			"module", b.module.Path, "version", b.module.Version, "kind", b.kind, "digest", b.ref.Digest,
			"tries", tries, "retry", b.wait, "err", err)
	default:
		p.syncer.log.Info("a blob is missing here and could not be pulled",
			"module", b.module.Path, "version", b.module.Version, "kind", b.kind, "digest", b.ref.Digest,
			"retry", b.wait, "err", err)
	}
}

// watermark returns the sequence number of the first catalog change that is unread or still has a
// missing blob.
func (p *puller) watermark() int64 {
	if b := p.queue.first(); b != nil {
		return b.seq
	}
	return p.next
}

// idle returns how long the loop may sleep if no event wakes it.
func (p *puller) idle() time.Duration {
	now, wait := time.Now(), time.Hour
	at, isQueued := p.queue.due()
	waitsForBulk := p.waiting && !at.After(now)
	if isQueued && p.active-p.bulks < Pulls && !waitsForBulk {
		wait = min(wait, at.Sub(now))
	}
	if p.watermark() != p.saved {
		wait = min(wait, p.saveAt.Sub(now))
	}
	if p.scanAt.After(now) {
		wait = min(wait, p.scanAt.Sub(now))
	}
	return max(wait, time.Millisecond)
}

// report updates the value that [Syncer.Progress] returns.
func (p *puller) report() {
	now := Progress{Watermark: p.watermark(), Looked: p.next, Missing: p.queue.count, Bytes: p.queue.bytes}
	if b := p.queue.first(); b != nil {
		now.Failing = b.wait > 0
		// Blobs are queued in catalog order, so the first one has been missing the longest.
		now.Since = b.since
	}

	p.mu.Lock()
	p.progress = now
	p.mu.Unlock()
	p.syncer.config.Step("follow")
}
