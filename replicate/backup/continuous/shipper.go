package continuous

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/catalog"
	"modmirror/replicate/history"
)

// The shipper copies the Raft log to the bucket. Every few seconds, it runs one round: it writes
// the newly committed entries as a numbered object (a segment), starts uploading a new catalog
// snapshot (a base) if one is due, and refreshes the marker object that points to a recent segment.
//
// The sequence of segments is called the chain, and its newest segment the tip. A former leader or
// another cluster may be writing too. So before it writes segment 43, for example, the shipper
// checks that 42 is still the tip, and then creates 43 with a conditional write.

const (
	shipEvery = 4 * time.Second // the time between two segments
	// tipCheckEvery is how often an idle leader checks whether another cluster has written to the
	// bucket or asked to take it over.
	tipCheckEvery = 6 * time.Second
	// checkEvery is how often the leader updates the [marker] object. If another cluster
	// owns the bucket prefix, it is how often the leader checks whether that has changed.
	checkEvery = 30 * time.Second
	// probeEvery is how often the leader checks that the current catalog snapshot and a randomly
	// chosen tile are still in the bucket.
	probeEvery = time.Minute

	// A new catalog snapshot is due once the segments written since the last one are larger in
	// total than both that snapshot and minBaseWeight. Each segment counts as at least minWeight,
	// because even a small one costs a request during a restore.
	minWeight     = 64 << 10
	minBaseWeight = 64 << 20
)

// errTipChanged means that the newest log segment in the bucket is no longer the one that this node
// saw last.
var errTipChanged = fmt.Errorf("the chain of segments has changed meanwhile: %w", artifact.ErrUnavailable)

// A shipper writes committed Raft log entries to the bucket. It is not safe for concurrent use.
type shipper struct {
	w *Writer
	// oneShot is set if the shipper is used only once, at shutdown or for a takeover. It then
	// starts no background uploads, and updates the [marker] object without delay.
	oneShot bool

	// tip describes the newest log segment in the bucket. It is reset to nil after any error, which
	// forces a fresh lookup.
	tip *tip
	// tipCheckedAt is when the bucket was last checked for segments from another writer.
	tipCheckedAt    time.Time
	markerWrittenAt time.Time   // when the marker object was last written
	baseProbedAt    time.Time   // when probeBase last ran
	upload          *baseUpload // the pending upload of a catalog snapshot, or nil
	// nextUpload is the earliest time at which a failed snapshot upload may be retried.
	nextUpload time.Time
	minWait    time.Duration // minimum delay before retrying, if the current attempt fails

	foreignErr      error // the ErrForeign from the last ownership check, if any
	lastAuditNumber int64 // number of the newest audit entry when ownership was last rechecked
	lastLossNumber  int64 // number of the audit entry that noticeLoss has last handled
}

// round backs up the newly committed entries, and returns the delay until the next round.
func (s *shipper) round(ctx context.Context) (time.Duration, error) {
	begin := time.Now()
	s.minWait = 0
	s.expireForeignErr(ctx)
	if s.foreignErr != nil {
		return shipEvery, s.foreignErr
	}

	err := s.ship(ctx)
	if errors.Is(err, errTipChanged) { // for example, a delayed write by the previous leader arrived
		s.tip = nil
		err = s.ship(ctx)
	}

	s.w.confirmedOwner.Store(err == nil)
	if err != nil {
		s.tip = nil // a write may have succeeded despite the error
		switch {
		case errors.Is(err, errClaimPending):
			return min(shipEvery, ClaimWait-time.Since(s.w.takeover.claimedAt)), nil
		case errors.Is(err, ErrForeign):
			s.w.presumedOwner.Store(false)
			s.cancelUpload()
			s.foreignErr = err
			s.tipCheckedAt = time.Now()
			return shipEvery, err
		}
		return s.minWait, err
	}

	s.w.presumedOwner.Store(true)
	s.w.deleteDisplacedNote(ctx)
	s.w.takeover = takeoverState{}
	s.w.config.Replica.Histories.Observe(history.BackedUp{Address: s.w.config.Bucket.String()})
	s.w.health.setBackedUpTo(begin)
	return shipEvery - time.Since(begin), nil
}

// expireForeignErr clears the cached ownership error, s.foreignErr, if it is time to check the
// bucket again. Any new audit entry triggers a check, because that is how the leader notices a
// takeover that an operator ran on another node.
func (s *shipper) expireForeignErr(ctx context.Context) {
	if s.foreignErr == nil {
		return
	}

	// The error can be ignored here, because the catalog logs any damage that it finds.
	last, _ := LastAudit(ctx, s.w.config.Replica.Catalog.Reader)
	if last.Number != s.lastAuditNumber || time.Since(s.tipCheckedAt) >= checkEvery {
		s.foreignErr = nil
		s.lastAuditNumber = last.Number
	}
}

