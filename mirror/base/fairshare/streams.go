package fairshare

import (
	"net/http"
	"sync"
)

// One connection of HTTP/2 can have 250 open requests, so [Conns] does not bound their memory.
const (
	maxStreams  = 4096               // open requests of all clients
	busyStreams = maxStreams / 4 * 3 // the rest is reserved for clients with few open requests
	fewStreams  = 64                 // a client with fewer open requests may use that reserve
)

// streams counts the open requests of HTTP/2.
type streams struct {
	mu       sync.Mutex
	total    int            // guarded by mu
	byClient map[string]int // guarded by mu
}

// LimitStreams answers 503 to a request of HTTP/2 if too many are open. The context of a request
// must name its [Client].
func LimitStreams(next http.Handler) http.Handler {
	s := &streams{byClient: map[string]int{}}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor > 1 {
			client := Client(r.Context())
			if !s.enter(client) {
				w.Header().Set("Retry-After", "1")
				w.WriteHeader(http.StatusServiceUnavailable) // a body would wait for a client that does not read
				return
			}
			defer s.leave(client)
		}
		next.ServeHTTP(w, r)
	})
}

func (s *streams) enter(client string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if s.total >= maxStreams || s.total >= busyStreams && s.byClient[client] >= fewStreams {
		return false
	}

	s.total++
	s.byClient[client]++
	return true
}

func (s *streams) leave(client string) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.total--
	s.byClient[client]--
	if s.byClient[client] == 0 {
		delete(s.byClient, client)
	}
}
