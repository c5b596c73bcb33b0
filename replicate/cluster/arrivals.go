package cluster

import (
	"context"
	"sync"

	"modmirror/mirror/artifact"
)

// arrivals tracks incoming blob transfers: pulls from another zone, and uploads from a peer that is
// about to publish the blob. Local callers and other nodes in the zone wait for such a transfer
// instead of starting their own, so that the blob enters the zone only once. This cannot deadlock,
// because a transfer itself waits only for a sender that already has the blob.
type arrivals struct {
	mu       sync.Mutex
	byDigest map[artifact.Digest]*arrival // guarded by mu
}

// arrival represents a blob that this node is currently receiving.
type arrival struct {
	registry *arrivals
	digest   artifact.Digest
	ctx      context.Context // has the transfer's progress
	// background lets a caller lift the transfer's rate limit. It is nil for transfers that run at
	// full speed from the start, which are those that a client or a commit is waiting for.
	background *artifact.Background
	inBatch    bool          // the transfer carries other blobs too
	done       chan struct{} // closed after success or failure
}

// begin registers a new transfer and returns it with true. The caller must then call [arrival.end].
// If the blob is already being transferred, begin returns the existing transfer and false.
func (s *arrivals) begin(ctx context.Context, d artifact.Digest, b *artifact.Background) (a *arrival, isNew bool) {
	return s.add(&arrival{ctx: ctx, digest: d, background: b})
}

// beginInBatch is like begin, for one blob of a bulk pull.
func (s *arrivals) beginInBatch(ctx context.Context, d artifact.Digest,
	b *artifact.Background) (a *arrival, isNew bool) {
	return s.add(&arrival{ctx: ctx, digest: d, background: b, inBatch: true})
}

func (s *arrivals) add(a *arrival) (_ *arrival, isNew bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if running := s.byDigest[a.digest]; running != nil {
		return running, false
	}

	if s.byDigest == nil {
		s.byDigest = map[artifact.Digest]*arrival{}
	}
	a.registry, a.done = s, make(chan struct{})
	s.byDigest[a.digest] = a
	return a, true
}

func (s *arrivals) get(d artifact.Digest) *arrival {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.byDigest[d]
}

func (s *arrivals) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.byDigest)
}

// end wakes the callers that wait for the blob. A second call does nothing.
func (a *arrival) end() {
	a.registry.mu.Lock()
	defer a.registry.mu.Unlock()

	if a.registry.byDigest[a.digest] == a {
		delete(a.registry.byDigest, a.digest)
		close(a.done)
	}
}