// ship writes segments until the bucket has all entries that were applied before the call.
func (s *shipper) ship(ctx context.Context) error {
	c := s.w.config
	if err := c.Replica.Bucket.Supported(c.Bucket.String()); err != nil {
		return err
	}

	if s.tip == nil {
		t, err := s.w.findTip(ctx)
		err = s.w.acquirePrefix(ctx, t, err)
		if err == nil || errors.Is(err, ErrForeign) {
			err = cmp.Or(s.w.checkNotClone(ctx, t), err)
		}
		if err != nil {
			return err
		}
		if t.owner == c.Replica.Cluster() && (t.lastIntact == nil || t.lastIntact.Number < t.number) {
			s.w.reportLoss(ctx, "the newest commits in log/")
		}
		s.tip = &t
		s.tipCheckedAt = time.Time{}
	}

	applied, err := c.Replica.Catalog.Applied(ctx)
	if err != nil {
		return err
	}
	if err := s.shipUpTo(ctx, applied); err != nil {
		return err
	}
	if time.Since(s.tipCheckedAt) >= tipCheckEvery {
		if err := s.checkTip(ctx); err != nil {
			return err
		}
	}

	s.probeBase(ctx)
	s.noticeLoss(ctx)
	s.startBaseIfDue(ctx)
	return s.writeMarker(ctx)
}

// shipUpTo writes segments until the backup includes the Raft entry with the given index.
func (s *shipper) shipUpTo(ctx context.Context, index uint64) error {
	for {
		next, err := s.nextSegment(ctx)
		if err != nil {
			return err
		}
		if next != nil {
			if err := s.append(ctx, next); err != nil {
				return err
			}
		}

		if newest := s.tip.lastIntact; newest != nil && newest.Last >= index {
			return nil
		}
	}
}

// nextSegment returns the next segment, or nil if there is nothing to write.
func (s *shipper) nextSegment(ctx context.Context) (*segment, error) {
	replica := s.w.config.Replica
	prev := s.tip.lastIntact
	if prev != nil && prev.Number == s.tip.number && prev.Cluster == replica.Cluster() {
		next := &segment{Prev: prev.Last, Base: prev.Base, Weight: prev.Weight}
		if b, ok := s.finishedBase(); ok {
			next.Base, next.Weight = b, 0
		}
		err := s.addEntries(ctx, next)
		// If the new snapshot includes entries beyond the end of this segment, the segment must
		// keep referring to the old snapshot.
		if next.Base.Index > next.Last {
			next.Base, next.Weight = prev.Base, prev.Weight
		}

		if err == nil && len(next.entries) == 0 && next.Base.Name == prev.Base.Name {
			return nil, nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return next, err
		}
	}

	// Start over from a new catalog snapshot. Either there is no previous segment, or it is damaged
	// or from an earlier cluster, or the Raft log no longer has the entry that follows it.
	return s.segmentWithNewBase(ctx)
}

// segmentWithNewBase uploads a fresh catalog snapshot and returns a log segment that builds on it.
// That segment can be restored without any earlier ones.
func (s *shipper) segmentWithNewBase(ctx context.Context) (*segment, error) {
	b, err := s.awaitBase(ctx)
	if err != nil {
		return nil, err
	}

	next := &segment{Prev: b.Index, Base: b, Time: b.Time}
	if err := s.addEntries(ctx, next); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return next, nil
}

// addEntries copies the Raft entries after index next.Prev into the segment. If an entry is no
// longer in the Raft log, the error matches [fs.ErrNotExist].
func (s *shipper) addEntries(ctx context.Context, next *segment) error {
	replica := s.w.config.Replica
	// Read the catalog's position and its audit log together. The segment records the newest audit
	// entry, which a cluster later looks up in its own catalog to see whether it is up to date. If
	// the segment recorded an older entry, a catalog that lacks the latest token revocation would
	// appear to be up to date.
	point, audit, err := replica.Catalog.PointWithAudit(ctx)
	if err != nil {
		return err
	}

	now, size := replica.Now(), 0
	next.Last = next.Prev
	for next.Last < point.Index && size < segmentBytes {
		e, err := replica.Bucket.Entry(next.Last + 1)
		if err != nil {
			return err
		}
		next.entries = append(next.entries, e)
		next.Time = e.At
		next.Last++
		size += len(e.Data)
	}

	if next.Last >= point.Index {
		next.Point = &point
		next.Audit = fingerprintOf(audit)
		next.Time = now
	} else if next.Time.After(now) { // raft dates an entry by the leader's own clock
		next.Time = now
	}
	next.Weight += int64(max(size, minWeight))
	return nil
}

