// Package metric declares the Prometheus metrics of one component of a node.
//
// A component counts events as they happen. State that it already tracks is read at each scrape:
//
//	var set metric.Set
//	pulls := set.CounterVec("pulls_total", "Pulled blobs, by outcome.", "outcome")
//
//	status := metric.OnScrape(&set, func() (Status, bool) { return part.Status(), true })
//	status.Flag("stuck", "1 if no pull ends.", func(st Status) bool { return st.Stuck })
//
//	err := set.Register(registry)
//
// Write each metric name as one string literal, so that it can be found with grep.
package metric

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// Set is a group of metrics that are registered together. The zero value is empty. Declare all
// metrics before calling Register. The metrics can be updated even if the set is never registered.
type Set struct {
	Labels prometheus.Labels // constant labels for the metrics that are declared from now on

	members  []prometheus.Collector
	registry prometheus.Registerer // nil while the set is not registered
}

func add[C prometheus.Collector](s *Set, c C) C {
	s.members = append(s.members, c)
	return c
}

func (s *Set) opts(name, help string) prometheus.Opts {
	return prometheus.Opts{Name: name, Help: help, ConstLabels: s.Labels}
}

// Counter declares a counter.
func (s *Set) Counter(name, help string) prometheus.Counter {
	return add(s, prometheus.NewCounter(prometheus.CounterOpts(s.opts(name, help))))
}

// CounterVec declares a counter with labels.
func (s *Set) CounterVec(name, help string, labels ...string) *prometheus.CounterVec {
	return add(s, prometheus.NewCounterVec(prometheus.CounterOpts(s.opts(name, help)), labels))
}

// CounterFunc declares a counter whose value is read at each scrape.
func (s *Set) CounterFunc(name, help string, value func() float64) {
	add(s, prometheus.NewCounterFunc(prometheus.CounterOpts(s.opts(name, help)), value))
}

// Gauge declares a gauge.
func (s *Set) Gauge(name, help string) prometheus.Gauge {
	return add(s, prometheus.NewGauge(prometheus.GaugeOpts(s.opts(name, help))))
}

// GaugeFunc declares a gauge whose value is read at each scrape.
func (s *Set) GaugeFunc(name, help string, value func() float64) {
	add(s, prometheus.NewGaugeFunc(prometheus.GaugeOpts(s.opts(name, help)), value))
}

// Histogram declares a histogram.
func (s *Set) Histogram(name, help string, buckets []float64) prometheus.Observer {
	return s.HistogramVec(name, help, buckets).WithLabelValues()
}

// HistogramVec declares a histogram with labels.
func (s *Set) HistogramVec(name, help string, buckets []float64, labels ...string) *prometheus.HistogramVec {
	opts := prometheus.HistogramOpts{Name: name, Help: help, ConstLabels: s.Labels, Buckets: buckets}
	return add(s, prometheus.NewHistogramVec(opts, labels))
}

// Describe implements [prometheus.Collector].
func (s *Set) Describe(to chan<- *prometheus.Desc) {
	for _, c := range s.members {
		c.Describe(to)
	}
}

// Collect implements [prometheus.Collector].
func (s *Set) Collect(to chan<- prometheus.Metric) {
	for _, c := range s.members {
		c.Collect(to)
	}
}

// Register registers all metrics of s, or none. If registry is nil, it does nothing.
func (s *Set) Register(registry prometheus.Registerer) error {
	if registry == nil {
		return nil
	}
	if err := registry.Register(s); err != nil {
		return err
	}

	s.registry = registry
	return nil
}

// MustRegister is like Register, but panics on an error, such as a duplicate metric name.
func (s *Set) MustRegister(registry prometheus.Registerer) {
	if err := s.Register(registry); err != nil {
		panic(err)
	}
}

// Unregister undoes a successful Register. It does nothing if s was never registered.
func (s *Set) Unregister() {
	if s.registry != nil {
		s.registry.Unregister(s)
	}
}

// Share registers c, which is or embeds a [Set], and returns it. If the same metrics are already
// registered, Share returns the existing collector, so that several components can update them. The
// registry may be nil.
func Share[C prometheus.Collector](registry prometheus.Registerer, c C) C {
	if registry == nil {
		return c
	}

	err := registry.Register(c)
	if earlier, ok := errors.AsType[prometheus.AlreadyRegisteredError](err); ok {
		return earlier.ExistingCollector.(C)
	}
	if err != nil {
		panic(err) // conflicting metric names are a programming error
	}
	return c
}

// Bool returns 1 for true, and 0 for false.
func Bool(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// Timestamp returns t in seconds since 1970, to the millisecond.
func Timestamp(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }
