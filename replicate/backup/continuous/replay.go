package continuous

import (
	"context"
	"fmt"
	"sync"

	"modmirror/mirror/store/bucket"
	"modmirror/replicate/catalog"
)

// readAhead is the number of log segments that are downloaded together and then applied in a single
// transaction.
const readAhead = 16

// A replayer applies log segments to a catalog snapshot.
type replayer struct {
	store   bucket.Store
	db      *catalog.DB
	cluster string
}

// applyUpTo applies all segments between target's base snapshot and target itself, and checks the
// resulting Merkle root. On error, it also returns the number of the offending segment.
func (r replayer) applyUpTo(ctx context.Context, target *segment) (bad int64, err error) {
	index := target.Base.Index
	if p, err := r.db.Point(ctx); err != nil || p.Cluster != r.cluster || p.Index != index {
		baseErr := damaged(r.store, target.Base.Name, "it is not the catalog that its segment names")
		return target.Number, baseError{baseErr}
	}

	for first := target.Base.After + 1; first <= target.Number; first += readAhead {
		segments, errs := readSegments(ctx, r.store, first, target.Number)

		var entries []catalog.Entry
		for i, s := range segments {
			if errs[i] != nil {
				return first + int64(i), errs[i]
			}
			// Segments must be contiguous. A gap is allowed only between the base and its first
			// segment, where the skipped entries can only be no-ops.
			hasGap := s.Prev > index && s.Number > target.Base.After+1
			if s.Cluster != r.cluster || hasGap {
				return s.Number, damaged(r.store, segmentName(s.Number), "it does not continue the segment before it")
			}
			entries = append(entries, s.entries...)
			index = max(index, s.Last)
		}

		if err := r.db.Replay(entries); err != nil {
			return first, fmt.Errorf("apply the segments from %s/%s on: %w", r.store, segmentName(first), err)
		}
	}

	p, err := r.db.Point(ctx)
	if err == nil && target.Point != nil && p.Root != target.Point.Root {
		err = damaged(r.store, segmentName(target.Number), "its entries do not lead to the catalog that the cluster had")
	}
	return target.Number, err
}

// readSegments downloads at most [readAhead] segments, from first up to last.
func readSegments(ctx context.Context, store bucket.Store, first, last int64) ([]*segment, []error) {
	count := min(readAhead, last-first+1)
	segments, errs := make([]*segment, count), make([]error, count)

	var g sync.WaitGroup
	for i := range count {
		g.Go(func() { segments[i], errs[i] = readSegment(ctx, store, first+i) })
	}
	g.Wait()
	return segments, errs
}
