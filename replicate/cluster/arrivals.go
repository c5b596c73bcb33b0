package cluster

import (
	"sync"

	"modmirror/mirror/artifact"
)

// arrivals tracks incoming blob transfers: pulls from another zone, and uploads from a peer that is
// about to publish the blob. Local callers and other nodes in the zone wait for such a transfer
// instead of starting their own, so that the blob enters the zone only once. This cannot deadlock,
// because a transfer itself waits only for a sender that already has the blob.
type arrivals struct {
	mu  sync.Mutex
	all map[artifact.Digest]*arrival // guarded by mu
}

// arrival represents a blob that this node is currently receiving.
type arrival struct {
	of     *arrivals
	digest artifact.Digest
	// background lets a caller lift the transfer's rate limit. It is nil if the transfer was never
	// limited, because a client or a commit is waiting for it.
	background *artifact.Background
	done       chan struct{} // closed after success or failure
}

// begin registers a new transfer and returns it with true. The caller must then call [arrival.end].
// If the blob is already being transferred, begin returns the existing transfer and false.
func (s *arrivals) begin(d artifact.Digest, b *artifact.Background) (a *arrival, mine bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if a := s.all[d]; a != nil {
		return a, false
	}

	if s.all == nil {
		s.all = map[artifact.Digest]*arrival{}
	}
	a = &arrival{of: s, digest: d, background: b, done: make(chan struct{})}
	s.all[d] = a
	return a, true
}

func (s *arrivals) get(d artifact.Digest) *arrival {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all[d]
}

func (s *arrivals) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.all)
}

func (a *arrival) end() {
	a.of.mu.Lock()
	defer a.of.mu.Unlock()
	delete(a.of.all, a.digest)
	close(a.done)
}
