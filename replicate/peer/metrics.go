package peer

import (
	"cmp"
	"maps"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// metrics of a link. Its methods also work on nil.
type metrics struct {
	registry prometheus.Registerer
	refusals *prometheus.CounterVec
	conns    prometheus.GaugeFunc
	expires  prometheus.GaugeFunc
	wan      wanMetrics
}

const metricPrefix = "modmirror_peer_"

func newMetrics(l *Link) (*metrics, error) {
	if l.config.Metrics == nil {
		return nil, nil
	}
	m := &metrics{registry: l.config.Metrics, wan: wanMetrics{l}}
	m.refusals = prometheus.NewCounterVec(prometheus.CounterOpts{Name: metricPrefix + "refusals_total", Help: "Refused connections and requests between nodes, by direction and class."}, []string{"dialed", "class"})
	m.conns = prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: metricPrefix + "connections", Help: "Open connections to other nodes."}, func() float64 {
		return float64(l.conns.len())
	})
	kind := map[bool]string{true: filesLabel, false: "token"}[l.config.Credentials.Name() == filesLabel]
	m.expires = prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name:        metricPrefix + "certificate_expires_timestamp_seconds",
		Help:        "Expiry time of the internal port's certificate; 0 if there is none. Only certificates from the cluster token renew themselves.",
		ConstLabels: prometheus.Labels{"credentials": kind},
	}, func() float64 {
		leaf, err := l.config.Credentials.Certificate()
		if err != nil {
			return 0
		}
		return float64(leaf.Leaf.NotAfter.Unix())
	})
	for i, c := range m.all() {
		if err := m.registry.Register(c); err != nil {
			for _, c := range m.all()[:i] {
				m.registry.Unregister(c)
			}
			return nil, err
		}
	}
	return m, nil
}

func (m *metrics) all() []prometheus.Collector {
	return []prometheus.Collector{m.refusals, m.conns, m.expires, m.wan}
}

func (m *metrics) close() {
	if m == nil {
		return
	}
	for _, c := range m.all() {
		m.registry.Unregister(c)
	}
}

func (m *metrics) acceptRefused(c Class) {
	if m != nil {
		m.refusals.WithLabelValues("there", string(c)).Inc()
	}
}

func (m *metrics) dialRefused(c Class) {
	if m != nil && c != "" {
		m.refusals.WithLabelValues("here", string(c)).Inc()
	}
}

// refused counts a refusal by this node, and logs it once a minute per host and text. A caller
// without the token controls much of the text, so at most maxRefusals lines a minute are logged.
func (l *Link) refused(from string, r *Refusal) {
	l.metrics.acceptRefused(r.Class)
	host, _, err := net.SplitHostPort(from)
	if err != nil {
		host = from
	}
	now := time.Now()
	switch {
	case r.Class == Fresh: // a restarted member learns its cluster from the catalog, a moment later
		l.log.Debug("a node was refused for now", "from", from, "class", string(r.Class), "err", r.Text)
	case l.refusals.allow(host+" "+r.Text, now):
		l.log.Warn("a node or program was refused", "from", from, "class", string(r.Class), "err", r.Text)
	case l.refusals.full(now) && l.logged.allow("refusals", now):
		l.log.Warn("many different callers were refused; further ones of this minute are only counted, in modmirror_peer_refusals_total", "from", from, "class", string(r.Class))
	}
}

const maxRefusals = 30

// logLimiter keeps repeated events from filling the log.
type logLimiter struct {
	limit int // different lines a minute; 0: 256

	mu   sync.Mutex
	last map[string]time.Time // guarded by mu
}

// allow reports whether to log a message at time t. Each message is allowed once a minute, up to
// the limit of different lines.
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

// isFull drops entries that are older than a minute. The caller holds mu.
func (s *logLimiter) isFull(t time.Time) bool {
	most := cmp.Or(s.limit, 256)
	if len(s.last) >= most {
		maps.DeleteFunc(s.last, func(_ string, last time.Time) bool { return t.Sub(last) >= time.Minute })
	}
	return len(s.last) >= most
}
