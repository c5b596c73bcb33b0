package upkeep

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"math/rand/v2"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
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

// Unreadable handles a failed read of a blob. If the blob is damaged, it quarantines the file and
// schedules a repair. An error means that the file was not moved.
func (sy *Syncer) Unreadable(ctx context.Context, man artifact.Manifest, kind artifact.Kind, why error) error {
	d := man.Ref(kind).Digest
	// Note the puller's position before looking at the blob. If the puller had not reached the
	// blob's change yet, a missing file is expected and is not a loss.
	before := sy.puller.seen()
	damage, err := sy.Condemn(ctx, d, ByRead, why)
	if damage == store.Missing && sy.wasHere(ctx, man.Module, kind, d, before) && !sy.isDropped(ctx, man, kind) {
		sy.lost(d, &loss{damage: damage, by: ByRead, reason: why.Error(), module: man.Module, kind: kind})
	}
	return err
}

// foundByScrub quarantines a damaged blob. If the store cannot write, it only logs the loss.
func (sy *Syncer) foundByScrub(ctx context.Context, d artifact.Digest, why error) error {
	_, err := sy.Condemn(ctx, d, ByScrub, why)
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
			err = sy.config.Gate.Genuine(ctx, c.Manifest, k)
		}

		switch {
		case err == nil:
			continue
		case errors.Is(err, artifact.ErrDamaged):
			err = sy.foundByScrub(ctx, ref.Digest, err)
		case errors.Is(err, fs.ErrNotExist) && (!sy.Placement().Wants(c.Seq, k) || sy.isDropped(ctx, c.Manifest, k)):
			continue
		case errors.Is(err, fs.ErrNotExist) && c.Seq < sy.puller.seen() && sy.isNewLoss(ref):
			// The puller has already handled this change, so the blob was stored once and has since
			// disappeared.
			err = sy.lostAt(ctx, c, k, ref, ByScrub)
		default:
			continue
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// spotEvery is how often a random zip is checked for existence.
const spotEvery = 30 * time.Second

// spotCheck periodically checks that a random zip exists, and starts a scrub early if it does not.
// This catches a cleanup in the wrong directory, which deletes many blobs while the next scrub may
// be weeks away. It runs until ctx is cancelled.
func (sy *Syncer) spotCheck(ctx context.Context) {
	for sy.config.Scrub.Every > 0 && artifact.Sleep(ctx, spotEvery) {
		stored := sy.Progress().Watermark
		if stored <= 0 || sy.config.Store.Err() != nil {
			continue
		}
		if sy.isNextZipGone(ctx, stored) && sy.scrub.Status().Asked.IsZero() {
			sy.scrub.Start(sy.config.Scrub.Limit)
		}
	}
}

// isNextZipGone picks a random position in the catalog, before the given sequence number. It
// reports whether the first zip from there on is lost.
func (sy *Syncer) isNextZipGone(ctx context.Context, end int64) bool {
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
	return !known && !sy.puller.lacking(ref.Digest) && errors.Is(sy.config.Store.CheckEntry(ref), fs.ErrNotExist)
}

// isDropped reports whether a blob has been dropped from the catalog since the manifest was read,
// in which case it is expected to be missing.
func (sy *Syncer) isDropped(ctx context.Context, man artifact.Manifest, k artifact.Kind) bool {
	now, err := sy.config.Manifest(ctx, man.Module)
	return err == nil && now.Ref(k) != man.Ref(k)
}

// wasHere reports whether a missing blob used to be in the store, as opposed to not having been
// pulled yet. The before argument is the puller's position in the catalog.
func (sy *Syncer) wasHere(ctx context.Context, mv module.Version, k artifact.Kind, d artifact.Digest, before int64) bool {
	if before == 0 || sy.puller.lacking(d) {
		return false
	}
	seq, err := sy.config.Catalog.SeqOf(ctx, mv)
	// Ignore Placement.Except, because the cache may have evicted the zip before it was added to
	// that list.
	return err == nil && seq < before && Placement{Elsewhere: sy.Placement().Elsewhere}.Wants(seq, k)
}

// Condemn reads a blob again, and moves it into quarantine if it is damaged. An error means that
// the blob is still in its place.
func (sy *Syncer) Condemn(ctx context.Context, d artifact.Digest, by Finder, why error) (store.Damage, error) {
	damage, err := sy.config.Store.Condemn(ctx, d, artifact.Truncate(why.Error(), maxWhy))
	switch {
	case errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded):
		return damage, err
	case damage == store.Intact && errors.Is(why, ErrMissing): // the blob was pulled in the meantime
	case damage == store.Intact && err == nil:
		sy.log.Warn("a read of a stored blob failed, but a second read found it intact", "digest", d, "err", why)
	case damage == store.WrongBytes || damage == store.Unreadable:
		sy.lost(d, &loss{damage: damage, by: by, reason: why.Error()})
	}

	if err != nil {
		sy.log.Error("a damaged blob cannot be moved into quarantine", "digest", d, "err", err)
	}
	return damage, err
}

