package egress

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// Options configures a [Transport]. The zero value suits most callers.
type Options struct {
	Direct    bool        // the host is one machine: never use an HTTP proxy, and never fail over
	HTTP1     bool        // never use HTTP/2, so that each transfer has its own connection
	TLS       *tls.Config // nil means the defaults, with the system's certificate authorities
	DialCheck DialCheck   // may be nil
	IdleConns int         // idle connections that are kept for each host; default 8, negative for none

	// MaxAge, unless it is zero, is the age at which a connection gets no more requests. A busy client
	// then follows a host's name to a new address. For ten minutes after a host's last response, a new
	// connection replaces the old one in the background. MaxAge should not exceed the idle timeout.
	MaxAge time.Duration
}

// Transport is an HTTP transport that follows the proxy rules, replaces dead connections, and leaves
// a server that is unavailable. A caller may adjust the limits of the embedded transport before the
// first request.
type Transport struct {
	*http.Transport
	failover *failover
	renewal  *renewal // nil without Options.MaxAge
	isDirect bool
}

const maxHeader = 64 << 10 // the size limit for response headers

// NewTransport returns a transport with its own pool of connections.
func NewTransport(o Options) *Transport {
	f := newFailover(o.DialCheck)
	t := &http.Transport{
		OnProxyConnectResponse: checkTunnel,
		DialContext:            f.dial,
		TLSClientConfig:        cmp.Or(o.TLS, &tls.Config{}),
		TLSHandshakeTimeout:    deadAfter,
		Protocols:              new(http.Protocols),
		HTTP2:                  &http.HTTP2Config{SendPingTimeout: probeAfter, PingTimeout: deadAfter - probeAfter},
		MaxIdleConns:           256,
		MaxIdleConnsPerHost:    cmp.Or(o.IdleConns, 8),
		IdleConnTimeout:        time.Minute,
		MaxResponseHeaderBytes: maxHeader,
	}
	t.Protocols.SetHTTP1(true)
	t.Protocols.SetHTTP2(!o.HTTP1)
	if !o.Direct {
		t.Proxy = Proxy
	}

	f.pool = t
	transport := &Transport{Transport: t, failover: f, isDirect: o.Direct}
	if o.MaxAge > 0 {
		transport.renewal = newRenewal(o.MaxAge, f)
		transport.watchConnections()
	}
	return transport
}

// CloseIdleConnections closes the connections that carry no request, and opens no others in their place.
func (t *Transport) CloseIdleConnections() {
	if t.renewal != nil {
		t.renewal.forgetHosts()
	}
	t.failover.currentPool().CloseIdleConnections()
}

// shared serves the callers of [Checked] that need no pool of their own.
var shared http.RoundTripper = NewTransport(Options{})

const (
	// stalledAfter is the wait for a response after which idle connections are distrusted. It is
	// longer than an edge's long poll, and ends before package retry sends a duplicate request.
	stalledAfter = 8 * time.Second
	// slowFailure separates a request that timed out from one that the host refused.
	slowFailure = time.Second
)

type newConnectionKey struct{}

// WithNewConnection returns a context whose requests bypass the pool of a [Transport].
func WithNewConnection(ctx context.Context) context.Context {
	return context.WithValue(ctx, newConnectionKey{}, true)
}

// IsDeadConnection reports whether a request failed because its connection acknowledged nothing for
// 10 seconds. Package http does not export the error for an unanswered ping.
func IsDeadConnection(err error) bool {
	return errors.Is(err, syscall.ETIMEDOUT) ||
		err != nil && strings.Contains(err.Error(), "http2: client connection lost")
}

// RoundTrip implements [http.RoundTripper]. If a request stalls or times out on a pooled HTTP/1.1
// connection, it closes the idle ones. HTTP/1.1 has no pings, and a proxy answers TCP keep-alives
// even if its own link to the host is dead. Each retry would otherwise wait on the next dead
// connection in the pool.
func (t *Transport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Context().Value(newConnectionKey{}) != nil {
		single := t.Clone()
		single.DisableKeepAlives = true
		defer single.CloseIdleConnections() // also ends the dial of a canceled request
		return single.RoundTrip(req)
	}

	if t.renewal != nil {
		t.renewal.start()
	}

	pool := t.failover.currentPool()
	var conn atomic.Pointer[net.Conn]
	var isPooledHTTP1 atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) {
		conn.Store(&info.Conn)
		isPooledHTTP1.Store(info.Reused && !isHTTP2(info.Conn))
		if watched := watchedConnOf(info.Conn); watched != nil && isHTTP2(info.Conn) {
			watched.notePinged()
		}
	}}
	distrustPool := func() {
		if isPooledHTTP1.Load() {
			pool.CloseIdleConnections()
		}
	}

	began := time.Now()
	stalled := time.AfterFunc(stalledAfter, distrustPool)
	defer stalled.Stop()

	resp, err := pool.RoundTrip(req.WithContext(httptrace.WithClientTrace(req.Context(), trace)))
	if err != nil && time.Since(began) >= slowFailure {
		distrustPool()
	}
	if err != nil {
		return nil, err
	}

	var used net.Conn
	if c := conn.Load(); c != nil {
		used = *c
	}
	if used != nil && !t.isDirect && asksForRetry(resp) {
		t.failover.leave(pool, used.RemoteAddr().String())
	}
	if t.renewal != nil {
		t.renewal.observe(req)
	}
	if watched := watchedConnOf(used); watched != nil && req.Context().Value(largeResponseKey{}) != nil {
		t.protect(resp, pool, watched)
	}
	return resp, nil
}

func isHTTP2(c net.Conn) bool {
	secure, ok := c.(*tls.Conn)
	return ok && secure.ConnectionState().NegotiatedProtocol == "h2"
}
