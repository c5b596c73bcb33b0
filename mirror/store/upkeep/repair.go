package upkeep

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
)

// This file repairs "lost" blobs: those that this node once stored, and that are now damaged or
// gone. For example, a client's read finds a zip with the wrong digest. Condemn confirms the
// damage, moves the file to the quarantine and records the loss. Since a digest does not identify a
// version, locate searches the catalog for the blob, and passes it to the puller. Stored clears the
// loss when a good copy arrives.
//
// A missing file is not always a loss. The puller may not have fetched it yet, the [Placement] may
// not require it, or the cluster may have evicted it.

// ErrMissing is returned when a published blob is not in the store. On a node that is catching up,
// the blob may arrive at any moment.
var ErrMissing = fmt.Errorf("published, but its bytes are missing here: %w", artifact.ErrDamaged)

// HandleReadError handles a failed read of a blob. If the blob is damaged, it quarantines the file
// and schedules a repair. If it returns an error, the file was not moved.
func (sy *Syncer) HandleReadError(ctx context.Context, man artifact.Manifest, kind artifact.Kind, readErr error) error {
	d := man.Ref(kind).Digest
	// Note the puller's position before looking at the blob. If the puller had not yet reached the
	// catalog change that added the blob, a missing file is expected and is not a loss.
	scanPos := sy.puller.scanPosition()
	damage, err := sy.Condemn(ctx, d, ByRead, readErr)
	if damage != store.Missing {
		return err
	}

	// Check the store last, so that a pull that has just finished is not mistaken for a loss.
	isExpected := sy.wasStored(ctx, man.Module, kind, d, scanPos) && !sy.isDropped(ctx, man, kind)
	if isExpected && !sy.config.Store.Has(man.Ref(kind)) {
		sy.recordLoss(d, &loss{
			damage: damage,
			by:     ByRead,
			reason: readErr.Error(),
			module: man.Module,
			kind:   kind,
		})
	}
	return err
}

// condemnScrubbed quarantines a damaged blob that the scrub has found. If the store cannot write,
// the failure to move the file is logged but not returned.
func (sy *Syncer) condemnScrubbed(ctx context.Context, d artifact.Digest, readErr error) error {
	_, err := sy.Condemn(ctx, d, ByScrub, readErr)
	if sy.config.Store.Err() != nil {
		return nil
	}
	return err
}

