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

// ErrCannotContinue means that a restored cluster could not continue a name from its bucket.
var ErrCannotContinue = errors.New("after a restore, every client would have to change GOSUMDB")

// CheckChain tests whether a cluster with a log of size records could continue the name n from the
// bucket b. It needs no signing key, and only reads. Errors other than [ErrCannotContinue] are faults
// of the bucket.
func CheckChain(ctx context.Context, b Bucket, n artifact.OwnName, size int64, hashes tlog.HashReader) error {
	verifier, err := note.NewVerifier(n.Key)
	if err != nil {
		return err
	}
	cannot := func(why any) error {
		return fmt.Errorf("the own checksum database %s cannot continue from %s: %v; %w",
			n.Name, b, why, ErrCannotContinue)
	}

	segments, err := chain{b, &Key{Verifier: n.Key, signer: publicKey{verifier}}}.readSince(ctx, size)
	switch {
	case errors.Is(err, errDamaged) || errors.Is(err, errRefusal):
		return cannot(err.Error())
	case err != nil:
		return err
	case len(segments) == 0 || segments[0].number < n.Segment || segments[0].to.N < n.Tree.N:
		return cannot("the newest objects of own/ are missing")
	case segments[0].state == chainRetired:
		return nil
	case segments[0].state != chainOpen:
		return cannot("its later records have not gone there")
	}

	// The oldest segment begins within the log, and each later one continues the one before it.
	for i, g := range segments[1:] {
		if g.to != segments[i].from {
			return cannot(fmt.Sprintf("the objects of own/ before segment %d are missing", segments[i].number))
		}
	}

	// Compare the chain with the log at a segment boundary that both contain.
	joint := segments[len(segments)-1].to
	if joint.N > size {
		joint = segments[len(segments)-1].from
	}
	if joint.N > size {
		return cannot(fmt.Sprintf("the objects of own/ with the records from %d on are missing", size))
	}

	root, err := tlog.TreeHash(joint.N, hashes)
	if err == nil && joint.N > 0 && root != joint.Hash {
		return cannot("the records there are not those of this backup")
	}
	return err
}

// readSince returns the segments from the newest back to the first that begins within size records,
// without their records.
func (c chain) readSince(ctx context.Context, size int64) (segments []segment, err error) {
	var all []listed
	for page, err := range c.list(ctx, 1) {
		if err != nil {
			return nil, err
		}
		all = append(all, page...)
	}
	slices.Reverse(all)

	for batch := range slices.Chunk(all, adoptBatch) {
		some, err := c.readAll(ctx, batch)
		if err != nil {
			return nil, err
		}
		if len(segments) == 0 && (len(some) == 0 || some[0].number != all[0].number) {
			return nil, fmt.Errorf("segment %d of own/ %w", all[0].number, errDamaged)
		}

		for _, g := range some {
			g.records = nil
			segments = append(segments, g)
			if g.from.N <= size {
				return segments, nil
			}
		}
	}
	return segments, nil
}

// publicKey is a [note.Signer] that cannot sign. To read a chain, the hash of the key is enough.
type publicKey struct{ note.Verifier }

func (publicKey) Sign([]byte) ([]byte, error) { return nil, errors.ErrUnsupported }