// lost records that a blob is damaged or gone. It then has [Syncer.locate] find the blob's version,
// so that it can be repaired.
func (sy *Syncer) lost(d artifact.Digest, l *loss) {
	if sy.losses.add(d, l) {
		sy.reportLoss(d, l)
	}
	sy.losses.seek(d)
}

// overflowed returns the lost blobs that the puller does not know about. The result is empty unless
// [losses.seek] has found its channel full since the last call.
func (sy *Syncer) overflowed() map[artifact.Digest]bool {
	wanted := map[artifact.Digest]bool{}
	sy.losses.mu.Lock()
	defer sy.losses.mu.Unlock()
	if !sy.losses.more {
		return wanted
	}

	sy.losses.more = false
	for d := range sy.losses.open {
		if !sy.puller.lacking(d) {
			wanted[d] = true
		}
	}
	return wanted
}

// lostAt is like [Syncer.lost], for a caller that already knows which catalog change refers to the
// blob. It blocks until the puller has accepted the repair.
func (sy *Syncer) lostAt(ctx context.Context, c artifact.Change, k artifact.Kind, ref artifact.Ref, by Finder) error {
	for sy.puller.full() {
		if !artifact.Sleep(ctx, rescan) {
			return context.Cause(ctx)
		}
	}

	why := fmt.Sprintf("%s %s is published, but its blob is missing on this node", c.Manifest.Module, k)
	l := &loss{damage: store.Missing, by: by, reason: why, module: c.Manifest.Module, kind: k}
	if sy.losses.add(ref.Digest, l) {
		sy.reportLoss(ref.Digest, l)
	}

	sy.puller.want(ctx, &missing{seq: c.Seq, module: c.Manifest.Module, kind: k, ref: ref, since: time.Now(), lost: true})
	return nil
}

// reportLoss counts and logs a loss.
func (sy *Syncer) reportLoss(d artifact.Digest, l *loss) {
	sy.losses.count(l)
	if l.by == ByScrub {
		sy.scrub.Found()
	}

	sy.losses.mu.Lock()
	// The module and kind are zero if the blob has not been found in the catalog yet.
	e := gate.Event{What: gate.Damaged, Module: l.module, Kind: l.kind}
	sy.losses.mu.Unlock()
	sy.config.Reporter.Happened(e, errors.New(l.reason))

	if !sy.losses.lossLog.Allow() {
		return
	}
	sy.log.Error("a stored blob is damaged: look at the disk; the right bytes are fetched from another node or the upstream",
		"digest", d, "damage", l.damage, "by", finderNames[l.by], "err", l.reason)
}

// forgetLoss forgets a lost blob that no manifest references.
func (sy *Syncer) forgetLoss(d artifact.Digest) {
	sy.losses.mu.Lock()
	delete(sy.losses.open, d)
	sy.losses.mu.Unlock()
	if err := sy.config.Store.MarkUnneeded(d); err != nil && !errors.Is(err, fs.ErrNotExist) {
		sy.log.Warn("cannot mark a damaged blob as unreferenced", "digest", d, "err", err)
	}
}

// Stored marks a blob as repaired if it was lost. The second argument reports whether the new copy
// came from the upstream.
func (sy *Syncer) Stored(d artifact.Digest, up bool) {
	from := fromNode
	if up {
		from = fromUpstream
	}

	ls := sy.losses
	ls.mu.Lock()
	l := ls.open[d]
	if l == nil {
		ls.mu.Unlock()
		return
	}
	delete(ls.open, d)
	ls.healed[from]++
	ls.mu.Unlock()

	e := gate.Event{What: gate.Healed, Module: l.module, Kind: l.kind, Took: time.Since(l.found), Source: from}
	sy.config.Reporter.Happened(e, nil)
	sy.log.Info("a damaged blob is healed", "module", l.module.Path, "version", l.module.Version,
		"kind", l.kind, "digest", d, "from", from, "after", time.Since(l.found))
}