// checkChange checks that the blobs to which a catalog change refers are stored. It schedules a
// repair for any that are damaged or have disappeared.
func (sy *Syncer) checkChange(ctx context.Context, c artifact.Change) error {
	for k, ref := range blobsOf(c.Manifest) {
		err := sy.config.Store.CheckEntry(ref)
		if err == nil {
			err = sy.config.Gate.CheckGenuine(ctx, c.Manifest, k)
		}

		switch {
		case err == nil:
			continue
		case errors.Is(err, artifact.ErrDamaged):
			err = sy.condemnScrubbed(ctx, ref.Digest, err)
		case !errors.Is(err, fs.ErrNotExist):
			continue
		case !sy.Placement().Wants(c.Seq, k) || sy.isDropped(ctx, c.Manifest, k):
			continue // the blob is expected to be missing
		case c.Seq < sy.puller.scanPosition() && sy.isNewLoss(ref):
			// The puller has already handled this change, so the blob was stored once and has since
			// disappeared.
			err = sy.recordLossAt(ctx, c, k, ref)
		default:
			continue
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// spotCheckInterval is how often a random zip is checked for existence.
const spotCheckInterval = 30 * time.Second

// spotCheck periodically checks that a random zip exists, and starts a scrub early if it does not.
// This quickly detects the loss of many blobs, as when an operator deletes the wrong directory. The
// next regular scrub may be weeks away. spotCheck runs until ctx is cancelled.
func (sy *Syncer) spotCheck(ctx context.Context) {
	for sy.config.Scrub.Every > 0 && task.Sleep(ctx, spotCheckInterval) {
		watermark := sy.Progress().Watermark
		if watermark <= 0 || sy.config.Store.Err() != nil {
			continue
		}
		if sy.isRandomZipLost(ctx, watermark) && sy.scrub.Status().Asked.IsZero() {
			sy.scrub.Start(sy.config.Scrub.Limit)
		}
	}
}

// isRandomZipLost picks a random position in the catalog, before the given sequence number. It
// reports whether the first zip from there on is lost.
func (sy *Syncer) isRandomZipLost(ctx context.Context, end int64) bool {
	for c, err := range sy.config.Catalog.Changes(ctx, rand.N(end)) {
		if err != nil || c.Seq >= end {
			break
		}
		if zip := c.Manifest.Zip; !zip.IsZero() {
			isWanted := sy.Placement().Wants(c.Seq, artifact.Zip)
			return isWanted && sy.isNewLoss(zip) && !sy.isDropped(ctx, c.Manifest, artifact.Zip)
		}
	}
	return false
}

// isNewLoss reports whether a blob is missing although no pull or repair is in progress. It checks
// the store last, so that a pull that has just finished is not mistaken for a loss.
func (sy *Syncer) isNewLoss(ref artifact.Ref) bool {
	known := sy.losses.has(ref.Digest)
	return !known && !sy.puller.isMissing(ref.Digest) && errors.Is(sy.config.Store.CheckEntry(ref), fs.ErrNotExist)
}

// isDropped reports whether a blob has been dropped from the catalog since the manifest was read,
// in which case it is expected to be missing.
func (sy *Syncer) isDropped(ctx context.Context, man artifact.Manifest, k artifact.Kind) bool {
	current, err := sy.config.Manifest(ctx, man.Module)
	return err == nil && current.Ref(k) != man.Ref(k)
}

// wasStored reports whether a missing blob used to be in the store, as opposed to not having been
// pulled yet. scanPos is the puller's position in the catalog before the blob was looked for.
func (sy *Syncer) wasStored(ctx context.Context, mv module.Version, k artifact.Kind, d artifact.Digest,
	scanPos int64) bool {
	if scanPos == 0 || sy.puller.isMissing(d) {
		return false
	}
	seq, err := sy.config.Catalog.SeqOf(ctx, mv)
	if err != nil || seq >= scanPos {
		return false
	}

	// Ignore Placement.Except, the zips that this node must store because they turned out to be
	// missing from the bucket. The cache may have evicted such a zip before that was discovered, so
	// its absence here is not a loss.
	placement := Placement{Elsewhere: sy.Placement().Elsewhere}
	return placement.Wants(seq, k)
}

// Condemn rereads a blob after a failed read, and quarantines it if it is damaged. If Condemn
// returns an error, the file was not moved.
func (sy *Syncer) Condemn(ctx context.Context, d artifact.Digest, by Finder, readErr error) (store.Damage, error) {
	damage, err := sy.config.Store.Condemn(ctx, d, printable.Truncate(readErr.Error(), maxErrorLen))
	switch {
	case errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded):
		return damage, err
	case damage == store.Intact && err == nil && !errors.Is(readErr, ErrMissing):
		// ErrMissing deserves no warning: the blob was simply pulled between the two reads.
		sy.log.Warn("a read of a stored blob failed, but a second read found it intact", "digest", d, "err", readErr)
	case damage == store.WrongBytes || damage == store.Unreadable:
		sy.recordLoss(d, &loss{damage: damage, by: by, reason: readErr.Error()})
	}

	if err != nil {
		sy.log.Error("a damaged blob cannot be moved into quarantine", "digest", d, "err", err)
	}
	return damage, err
}

// recordLoss records that a blob is damaged or gone. It queues the digest for [Syncer.locate],
// which looks up the blob's version so that the blob can be repaired.
func (sy *Syncer) recordLoss(d artifact.Digest, l *loss) {
	if sy.losses.add(d, l) {
		sy.reportLoss(d, l)
	}
	sy.losses.queueLocate(d)
}

// recordLossAt is like [Syncer.recordLoss], for the scrub, which already knows which catalog change
// refers to the blob. It blocks until the puller has accepted the repair.
func (sy *Syncer) recordLossAt(ctx context.Context, c artifact.Change, k artifact.Kind, ref artifact.Ref) error {
	for sy.puller.isFull() {
		if !task.Sleep(ctx, scanRetry) {
			return context.Cause(ctx)
		}
	}

	why := fmt.Sprintf("%s %s is published, but its blob is missing on this node", c.Manifest.Module, k)
	l := &loss{
		damage: store.Missing,
		by:     ByScrub,
		reason: why,
		module: c.Manifest.Module,
		kind:   k,
	}
	if sy.losses.add(ref.Digest, l) {
		sy.reportLoss(ref.Digest, l)
	}

	sy.queueRepair(ctx, c, k, ref)
	return nil
}

// queueRepair passes a lost blob, to which the catalog change c refers, to the puller.
func (sy *Syncer) queueRepair(ctx context.Context, c artifact.Change, k artifact.Kind, ref artifact.Ref) {
	b := newMissingBlob(c.Seq, c.Manifest.Module, k, ref)
	b.lost = true
	sy.puller.requestRepair(ctx, b)
}

// reportLoss counts and logs that the stored blob d is damaged or has disappeared.
func (sy *Syncer) reportLoss(d artifact.Digest, l *loss) {
	sy.losses.count(l)
	if l.by == ByScrub {
		sy.scrub.CountDamage()
	}

	sy.losses.mu.Lock()
	// The module and kind are zero if the blob has not been found in the catalog yet.
	e := gate.Event{What: gate.Damaged, Module: l.module, Kind: l.kind}
	sy.losses.mu.Unlock()
	sy.config.Reporter.Emit(e, errors.New(l.reason))

	if !sy.losses.lossLog.Allow() {
		return
	}
	sy.log.Error("a stored blob is damaged: check the disk; a valid copy is fetched from another node or the upstream",
		"digest", d, "damage", l.damage, "by", finderNames[l.by], "err", l.reason)
}

// Stored marks a blob as repaired if it was lost. viaUpstream reports whether the new copy
// came from the upstream.
func (sy *Syncer) Stored(d artifact.Digest, viaUpstream bool) {
	from := fromNode
	if viaUpstream {
		from = fromUpstream
	}

	ls := sy.losses
	ls.mu.Lock()
	l := ls.unrepaired[d]
	if l == nil {
		ls.mu.Unlock()
		return
	}
	delete(ls.unrepaired, d)
	ls.healed[from]++
	ls.mu.Unlock()

	e := gate.Event{
		What:   gate.Healed,
		Module: l.module,
		Kind:   l.kind,
		Source: from,
	}
	sy.config.Reporter.Emit(e, nil)
	sy.log.Info("a damaged blob was repaired", "module", l.module.Path, "version", l.module.Version,
		"kind", l.kind, "digest", d, "from", from, "after", time.Since(l.foundAt))
}

// resumeRepairs schedules the repairs that were still unfinished when the previous process stopped.
func (sy *Syncer) resumeRepairs() {
	list, err := sy.config.Store.Damaged()
	if err != nil {
		sy.log.Warn("cannot read the list of damaged blobs", "err", err)
	}

	for _, meta := range list {
		d, err := artifact.ParseDigest(meta.Digest)
		if err != nil || meta.Replaced || meta.Unneeded {
			continue
		}

		if sy.losses.lossLog.Allow() {
			sy.log.Warn("a blob that was found damaged before is not repaired yet",
				"digest", d, "damage", meta.Damage, "since", meta.Time, "err", meta.Reason)
		}
		sy.losses.add(d, &loss{damage: meta.Damage, by: ByStart, reason: meta.Reason})
		sy.losses.queueLocate(d)
	}
}

// Forged records that a published blob does not match its checksum record. The blob then counts as
// missing, which moves [Progress.Watermark] back to the catalog change that refers to it.
func (sy *Syncer) Forged(ctx context.Context, man artifact.Manifest, kind artifact.Kind) error {
	// If the puller has not read any changes yet, there is nothing to move back. It will detect the
	// forgery itself when it scans the catalog.
	if sy.puller.scanPosition() == 0 {
		return nil
	}
	seq, err := sy.config.Catalog.SeqOf(ctx, man.Module)
	if err == nil {
		sy.puller.requestRepair(ctx, newMissingBlob(seq, man.Module, kind, man.Ref(kind)))
	}
	return err
}
