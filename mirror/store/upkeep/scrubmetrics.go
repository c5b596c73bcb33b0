package upkeep

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// scrubMetrics are the metrics of a Scrubber, read from its status each time.
type scrubMetrics struct{ s *Scrubber }

var (
	descScrubbed = prometheus.NewDesc("modmirror_mirror_scrub_blobs_total", "Blobs read again by the scrub.", nil, nil)
	descScrubBy  = prometheus.NewDesc("modmirror_mirror_scrub_bytes_total", "Bytes of the blobs read by the scrub.", nil, nil)
	descLeft     = prometheus.NewDesc("modmirror_mirror_scrub_left_bytes", "Bytes that the scrub has still to read in this round.", nil, nil)
	descAge      = prometheus.NewDesc("modmirror_mirror_scrub_oldest_seconds", "Longest time since a blob was scrubbed. Unread blobs count from the start of the first scrub.", nil, nil)
	descPeriod   = prometheus.NewDesc("modmirror_mirror_scrub_period_seconds", "The value of --scrub-every; 0: only on request.", nil, nil)
	descLate     = prometheus.NewDesc("modmirror_mirror_scrub_late", "1 if the limit on the scrub is too low for the period.", nil, nil)
	descStuck    = prometheus.NewDesc("modmirror_mirror_scrub_stuck", "1 if the scrub cannot continue, for example because the disk hangs.", nil, nil)
)

func (c scrubMetrics) Describe(to chan<- *prometheus.Desc) { prometheus.DescribeByCollect(c, to) }

func (c scrubMetrics) Collect(to chan<- prometheus.Metric) {
	send := func(d *prometheus.Desc, t prometheus.ValueType, v float64) {
		to <- prometheus.MustNewConstMetric(d, t, v)
	}
	is := map[bool]float64{true: 1}
	s := c.s.Status()
	send(descScrubbed, prometheus.CounterValue, float64(s.Read))
	send(descScrubBy, prometheus.CounterValue, float64(s.ReadFor))
	send(descLeft, prometheus.GaugeValue, float64(s.LeftFor))
	oldest := s.Oldest
	if oldest.IsZero() {
		oldest = c.s.began()
	}
	age := 0.0
	if !oldest.IsZero() {
		age = time.Since(oldest).Seconds()
	}
	send(descAge, prometheus.GaugeValue, age)
	send(descPeriod, prometheus.GaugeValue, s.Every.Seconds())
	send(descLate, prometheus.GaugeValue, is[s.Late])
	send(descStuck, prometheus.GaugeValue, is[!s.Stuck.IsZero() || s.Broken != ""])
}
