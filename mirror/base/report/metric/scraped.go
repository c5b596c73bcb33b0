package metric

import "github.com/prometheus/client_golang/prometheus"

// Scraped declares metrics that are computed from a state of type T. Each scrape reads the state
// once, so the metrics agree with each other.
type Scraped[T any] struct {
	labels   prometheus.Labels
	read     func() (T, bool)
	families []family[T]
}

type family[T any] struct {
	desc   *prometheus.Desc
	kind   prometheus.ValueType
	series func(T, Emit)
}

// Emit reports one series of a metric. It takes a value for each of the metric's labels.
type Emit func(value float64, labels ...string)

// OnScrape adds a group of metrics to s whose values come from one call to read per scrape. If read
// returns false, these metrics are omitted. Scrapes may overlap, so read must be safe for
// concurrent use.
func OnScrape[T any](s *Set, read func() (state T, known bool)) *Scraped[T] {
	return add(s, &Scraped[T]{labels: s.Labels, read: read})
}

// Gauge declares a gauge with one series.
func (s *Scraped[T]) Gauge(name, help string, value func(T) float64) {
	s.Gauges(name, help, nil, func(state T, emit Emit) { emit(value(state)) })
}

// Flag declares a gauge that is 1 or 0.
func (s *Scraped[T]) Flag(name, help string, value func(T) bool) {
	s.Gauge(name, help, func(state T) float64 { return Bool(value(state)) })
}

// Counter declares a counter with one series.
func (s *Scraped[T]) Counter(name, help string, value func(T) float64) {
	s.Counters(name, help, nil, func(state T, emit Emit) { emit(value(state)) })
}

// Gauges declares a gauge with any number of series. If the callback emits none, the gauge is
// omitted from the scrape.
func (s *Scraped[T]) Gauges(name, help string, labels []string, series func(T, Emit)) {
	desc := prometheus.NewDesc(name, help, labels, s.labels)
	s.families = append(s.families, family[T]{desc: desc, kind: prometheus.GaugeValue, series: series})
}

// Counters is like [Scraped.Gauges], but declares a counter.
func (s *Scraped[T]) Counters(name, help string, labels []string, series func(T, Emit)) {
	desc := prometheus.NewDesc(name, help, labels, s.labels)
	s.families = append(s.families, family[T]{desc: desc, kind: prometheus.CounterValue, series: series})
}

// Describe implements [prometheus.Collector]. It does not read the state.
func (s *Scraped[T]) Describe(to chan<- *prometheus.Desc) {
	for _, f := range s.families {
		to <- f.desc
	}
}

// Collect implements [prometheus.Collector].
func (s *Scraped[T]) Collect(to chan<- prometheus.Metric) {
	state, known := s.read()
	if !known {
		return
	}

	for _, f := range s.families {
		f.series(state, func(value float64, labels ...string) {
			to <- prometheus.MustNewConstMetric(f.desc, f.kind, value, labels...)
		})
	}
}
