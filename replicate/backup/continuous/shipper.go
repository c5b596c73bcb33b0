package continuous

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/catalog"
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
	// lookAfter is how often an idle leader checks whether another cluster has written to the
	// bucket or asked to take it over.
	lookAfter = 6 * time.Second
	// checkEvery is how often the leader updates the marker object. If another cluster owns the
	// bucket prefix, it is how often the leader checks whether that has changed.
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

// errMoved means that the newest log segment in the bucket is no longer the one that this node saw
// last.
var errMoved = fmt.Errorf("the chain of segments has changed meanwhile: %w", artifact.ErrUnavailable)

// A shipper writes committed Raft log entries to the bucket. It is not safe for concurrent use.
type shipper struct {
	w        *Writer
	stopping bool // the node is about to stop

	// tip describes the newest log segment in the bucket. It is reset to nil after any error, which
	// forces a fresh lookup.
	tip *tip
	// checked is when the bucket was last checked for segments from another writer.
	checked time.Time
	marked  time.Time   // when the marker object was last written
	probed  time.Time   // when probeBase last ran
	upload  *baseUpload // the pending upload of a catalog snapshot, or nil
	// nextUpload is the earliest time at which a failed snapshot upload may be retried.
	nextUpload time.Time
	minWait    time.Duration // minimum delay before retrying, if the current attempt fails

	foreign error // the ErrForeign from the last ownership check, if any
	audited int64 // number of the newest audit entry when ownership was last rechecked
}

func (s *shipper) round(ctx context.Context) (time.Duration, error) {
	begin := time.Now()
	s.minWait = 0
	if s.foreign != nil && s.stillForeign(ctx) != nil {
		return shipEvery, s.foreign
	}

	err := s.ship(ctx)
	if errors.Is(err, errMoved) { // for example, a delayed write by the previous leader arrived
		s.tip = nil
		err = s.ship(ctx)
	}

	s.w.owned.Store(err == nil)
	if err != nil {
		s.tip = nil // a write may have succeeded despite the error
		switch {
		case errors.Is(err, errClaiming):
			return min(shipEvery, ClaimWait-time.Since(s.w.succession.claimed)), nil
		case errors.Is(err, ErrForeign):
			s.w.holds.Store(false)
			s.dropUpload()
			s.foreign, s.checked = err, time.Now()
			return shipEvery, err
		}
		return s.minWait, err
	}

	s.w.holds.Store(true)
	s.w.endDisplacement(ctx)
	s.w.succession = succession{wrote: true}
	s.w.health.shipped(begin)
	return shipEvery - time.Since(begin), nil
}

// stillForeign returns the cached ownership error, or nil if it is time to check the bucket again.
// Any new audit entry triggers a check, because that is how the leader notices a takeover that an
// operator ran on another node.
func (s *shipper) stillForeign(ctx context.Context) error {
	// The error can be ignored here, because the catalog logs any damage that it finds.
	last, _ := lastAudit(ctx, s.w.config.Replica.Catalog.Reader)
	if last.Number != s.audited || time.Since(s.checked) >= checkEvery {
		s.foreign, s.audited = nil, last.Number
	}
	return s.foreign
}

// ship writes segments until the bucket has all entries that were applied before the call.
func (s *shipper) ship(ctx context.Context) error {
	c := s.w.config
	if err := c.Replica.Bucket.Supported(); err != nil {
		return err
	}

	if s.tip == nil {
		t, err := findTip(ctx, c.Bucket, c.Cluster)
		if err := s.w.admit(ctx, t, err); err != nil {
			return err
		}
		if t.owner == c.Replica.Cluster() && (t.intact == nil || t.intact.Number < t.number) {
			s.w.noteLoss(ctx, "the newest commits in log/")
		}
		s.tip, s.checked = &t, time.Time{}
	}

	goal, err := c.Replica.Catalog.Applied(ctx)
	for err == nil {
		var next *segment
		next, err = s.next(ctx)
		if next != nil && err == nil {
			err = s.append(ctx, next)
		}
		if s.tip.intact != nil && s.tip.intact.Last >= goal {
			break
		}
	}
	if err == nil && time.Since(s.checked) >= lookAfter {
		err = s.checkTip(ctx)
	}
	if err != nil {
		return err
	}

	s.probeBase(ctx)
	s.planBase(ctx)
	return s.writeMark(ctx)
}

// probeBase requests a new catalog snapshot if the current one is missing from the bucket.
func (s *shipper) probeBase(ctx context.Context) {
	if s.stopping || time.Since(s.probed) < probeEvery {
		return
	}

	s.probed = time.Now()
	if _, err := s.w.config.Bucket.Stat(ctx, s.chainBase().Name); errors.Is(err, fs.ErrNotExist) && s.upload == nil {
		s.w.noteLoss(ctx, "the copy of the catalog in catalog/")
		s.w.rebase.Store(true)
	}
}

// noteLoss records and logs that the bucket has lost objects. It returns no error, because the
// repair should go ahead even if recording fails.
func (w *Writer) noteLoss(ctx context.Context, what string) {
	err := w.config.NoteLoss(ctx, what)
	w.config.Log.Warn("the bucket has lost objects, and the leader writes them again", "what", what, "err", err)
}