// append uploads a new segment, and reads it back to verify it.
func (s *shipper) append(ctx context.Context, next *segment) error {
	c := s.w.config
	next.Number, next.Cluster = s.tip.number+1, c.Replica.Cluster()

	// A restore finds segments by their time, so times must increase even if the clock goes back.
	if prev := s.tip.lastIntact; prev != nil && next.Time.Before(prev.Time) {
		next.Time = prev.Time
	}
	next.Time = next.Time.Truncate(time.Second).Add(time.Second).UTC()
	if e, err := c.Replica.Bucket.Entry(next.Last); err == nil {
		next.LastSum = entrySum(e)
	}
	data, err := next.encode()
	if err != nil {
		return err
	}

	// The conditional write in Create is not enough to detect another writer. The server may ignore
	// the condition, or a segment with this number may already have been written and pruned.
	if err := s.checkTip(ctx); err != nil {
		return err
	}
	name := segmentName(next.Number)
	if err := c.Bucket.Create(ctx, name, data); errors.Is(err, bucket.ErrExists) {
		return errTipChanged
	} else if err != nil {
		return err
	}
	if err := verify(ctx, c.Bucket, name, artifact.RefOf(data)); err != nil {
		return err
	}

	if s.tip.owner != next.Cluster {
		c.Log.Info("this cluster now writes its backup to the bucket",
			"bucket", c.Bucket.String(), "before", s.tip.owner)
		s.markerWrittenAt = time.Time{}
	}
	next.entries = nil
	s.tip.number = next.Number
	s.tip.owner = next.Cluster
	s.tip.lastIntact = next
	return nil
}

// checkTip returns errTipChanged if s.tip is no longer the newest segment, or has vanished from the
// bucket. If this cluster owns the prefix, it also rejects other clusters' takeover claims.
func (s *shipper) checkTip(ctx context.Context) error {
	t, found := s.tip, false
	var claims []string
	for o, err := range s.w.config.Bucket.List(ctx, logPrefix, segmentName(max(t.number-1, 0))) {
		if err != nil {
			return err
		}
		if n, ok := parseNumber(strings.TrimPrefix(o.Name, logPrefix)); ok {
			if n != t.number {
				return errTipChanged
			}
			found = true
		} else if cluster, ok := strings.CutPrefix(o.Name, claimNote); ok {
			claims = append(claims, cluster)
		}
	}

	isOwner := t.owner == s.w.config.Replica.Cluster()
	if !found && t.lastIntact != nil && t.lastIntact.Number == t.number {
		if isOwner {
			s.w.reportLoss(ctx, "commits in log/, or the whole prefix")
		}
		return errTipChanged
	}
	if isOwner {
		s.refuseClaims(ctx, claims)
	}
	s.tipCheckedAt = time.Now()
	return nil
}

// refuseClaims rejects other clusters' requests to take over the bucket. Errors are ignored,
// because the next call to checkTip will find the requests again.
func (s *shipper) refuseClaims(ctx context.Context, claims []string) {
	c := s.w.config
	for _, cluster := range claims {
		if cluster == s.tip.owner {
			_ = c.Bucket.Delete(ctx, claimNote+cluster)
		} else if refuseClaim(ctx, c.Bucket, cluster) == nil {
			c.Log.Warn("a copy of this cluster has tried to use its bucket, and was refused", "cluster", cluster)
		}
	}
}

// writeMarker records the number of the newest segment in the bucket's [marker] object.
// Unless s.oneShot is set, it does so at most once per checkEvery.
func (s *shipper) writeMarker(ctx context.Context) error {
	isDue := s.oneShot || time.Since(s.markerWrittenAt) >= checkEvery
	if s.tip.markerSegment == s.tip.number || !isDue {
		return nil
	}

	data, err := seal(marker{Cluster: s.tip.owner, Segment: s.tip.number}, nil)
	if err != nil {
		return err
	}
	if err := uploadBytes(ctx, s.w.config.Bucket, markerName, data); err != nil {
		return err
	}

	s.tip.markerSegment = s.tip.number
	s.markerWrittenAt = time.Now()
	return nil
}

// resetProgressIfEmpty arranges for all blobs and tiles to be uploaded again if the bucket prefix
// contains no segments. In that case someone has probably deleted the whole backup.
func (s *shipper) resetProgressIfEmpty(ctx context.Context) error {
	c := s.w.config
	if first, err := firstNumber(ctx, c.Bucket); err != nil || first > 0 {
		return err
	}

	s.w.needsTileList.Store(true)
	p, err := c.Replica.Bucket.Progress(ctx, c.Bucket.String())
	if err != nil || p.Address == "" {
		return err
	}

	s.w.reportLoss(ctx, "commits in log/, or the whole prefix")
	if p.Seq == 0 {
		return nil
	}
	return c.Replica.Bucket.Commit(ctx, catalog.BucketCommand{Address: p.Address, Begin: true})
}
