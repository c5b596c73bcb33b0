package gate

import (
	"cmp"
	"context"
	"errors"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/report/trace"
)

// Staged is an imported version that has passed its checks. Its blobs are in the store, but their
// directories may not have been fsynced yet.
type Staged struct {
	Err error // set by [Gate.PublishStaged]; nil if the version is committed

	// parts holds the version's imported files. The last part's manifest contains the version's
	// checksum record.
	parts []*intake
	// publication is set once the peers have acknowledged all blobs. It stays nil if
	// there is nothing to commit.
	publication *artifact.Publication
}

// The number of versions that one call of PublishStaged processes concurrently in each step.
const (
	// maxSyncs limits concurrent fsyncs, which the file system can combine into one journal commit.
	maxSyncs = 32
	// maxSpreads limits concurrent copies to peers. It is low, so that peers can still accept the
	// blobs that clients are waiting for.
	maxSpreads = 16
	// maxCommits is roughly the number of versions that fit in one Raft log entry.
	maxCommits = 128
)

// PublishStaged makes the blobs durable, copies them to peers, and commits the versions. All
// versions begin each step together, so that they can share directory fsyncs and Raft log entries.
// Within an entry, each version has a separate command, so a rejected version does not affect the
// others. The result for each version is stored in [Staged.Err].
func (g *Gate) PublishStaged(ctx context.Context, all []*Staged) {
	ctx, end := g.measure(ctx)
	defer end()

	eachStaged(ctx, all, maxSyncs, (*Staged).sync)
	eachStaged(ctx, all, maxSpreads, (*Staged).spread)
	eachStaged(ctx, all, maxCommits, (*Staged).commit)
}

// eachStaged runs a step for each version that has not failed yet. If one version fails for lack of
// a quorum, the rest fail at once with the same error instead of each waiting in vain.
func eachStaged(ctx context.Context, all []*Staged, limit int, step func(*Staged, context.Context) error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	fairshare.Each(len(all), limit, func(i int) {
		s := all[i]
		if s.Err != nil || len(s.parts) == 0 {
			return
		}

		s.Err = context.Cause(ctx)
		if s.Err == nil {
			s.Err = step(s, ctx)
		}
		if errors.Is(s.Err, context.Canceled) {
			s.Err = cmp.Or(context.Cause(ctx), s.Err)
		}
		if errors.Is(s.Err, artifact.ErrNoQuorum) {
			cancel(s.Err)
		}
	})
}

func (s *Staged) last() *intake { return s.parts[len(s.parts)-1] }

func (s *Staged) blobs() (blobs []*intake) {
	for _, in := range s.parts {
		if in.kind.IsBlob(in.ref.Size) {
			blobs = append(blobs, in)
		}
	}
	return blobs
}

// sync makes the blobs durable. The store skips directories that were already fsynced for another
// version.
func (s *Staged) sync(ctx context.Context) error {
	defer trace.Begin(ctx, trace.Store).End()

	for _, in := range s.blobs() {
		if err := in.gate.config.Store.Durable(in.ref); err != nil {
			return artifact.NotAbsent(err)
		}
		in.gate.config.Stored(in.ref.Digest, storedFromUpstream)
	}
	return nil
}

// spread copies the blobs to peers, and waits for their acknowledgements.
func (s *Staged) spread(ctx context.Context) error {
	last := s.last()
	last.siblings = s.parts[:len(s.parts)-1]
	for _, in := range s.blobs() {
		in.man = last.man
		defer in.endSpread()
		if err := in.spreadStored(ctx); err != nil {
			return artifact.NotAbsent(err)
		}
	}

	p, err := last.awaitPublication(ctx)
	if err != nil {
		_, err = last.handleSpreadError(ctx, err)
		return err
	}
	s.publication = &p
	return nil
}

// commit adds the version to the catalog.
func (s *Staged) commit(ctx context.Context) error {
	if s.publication == nil {
		return nil
	}

	last := s.last()
	published, err := last.commit(ctx, *s.publication)
	if err == nil && published.Ref(last.kind) == last.ref {
		last.reportStored()
	}
	return err
}

// Release allows the blobs to be garbage collected, unless they have been published.
func (s *Staged) Release() {
	for _, in := range s.parts {
		in.unreserve()
		// Let the store forget that the blob is verified. Remembering that costs memory, and no
		// client is about to download an imported blob.
		in.gate.config.Store.ForgetVerified(in.ref.Digest)
	}
}
