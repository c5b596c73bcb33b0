package continuous

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/catalog"
)

// This file rebuilds the catalog as of a given time. It finds the last log segment up to that time,
// downloads the catalog snapshot (the base) that the segment refers to, and replays the segments in
// between. For example, if segment 120 refers to a base taken after segment 100, segments 101 to
// 120 are replayed. A "moment" is a point in time that can be restored this way.

// Exists reports whether store contains a continuous backup.
func Exists(ctx context.Context, store bucket.Store) (bool, error) {
	if _, err := store.Stat(ctx, markerName); !errors.Is(err, fs.ErrNotExist) {
		return err == nil, err
	}
	first, err := firstNumber(ctx, store)
	return first > 0, err
}

// Span is the time range that a continuous backup covers.
type Span struct {
	First time.Time `json:"first"`
	// Last is the time of the latest restore point. It can be far in the past if the cluster is
	// idle.
	Last time.Time `json:"last"`
}

// Moments returns the earliest and the latest time to which [WriteCatalog] can restore the catalog.
// It reads only a few segments, and does not check that the others are intact.
func Moments(ctx context.Context, store bucket.Store) (Span, error) {
	c, err := openChain(ctx, store)
	if err != nil {
		return Span{}, err
	}

	// The oldest segments may not be restorable. Those written while a new base was being uploaded
	// still refer to the previous base, which may have been pruned. Skip them.
	for n := c.first; n < c.newest.Number; n++ {
		s, err := readSegment(ctx, store, n)
		if err == nil && !c.lacksSegmentsFor(s) {
			return Span{First: s.Time, Last: c.newest.Time}, nil
		}
		if err != nil && !isLost(err) {
			return Span{}, err
		}
	}
	return Span{First: c.newest.Time, Last: c.newest.Time}, nil
}

// Moment describes a catalog that was read from a bucket.
type Moment struct {
	// Time is the point in time that was restored. Later commits are not included.
	Time  time.Time     `json:"time"`
	Point catalog.Point `json:"point"`
}

