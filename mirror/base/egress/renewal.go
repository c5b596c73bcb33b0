package egress

import (
	"context"
	"maps"
	"net/http"
	"net/http/httptrace"
	"slices"
	"sync"
	"time"
)

// keepOpenFor is how long after its last response a host gets a new connection at each renewal.
const keepOpenFor = 10 * time.Minute

// renewal implements [Options.MaxAge]. Like [failover], it replaces the whole pool, and running
// requests finish on the old one. It opens the new connections at once, so that no request waits for
// their handshakes.
type renewal struct {
	maxAge   time.Duration
	failover *failover

	mu          sync.Mutex           // guards the fields below
	timer       *time.Timer          // nil while the pool is unused
	respondedAt map[string]time.Time // by origin
}

func newRenewal(maxAge time.Duration, f *failover) *renewal {
	return &renewal{maxAge: maxAge, failover: f, respondedAt: map[string]time.Time{}}
}

// start schedules the next renewal, unless that has been done.
func (r *renewal) start() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.timer != nil {
		return
	}

	r.timer = time.AfterFunc(r.maxAge, func() {
		r.mu.Lock()
		r.timer = nil
		r.mu.Unlock()
		r.replace(r.failover.currentPool())
	})
}

// forgetHosts ends the opening of connections for earlier requests.
func (r *renewal) forgetHosts() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.respondedAt)
}

// observe records that a request has got a response.
func (r *renewal) observe(req *http.Request) {
	r.mu.Lock()
	r.respondedAt[Origin(req.URL)] = time.Now()
	r.mu.Unlock()
	r.start() // the timer may have fired while the request was running
}

// replace retires a pool, unless it has been retired already.
func (r *renewal) replace(old *http.Transport) {
	if old != r.failover.currentPool() {
		return
	}

	next := old.Clone()
	for _, origin := range r.recentOrigins() {
		r.start()
		beginConnecting(next, origin)
	}

	if r.failover.swap(old, next) {
		old.CloseIdleConnections() // the others close after the idle timeout
	} else {
		next.CloseIdleConnections()
	}
}

func (r *renewal) recentOrigins() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.respondedAt, func(_ string, at time.Time) bool { return time.Since(at) > keepOpenFor })
	return slices.Collect(maps.Keys(r.respondedAt))
}

// beginConnecting adds a connection to a pool that has none for the origin, and sends no request.
// Package http has no call for that, but it completes and keeps the dial of a canceled request.
func beginConnecting(pool *http.Transport, origin string) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	abandoned := make(chan struct{})
	defer close(abandoned)

	abandon := func() { cancel(); <-abandoned }
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		DNSStart:     func(httptrace.DNSStartInfo) { abandon() },
		ConnectStart: func(_, _ string) { abandon() },
	})
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, origin, nil)
	if err != nil {
		return // the next request opens the connection
	}
	if resp, err := pool.RoundTrip(req); err == nil {
		resp.Body.Close()
	}
}
