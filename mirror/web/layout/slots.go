package layout

import (
	"math"
	"net/http"
	"net/netip"
	"sync"
)

// Slots limits concurrent requests of one kind, in total and per client.
type Slots struct {
	max, perClient int
	noun           string // describes the requests in error messages, such as "searches"
	client         func(*http.Request) netip.Addr

	mu            sync.Mutex // guards the fields below
	inUse         int
	inUseByClient map[netip.Addr]int
}

// NewSlots returns a limiter with the given total and per-client limits. The last argument is a
// plural noun, such as "searches", that describes the requests in error messages.
func (s *Site) NewSlots(total, perClient int, noun string) *Slots {
	client := s.config.Client
	if client == nil {
		perClient = math.MaxInt
		client = func(*http.Request) netip.Addr { return netip.Addr{} }
	}
	return &Slots{
		max:           total,
		perClient:     max(perClient, 1),
		noun:          noun,
		client:        client,
		inUseByClient: map[netip.Addr]int{},
	}
}

// Take takes a slot without waiting. If it succeeds, the caller must call free once.
func (s *Slots) Take(r *http.Request) (free func(), err error) {
	client := s.client(r)
	s.mu.Lock()
	defer s.mu.Unlock()

	switch {
	case s.inUseByClient[client] >= s.perClient:
		return nil, Errorf(http.StatusTooManyRequests,
			"too many %s from your address at a time; try again in a moment", s.noun)
	case s.inUse >= s.max:
		return nil, Errorf(http.StatusServiceUnavailable,
			"too many %s on this node at a time; try again in a moment", s.noun)
	}

	s.inUse++
	s.inUseByClient[client]++
	return func() { s.free(client) }, nil
}

func (s *Slots) free(client netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.inUse--
	s.inUseByClient[client]--
	if s.inUseByClient[client] == 0 {
		delete(s.inUseByClient, client)
	}
}
