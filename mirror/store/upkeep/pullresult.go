package upkeep

import (
	"errors"
	"math/rand/v2"
	"time"

	"modmirror/mirror/store/gate"
)

// pullResult is the result of downloading missing blobs. errs[i] is the error for blobs[i].
type pullResult struct {
	blobs []*missingBlob
	errs  []error
	bulk  bool
}

// errNotNeeded means that this node no longer has to store a queued blob, because the [Placement]
// has changed.
var errNotNeeded = errors.New("this node need not store it")

// errStoredAgain means that a blob under repair is intact again, but [Syncer.Stored] has not been
// called yet.
var errStoredAgain = errors.New("it is here again")

func (p *puller) finish(r pullResult) {
	p.active--
	if r.bulk {
		p.activeBulk--
	}
	for i, b := range r.blobs {
		p.finishOne(b, r.errs[i], r.bulk)
	}
}

// finishOne handles the result of a pull for one blob. It either removes b from the queue, or puts
// it back for another attempt.
func (p *puller) finishOne(b *missingBlob, err error, bulk bool) {
	switch {
	case errors.Is(err, errNotNeeded) && p.needs(b, b.lost):
		// The blob was skipped as unnecessary, but has since become necessary again.
		p.queue.putBack(b)
	case errors.Is(err, errStoredAgain) && b.backoff == 0:
		// A concurrent fetch has repaired the blob. Give it time to report that by calling
		// Syncer.Stored.
		b.backoff = firstPullWait
		b.nextAttempt = time.Now().Add(b.backoff)
		p.queue.putBack(b)
	case err == nil || errors.Is(err, errStoredAgain) || errors.Is(err, errNotNeeded):
		p.queue.done(b)
		if !b.forged {
			p.countMissing(b.ref.Digest, -1)
		}
		if !errors.Is(err, errNotNeeded) {
			const viaUpstream = false
			p.syncer.Stored(b.ref.Digest, viaUpstream) // no effect if the repair is already recorded
		}
	case gate.IsForged(err):
		if !b.forged {
			p.countMissing(b.ref.Digest, -1)
		}
		b.markForged()
		p.queue.putBack(b)
	case bulk: // retry immediately, in another batch or individually
		p.handleBulkFailure(b, err)
		p.queue.putBack(b)
	default:
		p.scheduleRetry(b, err)
		p.queue.putBack(b)
	}
}

// markForged records that b does not match its checksum record, and postpones its next check.
func (b *missingBlob) markForged() {
	b.forged = true
	b.backoff = forgedRetry
	b.nextAttempt = time.Now().Add(b.backoff)
}

// scheduleRetry schedules the next attempt after a failed pull, and logs the failure.
func (p *puller) scheduleRetry(b *missingBlob, err error) {
	previous := b.backoff
	longest := maxPullWait
	if b.lost {
		longest = maxRepairWait
	}
	b.backoff = min(max(2*b.backoff, firstPullWait), longest)
	b.nextAttempt = time.Now().Add(b.backoff/2 + rand.N(b.backoff/2+1))
	tries := p.syncer.losses.recordFailure(b.ref.Digest, b.nextAttempt, err)

	// Log the first failure, and the failure at which the backoff reaches its maximum. For a
	// repair, also log every failure after that.
	isFirst := previous == 0
	reachedMax := b.backoff == maxPullWait && previous < maxPullWait
	if tries > 0 {
		reachedMax = b.backoff == longest
	}

	worthLogging := isFirst || reachedMax
	if !worthLogging || !p.syncer.losses.pullLog.Allow() {
		return
	}

	if tries > 0 {
		p.syncer.log.Error("a damaged blob is not repaired: neither another node nor the upstream returns a valid copy; will retry",
			"module", b.module.Path, "version", b.module.Version, "kind", b.kind, "digest", b.ref.Digest,
			"tries", tries, "retry", b.backoff, "err", err)
	} else {
		p.syncer.log.Info("a blob is missing here and could not be pulled",
			"module", b.module.Path, "version", b.module.Version, "kind", b.kind, "digest", b.ref.Digest,
			"retry", b.backoff, "err", err)
	}
}
