package peer

import (
	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/expiry"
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
		"Expiry time of the internal port's certificate; 0 if there is none. Certificates from the cluster token do not expire.",
		[]string{"credentials"}, emitCertificateExpiry)
	link.Gauges("modmirror_peer_certificate_notice_seconds", "How long before the certificate expires the node warns.",
		[]string{"credentials"}, emitCertificateNotice)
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

func emitCertificateNotice(l *Link, emit metric.Emit) {
	cert, err := l.config.Credentials.Certificate()
	if err == nil && l.config.Credentials.Name() == filesLabel {
		emit(expiry.OfCertificate(cert.Leaf, expiry.Monitored).Notice.Seconds(), filesLabel)
	}
}

func (m *metrics) acceptRefused(c Class) { m.refusals.WithLabelValues("there", string(c)).Inc() }

func (m *metrics) dialRefused(c Class) {
	if c != "" {
		m.refusals.WithLabelValues("here", string(c)).Inc()
	}
}
