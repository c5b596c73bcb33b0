package egress

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/time/rate"
)

const (
	// renewEvery limits the handshakes while all servers fail. It is shorter than any Retry-After.
	renewEvery = 900 * time.Millisecond
	// After quickRenewals, the fault is probably one that all servers share, such as an outage of their
	// upstream. Each new pool then only slows the requests that still work.
	quickRenewals    = 8
	renewSlowlyEvery = 10 * time.Second
	// otherAddressWait is how long a dial tries a name's other addresses, which may be dead.
	otherAddressWait = time.Second
	maxAvoided       = 16
)

// failover lets a retry reach another server behind the same name. DNS and TCP load balancers choose
// a server only for a new connection. Package http cannot retire an HTTP/2 connection that is in
// use, so failover replaces the whole pool. Running requests finish on the old one.
type failover struct {
	check    DialCheck     // may be nil
	resolver *net.Resolver // nil means that of the system
	renewals *rate.Limiter

	mu        sync.Mutex // guards the fields below
	pool      *http.Transport
	isStale   bool // a connection in pool leads to an unavailable server
	renewedAt time.Time
	avoided   []string // the addresses of unavailable servers, oldest first
}

func newFailover(check DialCheck) *failover {
	return &failover{check: check, renewals: rate.NewLimiter(rate.Every(renewSlowlyEvery), quickRenewals)}
}

// asksForRetry reports whether a server says that it is unavailable for now, as a node does that is
// starting, removed, partitioned or out of disk space.
func asksForRetry(resp *http.Response) bool {
	return resp.StatusCode == http.StatusServiceUnavailable && resp.Header.Get("Retry-After") != ""
}

// leave records that the server at address is unavailable, and that pool is connected to it.
func (f *failover) leave(pool *http.Transport, address string) {
	f.mu.Lock()
	defer f.mu.Unlock()

	f.isStale = f.isStale || pool == f.pool
	if !slices.Contains(f.avoided, address) {
		f.avoided = append(f.avoided, address)
		f.avoided = f.avoided[max(len(f.avoided)-maxAvoided, 0):]
	}
}

// currentPool returns the pool for a new request.
func (f *failover) currentPool() *http.Transport {
	f.mu.Lock()
	defer f.mu.Unlock()

	if f.isStale && time.Since(f.renewedAt) >= renewEvery && f.renewals.Allow() {
		go f.pool.CloseIdleConnections() // the others close after the idle timeout
		f.pool, f.isStale, f.renewedAt = f.pool.Clone(), false, time.Now()
	}
	return f.pool
}

// swap makes next the current pool, and reports whether old still was.
func (f *failover) swap(old, next *http.Transport) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.pool != old {
		return false
	}

	f.pool, f.isStale = next, false
	return true
}

var errAvoided = errors.New("the server at this address was unavailable")

// dial prefers the addresses of a name that are not avoided, because a resolver may always return
// them in the same order. If none of these works, all addresses get a new chance.
func (f *failover) dial(ctx context.Context, network, host string) (net.Conn, error) {
	f.mu.Lock()
	avoided := f.avoided // its elements never change
	f.mu.Unlock()

	othersCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	var hasSkipped atomic.Bool
	others := f.dialer(func(ctx context.Context, network, address string, c syscall.RawConn) error {
		if slices.Contains(avoided, address) {
			hasSkipped.Store(true)
			time.AfterFunc(otherAddressWait, cancel)
			return errAvoided
		}
		if f.check != nil {
			return f.check(ctx, network, address, c)
		}
		return nil
	})

	conn, err := others.DialContext(othersCtx, network, host)
	if err == nil || !hasSkipped.Load() {
		return conn, err
	}

	f.mu.Lock()
	f.avoided = nil
	f.mu.Unlock()
	return f.dialer(f.check).DialContext(ctx, network, host)
}

func (f *failover) dialer(check DialCheck) *net.Dialer {
	d := NewDialer(check)
	d.Resolver = f.resolver
	return d
}
