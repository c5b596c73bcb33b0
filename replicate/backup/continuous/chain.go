package continuous

import (
	"context"
	"iter"
	"strings"
	"time"

	"modmirror/mirror/store/bucket"
)

// numbers lists the log segments in the bucket and yields the segment numbers greater than the
// given one. Objects that are not segments are skipped.
func numbers(ctx context.Context, store bucket.Store, after int64) iter.Seq2[int64, error] {
	return func(yield func(int64, error) bool) {
		for o, err := range store.List(ctx, logPrefix, segmentName(after)) {
			if n, ok := parseNumber(strings.TrimPrefix(o.Name, logPrefix)); (ok || err != nil) && !yield(n, err) {
				return
			}
		}
	}
}

// firstNumber returns the number of the oldest segment, or 0.
func firstNumber(ctx context.Context, store bucket.Store) (int64, error) {
	for n, err := range numbers(ctx, store, 0) {
		return n, err
	}
	return 0, nil
}

// lastNumber returns the highest segment number found in the listing or the marker object, or 0 if
// there is none. That segment may no longer exist. m is zero if the marker object is missing or
// damaged.
func lastNumber(ctx context.Context, store bucket.Store) (last int64, m mark, err error) {
	if _, err := readSealed(ctx, store, markName, &m); isLost(err) {
		m = mark{}
	} else if err != nil {
		return 0, m, err
	}

	last = m.Segment
	for n, err := range numbers(ctx, store, last) {
		if err != nil {
			return 0, m, err
		}
		last = n
	}
	return last, m, nil
}

// maxSkipped is the number of consecutive lost segments after which a search gives up.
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
