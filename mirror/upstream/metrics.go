package upstream

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/metric"
)

// metrics counts requests. A nil *metrics counts nothing.
type metrics struct {
	metric.Set

	requests *prometheus.CounterVec   // labelled by kind and outcome
	seconds  *prometheus.HistogramVec // labelled by kind
	bytes    *prometheus.CounterVec   // labelled by kind
	inFlight prometheus.Gauge
}

// newMetrics registers the metrics with r. They are shared by all Lists and Endpoints that use r.
func newMetrics(r prometheus.Registerer) *metrics {
	if r == nil {
		return nil
	}

	m := new(metrics)
	m.requests = m.CounterVec("modmirror_upstream_requests_total", "Requests to upstreams, by kind and outcome.",
		"kind", "outcome")
	m.seconds = m.HistogramVec("modmirror_upstream_seconds",
		"Duration of upstream requests, until the response is processed.",
		[]float64{.01, .03, .1, .3, 1, 3, 10, 30, 120}, "kind")
	m.bytes = m.CounterVec("modmirror_upstream_received_bytes_total",
		"Bytes of response bodies received from upstreams.", "kind")
	m.inFlight = m.Gauge("modmirror_upstream_in_flight", "Running and queued upstream requests.")
	return metric.Share(r, m)
}

// start records the start of a request. The caller must call done when it completes.
func (m *metrics) start(kind string) (done func(bytes int64, err error)) {
	if m == nil {
		return func(int64, error) {}
	}

	begin := time.Now()
	m.inFlight.Inc()
	return func(bytes int64, err error) {
		m.inFlight.Dec()
		if errors.As(err, new(throttledError)) {
			m.requests.WithLabelValues(kind, "unavailable").Inc()
			return
		}

		m.requests.WithLabelValues(kind, outcome(err)).Inc()
		m.seconds.WithLabelValues(kind).Observe(time.Since(begin).Seconds())
		m.bytes.WithLabelValues(kind).Add(float64(bytes))
	}
}

// outcome returns the value of the label "outcome" for err.
func outcome(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, artifact.ErrVerification):
		return "refused"
	case errors.Is(err, artifact.ErrMalformed):
		return "malformed"
	case errors.Is(err, artifact.ErrPolicy):
		return "policy"
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	case errors.Is(err, context.Canceled):
		return "canceled"
	case errors.Is(err, fs.ErrNotExist):
		return "absent"
	case errors.Is(err, artifact.ErrUnavailable):
		return "unavailable"
	}
	return "error"
}
