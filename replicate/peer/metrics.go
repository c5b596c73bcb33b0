package peer

import (
	"cmp"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/report/metric"
)

// metrics holds the Prometheus metrics of a link.
type metrics struct {
	metric.Set
	refusals *prometheus.CounterVec
}

func newMetrics(l *Link) *metrics {
	m := new(metrics)
	m.refusals = m.CounterVec("modmirror_peer_refusals_total",
		"Refused connections and requests between nodes, by direction and class.", "dialed", "class")
	m.GaugeFunc("modmirror_peer_connections", "Open connections to other nodes.",
		func() float64 { return float64(l.conns.len()) })

	link := metric.OnScrape(&m.Set, func() (*Link, bool) { return l, true })
	link.Counters("modmirror_peer_wan_bytes_total",
		"Bytes received from other zones, with TLS overhead, by zones and kind. The sum over all nodes counts each byte once.",
		[]string{"from", "to", "kind"}, emitWANBytes)
	link.Gauges("modmirror_peer_certificate_expires_timestamp_seconds",
		"Expiry time of the internal port's certificate; 0 if there is none. Only certificates from the cluster token renew themselves.",
		[]string{"credentials"}, emitCertificateExpiry)
	return m
}

func emitWANBytes(l *Link, emit metric.Emit) {
	zone := l.Self().Zone
	for _, t := range l.WAN() {
		for kind, n := range [numKinds]int64{t.Raft, t.Control, t.Blobs} {
			emit(float64(n), t.From, zone, kindNames[kind])
		}
	}
}

func emitCertificateExpiry(l *Link, emit metric.Emit) {
	kind := "token"
	if l.config.Credentials.Name() == filesLabel {
		kind = filesLabel
	}

	var expires int64
	if cert, err := l.config.Credentials.Certificate(); err == nil {
		expires = cert.Leaf.NotAfter.Unix()
	}
	emit(float64(expires), kind)
}

func (m *metrics) acceptRefused(c Class) { m.refusals.WithLabelValues("there", string(c)).Inc() }

func (m *metrics) dialRefused(c Class) {
	if c != "" {
		m.refusals.WithLabelValues("here", string(c)).Inc()
	}
}

// logRefusal counts a refusal by this node, and logs it once a minute per host and text. A caller
// without the token controls much of the text, so at most maxRefusals lines a minute are logged.
func (l *Link) logRefusal(from string, r *Refusal) {
	l.metrics.acceptRefused(r.Class)
	host, _, err := net.SplitHostPort(from)
	if err != nil {
		host = from
	}

	now := time.Now()
	switch {
	// This is normal after a restart, since a member does not know its cluster id until it has
	// opened its catalog.
	case r.Class == Fresh:
		l.log.Debug("a node was refused for now", "from", from, "class", string(r.Class), "err", r.Text)
	case l.refusals.allow(host+" "+r.Text, now):
		l.log.Warn("a node or program was refused", "from", from, "class", string(r.Class), "err", r.Text)
	case l.refusals.full(now) && l.logged.allow("refusals", now):
		l.log.Warn("many different callers were refused; further ones of this minute are only counted, in modmirror_peer_refusals_total",
			"from", from, "class", string(r.Class))
	}
}

const maxRefusals = 30

// logLimiter keeps repeated events from filling the log.
type logLimiter struct {
	limit int // maximum number of distinct messages per minute; default 256

	mu   sync.Mutex
	last map[string]time.Time // guarded by mu
}

// allow reports whether to log a message at time t. Each message is allowed once a minute, as long
// as the limit on distinct messages is not reached.
func (s *logLimiter) allow(what string, t time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	if last, ok := s.last[what]; ok && t.Sub(last) < time.Minute {
		return false
	}
	if s.isFull(t) {
		return false
	}

	if s.last == nil {
		s.last = map[string]time.Time{}
	}
	s.last[what] = t
	return true
}

func (s *logLimiter) full(t time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.isFull(t)
}

// isFull reports whether the limit was reached in the minute before t. The caller holds mu.
func (s *logLimiter) isFull(t time.Time) bool {
	most := cmp.Or(s.limit, 256)
	if len(s.last) >= most {
		maps.DeleteFunc(s.last, func(_ string, last time.Time) bool { return t.Sub(last) >= time.Minute })
	}
	return len(s.last) >= most
}
