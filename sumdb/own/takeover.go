package own

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"modmirror/mirror/artifact"
)

// A cluster restored from a backup may lack records that the original cluster signed later. Before
// it signs with the same key, it must take over the database from the bucket, where those records
// are saved as a chain of segments (segment.go).
//
// For example, if the backup has 1200 records and the newest segment ends at 1207, the signer:
//
//  1. Waits until this cluster owns the bucket prefix, which a trial restore never does.
//  2. Adopts the seven missing records, by appending them to its log.
//  3. Checks the log against the newest segment and the .head files (headfile.go).
//  4. Writes the next segment with its own cluster id, which locks out the original cluster.
//
// Until then the database is "resuming", and no other records may be appended.

// takeOver resumes a database from the bucket after a restore. It appends the missing records to
// the log, and writes a segment with this cluster's id. That locks the original cluster out of the
// bucket, so it can sign nothing new. The row argument is the database's entry in the catalog. It
// is nil if the database was created after the backup.
//
// It returns a zero segment if there is nothing to resume: the catalog does not name a bucket for
// the database, and the bucket has no chain whose newest segment is in the state [chainOpen].
func (s *signer) takeOver(ctx context.Context, row *artifact.OwnName, st artifact.OwnState,
	newest segment) (segment, error) {
	var known artifact.OwnName
	if row != nil {
		known = *row
	}

	lacksSegments := newest.number < known.Segment
	lacksRecords := newest.state == chainOpen && newest.to.N < known.Tree.N
	switch {
	case lacksSegments || lacksRecords:
		return segment{}, refuse("the bucket lacks records that were signed before the restore, so it may lack later ones: "+
			"put the objects of own/ back, or %s", adviceRetire)
	case row == nil && newest.state == chainOpen && st.Refounded.IsZero():
		return segment{}, refuse("the bucket shows that cluster %s has used this key. If this mirror has lost its data, "+
			"stop all nodes and run modmirror restore %s --replace, which keeps GOSUMDB. Otherwise, %s",
			newest.cluster, s.Bucket, adviceNewName)
	case row == nil && newest.number > 0 && newest.state != chainOpen:
		return segment{}, refuse("the bucket shows that cluster %s has used this key, "+
			"and this cluster cannot continue its log: %s", newest.cluster, adviceNewName)
	case newest.state == chainRetired:
		return segment{}, rereadOnSuccess(s.Catalog.Retire(ctx, s.key.Name, "node "+s.Node.ID()))
	case newest.state != chainOpen && known.Bucket != "":
		return segment{}, s.release(ctx, row, newest.number)
	case newest.state != chainOpen:
		s.noOpenChain = true
		s.noTakeover.Store(true)
		return segment{}, nil
	}

	if err := s.awaitOwner(ctx); err != nil {
		return segment{}, err
	}

	err := s.adopt(ctx, known.Segment, newest)
	// Some records were not found. Rewriting lost segments can move records into lower-numbered
	// ones, so search again from the beginning.
	if errors.Is(err, errDamaged) && known.Segment > 1 {
		err = s.adopt(ctx, 1, newest)
	}
	if errors.Is(err, errDamaged) {
		return segment{}, refuse("%v. Put the objects back, restore a newer backup, or %s", err, adviceRetire)
	}
	if err != nil {
		return segment{}, err
	}

	if err := s.checkPrefix(ctx, newest.to); err != nil {
		return segment{}, err
	}
	if st, err = s.Catalog.State(ctx); err != nil {
		return segment{}, err
	}
	if err := s.checkAllHeadFiles(ctx); err != nil {
		return segment{}, err
	}

	// An open chain already contains every signed record, so pass a signed size of 0, which keeps
	// extend from marking any new segment as partial.
	return s.extend(ctx, newest, st, 0)
}

// adoptBatch is the number of segments that [signer.adopt] reads from the bucket at a time.
const adoptBatch = 32

// adopt copies missing records from the bucket into the log, reading from the given segment number
// through the newest segment. A lost segment does not matter if the log already has its records.
func (s *signer) adopt(ctx context.Context, first int64, newest segment) error {
	for page, err := range s.chain().list(ctx, max(first, s.lastAdopted)) {
		if err != nil {
			return err
		}

		page = slices.DeleteFunc(page, func(l listedSegment) bool { return l.number > newest.number })
		for batch := range slices.Chunk(page, adoptBatch) {
			if st, err := s.Catalog.State(ctx); err != nil || st.Size >= newest.to.N {
				return err
			}

			segments, err := s.chain().readAll(ctx, batch)
			if err != nil {
				return err
			}
			if err := s.adoptFrom(ctx, segments); err != nil {
				return err
			}
		}
	}

	// Finish with the newest segment. This reports an error if any earlier records are still
	// missing.
	return s.adoptFrom(ctx, []segment{newest})
}

// adoptFrom appends the records of the given segments, which must be sorted, to the log. Small
// segments are merged into one Raft command.
func (s *signer) adoptFrom(ctx context.Context, segments []segment) error {
	for len(segments) > 0 {
		st, err := s.Catalog.State(ctx)
		if err != nil {
			return err
		}

		seg, n := mergeSegments(segments)
		if seg.from.N > st.Size {
			return fmt.Errorf("the segment with record %d %w", st.Size, errDamaged)
		}

		if seg.to.N > st.Size {
			if err := s.adoptRest(ctx, seg, st.Size); err != nil {
				return err
			}
		}
		s.lastAdopted = segments[n-1].number
		segments = segments[n:]
	}
	return nil
}

// mergeSegments merges contiguous segments from the start of the list, up to a total of
// segmentBytes. It also returns the number of segments consumed.
func mergeSegments(segments []segment) (merged segment, n int) {
	merged = segments[0]
	bytes := len(merged.text())
	for n = 1; n < len(segments) && segments[n].from == merged.to; n++ {
		bytes += len(segments[n].text())
		if bytes > segmentBytes {
			break
		}

		merged.to = segments[n].to
		merged.records = slices.Concat(merged.records, segments[n].records)
	}
	return merged, n
}

// adoptRest appends the records of seg that lie beyond the log's current size. It first checks that
// the log and seg agree on all earlier records.
func (s *signer) adoptRest(ctx context.Context, seg segment, size int64) error {
	if err := s.checkPrefix(ctx, seg.from); err != nil {
		return err
	}

	have, err := s.Catalog.Records(ctx, seg.from.N, int(size-seg.from.N))
	if err != nil {
		return err
	}
	if !slices.Equal(have, seg.records[:len(have)]) {
		return divergedError(seg.to)
	}

	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()
	err = s.Catalog.Adopt(ctx, seg.records[len(have):])
	if artifact.IsNeverCommitted(err) {
		return refuse("%v: %s", err, adviceRetire)
	}
	return err
}