// WriteCatalog rebuilds the catalog as of the given time, or the latest one if the time is zero, in
// a new file at path. It does not modify the bucket. The caller must check the file's rows. A
// cluster restored from the file may take over the bucket, unless the cluster that wrote the backup
// is still running.
//
// If a needed object is missing or damaged, the error matches [artifact.ErrDamaged] and names the
// last moment before the damage. After an error, the file does not exist.
func WriteCatalog(ctx context.Context, store bucket.Store, at time.Time, path string) (Moment, error) {
	c, err := openChain(ctx, store)
	if err != nil {
		return Moment{}, err
	}

	target := c.newest
	if !at.IsZero() {
		if target, err = segmentAt(ctx, store, c.first, c.last, at); err != nil {
			return Moment{}, err
		}
	}
	wasPruned := c.first > 1
	isTooEarly := target == nil || wasPruned && c.lacksSegmentsFor(target)
	if !at.IsZero() && isTooEarly {
		span, err := Moments(ctx, store)
		if err != nil {
			return Moment{}, err
		}
		return Moment{}, fmt.Errorf("%s has no catalog as of %s: its first restore point is %s: %w",
			store, formatTime(at), formatTime(span.First), artifact.ErrVerification)
	}

	if err := receiveBase(ctx, store, target.Base, path); err != nil {
		return Moment{}, c.addRestoreAdvice(ctx, baseError{err}, target.Base, target.Number)
	}
	m, err := c.replay(ctx, path, target, at)
	if err != nil {
		return Moment{}, errors.Join(err, os.Remove(path))
	}
	return m, nil
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// receiveBase downloads and decompresses the catalog snapshot b into a new file at path.
func receiveBase(ctx context.Context, store bucket.Store, b base, path string) error {
	r, _, err := store.Get(ctx, b.Name)
	if err != nil {
		return err
	}
	defer r.Close()

	in, err := gzip.NewReader(r)
	if err == nil {
		err = catalog.Receive(path, in, b.Size)
	}

	_, isDiskFault := errors.AsType[*fs.PathError](err)
	mayBeIntact := isDiskFault || ctx.Err() != nil || errors.Is(err, artifact.ErrUnavailable)
	if err == nil || mayBeIntact {
		return err
	}
	return damaged(store, b.Name, err)
}

// replay applies the segments up to target to the catalog snapshot at path. It then applies any
// entries in later segments that are no newer than the requested time.
func (c chain) replay(ctx context.Context, path string, target *segment, at time.Time) (m Moment, err error) {
	db := catalog.New(path, nil)
	const readOnly = false
	if err := db.Open(readOnly); err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	r := replayer{store: c.store, db: db, cluster: target.Cluster}
	if n, err := r.applyUpTo(ctx, target); err != nil {
		return m, c.addRestoreAdvice(ctx, err, target.Base, n)
	}
	m.Time = target.Time

	appliedMore, err := c.replayRemainder(ctx, db, target, at)
	if err != nil {
		return m, err
	}
	if appliedMore {
		m.Time = at
	}

	if m.Point, err = db.Point(ctx); err != nil {
		return m, err
	}

	// Record that the restored cluster descends from the cluster that owns the backup. This allows
	// it to continue the backup in the same bucket.
	for _, owner := range []string{c.newest.Cluster, c.markerOwner} {
		if owner != "" {
			err = errors.Join(err, db.AddPredecessor(owner), db.AddPredecessor(chainEnd(owner, c.last)))
		}
	}
	return m, err
}

// replayRemainder applies the entries that were committed by the requested time, but are stored in
// segments after target. Such entries exist if their upload was delayed, for example by a bucket
// outage. It reports whether it applied any.
func (c chain) replayRemainder(ctx context.Context, db *catalog.DB, target *segment, at time.Time) (bool, error) {
	applied := false
	for prev := target; prev.Number < c.last; {
		next, err := readSegment(ctx, c.store, prev.Number+1)
		if isLost(err) && !at.IsZero() && !at.After(prev.Time) {
			break
		}
		if err != nil {
			return false, c.addRestoreAdvice(ctx, err, target.Base, prev.Number+1)
		}
		// The caller chose target as the last readable segment up to the requested time. If next
		// also qualifies, it must have been temporarily unreadable during that search.
		if at.IsZero() || !next.Time.After(at) {
			return false, fmt.Errorf("%s/%s was unreadable a moment ago, so the bucket is unreliable; try again: %w",
				c.store, segmentName(next.Number), artifact.ErrUnavailable)
		}
		if next.Cluster != prev.Cluster || next.Prev != prev.Last {
			break
		}

		entries := next.entries
		if i := slices.IndexFunc(entries, func(e catalog.Entry) bool { return e.At.After(at) }); i >= 0 {
			entries = entries[:i]
		}
		if err := db.Replay(entries); err != nil {
			return false, err
		}
		if len(entries) > 0 {
			applied = true
		}
		if len(entries) < len(next.entries) {
			break
		}
		prev = next
	}
	return applied, nil
}

// addRestoreAdvice adds advice to an error about a missing or damaged object: the latest time to
// which the backup can still be restored. badSegment is the number of the first log segment that
// cannot be replayed on top of snapshot b.
func (c chain) addRestoreAdvice(ctx context.Context, replayErr error, b base, badSegment int64) error {
	if !isLost(replayErr) {
		return replayErr
	}

	advice := "no earlier restore point is left"
	_, isBase := errors.AsType[baseError](replayErr)
	for n := badSegment - 1; n >= c.first; n-- {
		s, err := readSegment(ctx, c.store, n)
		if isLost(err) {
			continue
		}
		if err != nil {
			return errors.Join(replayErr, err)
		}
		needsLostBase := isBase && s.Base.Name == b.Name
		if !c.lacksSegmentsFor(s) && !needsLostBase {
			advice = "the last restore point before the damage is " + formatTime(s.Time) + ": restore that one"
			break
		}
	}
	return fmt.Errorf("the backup is incomplete (%v); %s: %w", replayErr, advice, artifact.ErrDamaged)
}

// baseError marks an error as concerning a catalog snapshot rather than a segment.
type baseError struct{ error }

func (e baseError) Unwrap() error { return e.error }