// next returns the next segment, or nil if there is nothing to write.
func (s *shipper) next(ctx context.Context) (*segment, error) {
	replica, prev := s.w.config.Replica, s.tip.intact
	if prev != nil && prev.Number == s.tip.number && prev.Cluster == replica.Cluster() {
		next := &segment{Prev: prev.Last, Base: prev.Base, Weight: prev.Weight}
		if b, ok := s.finishedBase(); ok {
			next.Base, next.Weight = b, 0
		}
		err := s.fill(ctx, next)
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
	return s.begin(ctx)
}

// begin uploads a fresh catalog snapshot and returns a log segment that builds on it. That segment
// can be restored without any earlier ones.
func (s *shipper) begin(ctx context.Context) (*segment, error) {
	b, err := s.awaitBase(ctx)
	if err != nil {
		return nil, err
	}

	next := &segment{Prev: b.Index, Base: b, Time: b.Time}
	if err := s.fill(ctx, next); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return next, nil
}

// fill copies the Raft entries after index next.Prev into the segment. If an entry is no longer in
// the Raft log, the error matches [fs.ErrNotExist].
func (s *shipper) fill(ctx context.Context, next *segment) error {
	replica := s.w.config.Replica
	// The audit mark must cover all entries of the segment. With an older mark, a copy of the data
	// directory that lacks the newest revocation would look current.
	p, audits, err := replica.Catalog.PointWithAudits(ctx)
	if err != nil {
		return err
	}

	now, size := time.Now(), 0
	next.Last = next.Prev
	for next.Last < p.Index && size < segmentBytes {
		e, err := replica.Bucket.Entry(next.Last + 1)
		if err != nil {
			return err
		}
		next.entries = append(next.entries, e)
		next.Time = e.At
		next.Last++
		size += len(e.Data)
	}

	if next.Last >= p.Index {
		next.Point, next.Audit, next.Time = &p, markOfLast(audits), now
	}
	next.Weight += int64(max(size, minWeight))
	return nil
}

// append uploads a new segment, and reads it back to verify it.
func (s *shipper) append(ctx context.Context, next *segment) error {
	c := s.w.config
	next.Number, next.Cluster = s.tip.number+1, c.Replica.Cluster()
	if prev := s.tip.intact; prev != nil && next.Time.Before(prev.Time) {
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
		return errMoved
	} else if err != nil {
		return err
	}
	if err := verify(ctx, c.Bucket, name, artifact.RefOf(data)); err != nil {
		return err
	}

	if s.tip.owner != next.Cluster {
		c.Log.Info("this cluster now writes its backup to the bucket", "bucket", c.Bucket.String(), "before", s.tip.owner)
		s.marked = time.Time{}
	}
	next.entries = nil
	s.tip.number, s.tip.owner, s.tip.intact = next.Number, next.Cluster, next
	return nil
}

// checkTip returns errMoved if the bucket has a newer segment than s.tip, or has lost that one. If
// this cluster owns the prefix, it also rejects other clusters' takeover claims.
func (s *shipper) checkTip(ctx context.Context) error {
	t, found := s.tip, false
	var claims []string
	for o, err := range s.w.config.Bucket.List(ctx, logPrefix, segmentName(max(t.number-1, 0))) {
		if err != nil {
			return err
		}
		if n, ok := parseNumber(strings.TrimPrefix(o.Name, logPrefix)); ok {
			if n != t.number {
				return errMoved
			}
			found = true
		} else if cluster, ok := strings.CutPrefix(o.Name, claimNote); ok {
			claims = append(claims, cluster)
		}
	}

	own := t.owner == s.w.config.Replica.Cluster()
	if !found && t.intact != nil && t.intact.Number == t.number {
		if own {
			s.w.noteLoss(ctx, "commits in log/, or the whole prefix")
		}
		return errMoved
	}
	if own {
		s.answer(ctx, claims)
	}
	s.checked = time.Now()
	return nil
}

// answer rejects other clusters' requests to take over the bucket. Errors are ignored, because the
// next call to checkTip will find the requests again.
func (s *shipper) answer(ctx context.Context, claims []string) {
	c := s.w.config
	for _, cluster := range claims {
		if cluster == s.tip.owner {
			_ = c.Bucket.Delete(ctx, claimNote+cluster)
		} else if refuse(ctx, c.Bucket, cluster) == nil {
			c.Log.Warn("a copy of this cluster has asked for its bucket, and was refused", "cluster", cluster)
		}
	}
}

func (s *shipper) writeMark(ctx context.Context) error {
	if s.tip.marked == s.tip.number || !s.stopping && time.Since(s.marked) < checkEvery {
		return nil
	}

	data, err := seal(mark{s.tip.owner, s.tip.number}, nil)
	if err == nil {
		err = uploadBytes(ctx, s.w.config.Bucket, markName, data)
	}
	if err == nil {
		s.tip.marked, s.marked = s.tip.number, time.Now()
	}
	return err
}

// forgetProgress resets the upload progress for blobs and tiles if the prefix contains no segments,
// since that suggests that it has been emptied.
func (s *shipper) forgetProgress(ctx context.Context) error {
	c := s.w.config
	if first, err := firstNumber(ctx, c.Bucket); err != nil || first > 0 {
		return err
	}

	s.w.relist.Store(true)
	p, err := c.Replica.Bucket.Progress(ctx, c.Bucket.String())
	if err != nil || p.Address == "" {
		return err
	}

	s.w.noteLoss(ctx, "commits in log/, or the whole prefix")
	if p.Seq == 0 {
		return nil
	}
	return c.Replica.Bucket.Commit(ctx, catalog.BucketCommand{Address: p.Address, Begin: true})
}
