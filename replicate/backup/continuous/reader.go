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

// Is reports whether store has a continuous backup.
func Is(ctx context.Context, store bucket.Store) (bool, error) {
	if _, err := store.Stat(ctx, markName); !errors.Is(err, fs.ErrNotExist) {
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

// Moments returns the first and the last moment that [WriteCatalog] accepts. It reads a few
// segments only, and does not prove that the others are intact.
func Moments(ctx context.Context, store bucket.Store) (Span, error) {
	c, err := openChain(ctx, store)
	if err != nil {
		return Span{}, err
	}

	// The oldest segments may not be restorable. Those written while a new base was being uploaded
	// still refer to the previous base, which may have been pruned. Skip them.
	for n := c.first; n < c.newest.Number; n++ {
		s, err := readSegment(ctx, store, n)
		if err == nil && s.Base.After+1 >= c.first {
			return Span{s.Time, c.newest.Time}, nil
		}
		if err != nil && !isLost(err) {
			return Span{}, err
		}
	}
	return Span{c.newest.Time, c.newest.Time}, nil
}

// A chain describes the sequence of segments in a bucket.
type chain struct {
	store       bucket.Store
	first, last int64
	marked      string   // the owning cluster's ID, according to the marker object
	newest      *segment // the newest intact segment
}

func openChain(ctx context.Context, store bucket.Store) (c chain, err error) {
	c.store = store
	var m mark
	if c.last, m, err = lastNumber(ctx, store); err != nil {
		return c, err
	}
	c.marked = m.Cluster
	if c.last == 0 {
		return c, fmt.Errorf("%s has no continuous backup: %w", store, fs.ErrNotExist)
	}

	if c.first, err = firstNumber(ctx, store); err != nil {
		return c, err
	}
	c.newest, err = newestIntact(ctx, store, c.first, c.last)
	if err == nil && c.newest == nil {
		err = damaged(store, logPrefix, "no segment can be read")
	}
	return c, err
}

// Moment describes a catalog that was read from a bucket.
type Moment struct {
	// Time is the point in time that was restored. Later commits are not included.
	Time  time.Time     `json:"time"`
	Point catalog.Point `json:"point"`
}

// WriteCatalog rebuilds the catalog as of the given time, or the latest one if the time is zero, in
// a new file at path. It does not modify the bucket. The caller must check the file's rows. A
// cluster restored from the file may take over the bucket, unless the current owner is still
// running.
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
	isTooEarly := target == nil || target.Base.After+1 < c.first && c.first > 1
	if !at.IsZero() && isTooEarly {
		span, err := Moments(ctx, store)
		if err != nil {
			return Moment{}, err
		}
		return Moment{}, fmt.Errorf("%s has no catalog of %s: its first moment is %s: %w",
			store, formatTime(at), formatTime(span.First), artifact.ErrRefused)
	}

	if err := receiveBase(ctx, store, target.Base, path); err != nil {
		return Moment{}, c.explain(ctx, lostBase{err}, target.Base, target.Number)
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
	if err := db.Open(false); err != nil {
		return m, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	r := replayer{store: c.store, db: db, cluster: target.Cluster}
	if n, err := r.applyUpTo(ctx, target); err != nil {
		return m, c.explain(ctx, err, target.Base, n)
	}
	m.Time = target.Time

	// Later segments can still contain entries from before the requested time, for example after a
	// bucket outage.
	for s := target; s.Number < c.last; {
		next, err := readSegment(ctx, c.store, s.Number+1)
		if isLost(err) && !at.IsZero() && !at.After(s.Time) {
			break
		} else if err != nil {
			return m, c.explain(ctx, err, target.Base, s.Number+1)
		}
		// If this segment is not newer than the requested time, the earlier search should have
		// picked it. It must have been temporarily unreadable then.
		if at.IsZero() || !next.Time.After(at) {
			return m, fmt.Errorf("%s/%s was unreadable a moment ago, so the bucket is unreliable; try again: %w",
				c.store, segmentName(next.Number), artifact.ErrUnavailable)
		}
		if next.Cluster != s.Cluster || next.Prev != s.Last {
			break
		}

		entries := next.entries
		if i := slices.IndexFunc(entries, func(e catalog.Entry) bool { return e.At.After(at) }); i >= 0 {
			entries = entries[:i]
		}
		if err := db.Replay(entries); err != nil {
			return m, err
		}
		if len(entries) > 0 {
			m.Time = at
		}
		if len(entries) < len(next.entries) {
			break
		}
		s = next
	}

	if m.Point, err = db.Point(ctx); err != nil {
		return m, err
	}

	for _, owner := range []string{c.newest.Cluster, c.marked} {
		if owner != "" {
			err = errors.Join(err, db.AddPredecessor(owner), db.AddPredecessor(chainEnd(owner, c.last)))
		}
	}
	return m, err
}

// explain adds advice to an error about a missing or damaged object: the latest time to which the
// backup can still be restored. The last argument is the number of the first log segment that
// cannot be replayed on top of snapshot b.
func (c chain) explain(ctx context.Context, lost error, b base, bad int64) error {
	if !isLost(lost) {
		return lost
	}

	advice := "no earlier moment is left"
	_, isBase := errors.AsType[lostBase](lost)
	for n := bad - 1; n >= c.first; n-- {
		s, err := readSegment(ctx, c.store, n)
		if isLost(err) {
			continue
		}
		if err != nil {
			return errors.Join(lost, err)
		}
		if s.Base.After+1 >= c.first && (!isBase || s.Base.Name != b.Name) {
			advice = "the last moment before the damage is " + formatTime(s.Time) + ": restore that one"
			break
		}
	}
	return fmt.Errorf("the backup is incomplete (%v); %s: %w", lost, advice, artifact.ErrDamaged)
}

// lostBase marks an error as concerning a catalog snapshot rather than a segment.
type lostBase struct{ error }

func (e lostBase) Unwrap() error { return e.error }
