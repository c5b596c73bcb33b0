package mirror

import (
	"net/http"
	"strconv"
	"time"
)

// firstSentHeader has the Unix time, in seconds, at which a load balancer began the first try of a
// request. It may have a fraction.
const firstSentHeader = "X-First-Sent"

// A time at the load balancer counts only within these limits. A shorter one may come from the
// header's rounding. A longer one comes from a wrong clock, because the example balancers give up
// sooner.
const (
	minAtBalancer = 2 * time.Second
	maxAtBalancer = 7 * time.Minute
)

// timeAtBalancer returns how long a request was at a trusted load balancer before it arrived, or 0.
func (m *Mirror) timeAtBalancer(r *http.Request, arrived time.Time) time.Duration {
	values := r.Header[firstSentHeader]
	if len(values) != 1 {
		return 0
	}
	sent, err := strconv.ParseFloat(values[0], 64)
	if err != nil {
		return 0
	}

	seconds := float64(arrived.UnixMilli())/1000 - sent
	isPlausible := seconds >= minAtBalancer.Seconds() && seconds <= maxAtBalancer.Seconds()
	if !isPlausible || !m.config.Proxies.TrustsConn(r) {
		return 0
	}
	return time.Duration(seconds * float64(time.Second)).Round(time.Millisecond)
}

// isProxied reports whether a request has come through a proxy, trusted or not.
func (m *Mirror) isProxied(r *http.Request) bool {
	h := r.Header
	hasProxyHeader := h["X-Forwarded-For"] != nil || h["Forwarded"] != nil || h["Via"] != nil
	return hasProxyHeader || m.config.Proxies.TrustsConn(r)
}

// isHTTPS reports whether the client has used TLS, with this node or with a trusted load balancer.
func (m *Mirror) isHTTPS(r *http.Request) bool {
	if scheme := r.Header.Get("X-Forwarded-Proto"); scheme != "" && m.config.Proxies.TrustsConn(r) {
		return scheme == "https"
	}
	return r.TLS != nil
}
