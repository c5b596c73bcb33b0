package cluster

import (
	"sync"

	"modmirror/mirror/artifact"
)

// arrivals are the blobs that this node is pulling from another zone, or that are being spread to
// it. Local callers and nodes of the zone wait for an arrival, so that the blob enters the zone
// only once. An arrival waits only for a sender that has the bytes, so there is no deadlock.
type arrivals struct {
	mu  sync.Mutex
	all map[artifact.Digest]*arrival // guarded by mu
}

// arrival is the running transfer of one blob to this node.
type arrival struct {
	of         *arrivals
	digest     artifact.Digest
	background *artifact.Background // nil if the transfer is urgent: a client or a commit waits for it
	done       chan struct{}        // closed after success or failure
}

// begin registers an arrival, which the caller must end. If the blob is arriving already, begin
// returns the existing arrival, and mine is false.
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
