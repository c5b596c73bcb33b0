package own

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// ErrCannotContinue means that the bucket lacks the segments that a restored cluster would need to
// resume signing a database.
var ErrCannotContinue = errors.New("after a restore, every client would have to change GOSUMDB")

// CheckChain checks whether a cluster restored with a log of the given size could resume signing
// the database n from the segments in bucket b. It only reads, and needs no signing key. Any error
// other than [ErrCannotContinue] means that the check itself failed, for example because the bucket
// could not be read.
func CheckChain(ctx context.Context, b Bucket, n artifact.OwnName, size int64, hashes tlog.HashReader) error {
	verifier, err := note.NewVerifier(n.Key)
	if err != nil {
		return err
	}
	cannotContinue := func(why any) error {
		return fmt.Errorf("the private checksum database %s cannot continue from %s: %v; %w",
			n.Name, b, why, ErrCannotContinue)
	}

	key := &Key{Verifier: n.Key, signer: publicKey{verifier}}
	segments, err := chain{bucket: b, key: key}.readSince(ctx, size)
	switch {
	case errors.Is(err, errDamaged) || errors.Is(err, errRefusal):
		return cannotContinue(err.Error())
	case err != nil:
		return err
	case len(segments) == 0 || segments[0].number < n.Segment || segments[0].to.N < n.Tree.N:
		return cannotContinue("the newest objects of own/ are missing")
	case segments[0].state == chainRetired:
		return nil
	case segments[0].state != chainOpen:
		return cannotContinue("its later records were not written there")
	}

	// Check that the segments, which are sorted newest first, are contiguous.
	for i, seg := range segments[1:] {
		if seg.to != segments[i].from {
			return cannotContinue(fmt.Sprintf("the objects of own/ before segment %d are missing", segments[i].number))
		}
	}

	// Compare the root hashes of the bucket and the log at a segment boundary that both contain.
	boundary := segments[len(segments)-1].to
	if boundary.N > size {
		boundary = segments[len(segments)-1].from
	}
	if boundary.N > size {
		return cannotContinue(fmt.Sprintf("the objects of own/ with the records from %d on are missing", size))
	}

	root, err := tlog.TreeHash(boundary.N, hashes)
	if err == nil && boundary.N > 0 && root != boundary.Hash {
		return cannotContinue("the records there are not those of this backup")
	}
	return err
}

// readSince returns the segments needed to extend a log that has size records, newest first and
// without their records. It reads backwards from the newest segment, and stops after the first one
// that starts at or before record number size.
func (c chain) readSince(ctx context.Context, size int64) (segments []segment, err error) {
	var all []listedSegment
	for page, err := range c.list(ctx, 1) {
		if err != nil {
			return nil, err
		}
		all = append(all, page...)
	}
	slices.Reverse(all)

	for batch := range slices.Chunk(all, adoptBatch) {
		batchSegments, err := c.readAll(ctx, batch)
		if err != nil {
			return nil, err
		}
		if len(segments) == 0 && (len(batchSegments) == 0 || batchSegments[0].number != all[0].number) {
			return nil, fmt.Errorf("segment %d of own/ %w", all[0].number, errDamaged)
		}

		for _, seg := range batchSegments {
			seg.records = nil
			segments = append(segments, seg)
			if seg.from.N <= size {
				return segments, nil
			}
		}
	}
	return segments, nil
}

// publicKey is a [note.Signer] that cannot sign. It suffices for reading segments, which uses the
// signer only for its key hash.
type publicKey struct{ note.Verifier }

func (publicKey) Sign([]byte) ([]byte, error) { return nil, errors.ErrUnsupported }
