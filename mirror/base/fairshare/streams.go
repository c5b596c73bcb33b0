package fairshare

import (
	"net/http"
	"sync"
)

// A single HTTP/2 connection can carry 250 concurrent requests, so limiting connections with
// [Conns] is not enough to bound memory use.
const (
	// maxStreams is the maximum number of open HTTP/2 requests across all clients.
	maxStreams = 4096
	// Once busyStreams requests are open, the remaining capacity is reserved for clients that have
	// fewer than fewStreams open requests.
	busyStreams = maxStreams / 4 * 3
	fewStreams  = 64
)

// streams counts the open HTTP/2 requests.
type streams struct {
	mu       sync.Mutex
	total    int            // guarded by mu
	byClient map[string]int // guarded by mu
}

// LimitStreams rejects an HTTP/2 request with 503 if too many are open. The request's context must
// identify its [Client].
func LimitStreams(next http.Handler) http.Handler {
	s := &streams{byClient: map[string]int{}}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ProtoMajor > 1 {
			client := Client(r.Context())
			if !s.enter(client) {
				w.Header().Set("Retry-After", "1")
				// Send no body, because writing one would block if the client is not reading.
				w.WriteHeader(http.StatusServiceUnavailable)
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
