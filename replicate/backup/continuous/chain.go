package continuous

import (
	"context"
	"fmt"
	"io/fs"
	"iter"
	"strings"
	"time"

	"modmirror/mirror/store/bucket"
)

// segmentNumbers lists the log segments in the bucket and yields the segment numbers greater than
// the given one. Objects that are not segments are skipped.
func segmentNumbers(ctx context.Context, store bucket.Store, after int64) iter.Seq2[int64, error] {
	return func(yield func(int64, error) bool) {
		for o, err := range store.List(ctx, logPrefix, segmentName(after)) {
			n, isSegment := parseNumber(strings.TrimPrefix(o.Name, logPrefix))
			if err == nil && !isSegment {
				continue
			}
			if !yield(n, err) {
				return
			}
		}
	}
}

// firstNumber returns the number of the oldest segment, or 0.
func firstNumber(ctx context.Context, store bucket.Store) (int64, error) {
	for n, err := range segmentNumbers(ctx, store, 0) {
		return n, err
	}
	return 0, nil
}

// lastNumber returns the highest segment number known to the bucket, or 0 if there is none. It
// reads the marker object, which names a recent segment, and then lists the later segments. If the
// number comes from the marker, that segment may no longer exist. It also returns the contents of
// the marker object, or a zero [marker] if that object is missing or damaged.
func lastNumber(ctx context.Context, store bucket.Store) (last int64, m marker, err error) {
	if _, err := readSealed(ctx, store, markerName, &m); isLost(err) {
		m = marker{}
	} else if err != nil {
		return 0, m, err
	}

	last = m.Segment
	for n, err := range segmentNumbers(ctx, store, last) {
		if err != nil {
			return 0, m, err
		}
		last = n
	}
	return last, m, nil
}

// maxSkipped is the number of consecutive missing or damaged segments that [newestIntact] skips
// before it gives up.
const maxSkipped = 100

// newestIntact returns the newest intact segment with a number from first to last, or nil.
func newestIntact(ctx context.Context, store bucket.Store, first, last int64) (*segment, error) {
	for n := last; n >= max(first, last-maxSkipped, 1); n-- {
		if s, err := readSegment(ctx, store, n); !isLost(err) {
			return s, err
		}
	}
	return nil, nil
}

// segmentAt returns the newest intact segment dated no later than the given time, or nil.
func segmentAt(ctx context.Context, store bucket.Store, first, last int64, at time.Time) (found *segment, err error) {
	for first <= last {
		middle := first + (last-first)/2
		s, err := newestIntact(ctx, store, first, middle)
		switch {
		case err != nil:
			return nil, err
		case s == nil:
			first = middle + 1
		case s.Time.After(at):
			last = s.Number - 1
		default:
			found, first = s, middle+1
		}
	}
	return found, nil
}

// A chain describes the sequence of segments in a bucket.
type chain struct {
	store       bucket.Store
	first, last int64
	markerOwner string   // ID of the cluster that writes the backup, according to the [marker]
	newest      *segment // the newest intact segment
}

func openChain(ctx context.Context, store bucket.Store) (c chain, err error) {
	c.store = store
	var m marker
	if c.last, m, err = lastNumber(ctx, store); err != nil {
		return c, err
	}
	c.markerOwner = m.Cluster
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

// lacksSegmentsFor reports whether restoring up to s would need segments that are older than the
// oldest one left in the bucket.
func (c chain) lacksSegmentsFor(s *segment) bool { return s.Base.After+1 < c.first }