// resume schedules the repairs that were still unfinished when the previous process stopped.
func (sy *Syncer) resume() {
	list, err := sy.config.Store.Damaged()
	if err != nil {
		sy.log.Warn("cannot read the list of damaged blobs", "err", err)
	}

	for _, about := range list {
		d, err := artifact.ParseDigest(about.Digest)
		if err != nil || about.Replaced || about.Unnamed {
			continue
		}

		if sy.losses.lossLog.Allow() {
			sy.log.Warn("a blob that was found damaged before is not repaired yet",
				"digest", d, "damage", about.Damage, "since", about.Time, "err", about.Reason)
		}
		sy.losses.add(d, &loss{damage: about.Damage, by: ByStart, reason: about.Reason})
		sy.losses.seek(d)
	}
}

// locateRest is the maximum pause between two searches of the catalog. Below this limit, the pause
// is nine times as long as the search took.
const locateRest = time.Minute

// locate finds the versions of lost blobs in the catalog, and hands the blobs to the puller, until
// ctx is done.
func (sy *Syncer) locate(ctx context.Context) {
	for {
		wanted := sy.overflowed()
		if len(wanted) == 0 {
			select {
			case d := <-sy.losses.ask:
				wanted[d] = true
			case <-ctx.Done():
				return
			}
		}

		for range cap(sy.losses.ask) {
			select {
			case d := <-sy.losses.ask:
				wanted[d] = true
			default:
			}
		}

		begin := time.Now()
		sy.locateAll(ctx, wanted)
		if !artifact.Sleep(ctx, min(9*time.Since(begin), locateRest)) {
			return
		}
	}
}

func (sy *Syncer) locateAll(ctx context.Context, wanted map[artifact.Digest]bool) {
	whole := true
	for c, err := range sy.config.Catalog.Changes(ctx, 0) {
		if err != nil { // one row may be damaged; continue with the others
			whole = false
			continue
		}

		for k, ref := range blobsOf(c.Manifest) {
			if !wanted[ref.Digest] || sy.config.Gate.IsKnownForgery(c.Manifest, k) {
				continue
			}
			delete(wanted, ref.Digest)
			if sy.losses.located(ref.Digest, c.Manifest.Module, k) {
				sy.puller.want(ctx,
					&missing{seq: c.Seq, module: c.Manifest.Module, kind: k, ref: ref, since: time.Now(), lost: true})
			}
		}
		if len(wanted) == 0 {
			return
		}
	}

	if !whole || ctx.Err() != nil {
		// Do not forget the remaining blobs, because an unread row may refer to them.
		for d := range wanted {
			sy.losses.tried(d, time.Time{}, fmt.Errorf("cannot find its version, because a part of the catalog is unreadable: %w", artifact.ErrUnavailable))
		}
		return
	}

	for d := range wanted {
		sy.forgetLoss(d)
	}
}

// blobsOf yields the artifacts of a manifest that are stored as blobs rather than in the catalog.
func blobsOf(man artifact.Manifest) iter.Seq2[artifact.Kind, artifact.Ref] {
	return func(yield func(artifact.Kind, artifact.Ref) bool) {
		for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
			if ref := man.Ref(k); !ref.IsZero() && k.IsBlob(ref.Size) && !yield(k, ref) {
				return
			}
		}
	}
}

// Forged reports that a published blob does not match its checksum record. The blob then counts as
// missing, which moves [Progress.Watermark] back to its change.
func (sy *Syncer) Forged(ctx context.Context, man artifact.Manifest, kind artifact.Kind) error {
	// If the puller has not read any changes yet, there is nothing to move back. It will detect the
	// forgery itself when it scans the catalog.
	if sy.puller.seen() == 0 {
		return nil
	}
	seq, err := sy.config.Catalog.SeqOf(ctx, man.Module)
	if err == nil {
		sy.puller.want(ctx, &missing{seq: seq, module: man.Module, kind: kind, ref: man.Ref(kind), since: time.Now()})
	}
	return err
}
