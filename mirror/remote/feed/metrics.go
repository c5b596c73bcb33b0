package feed

import (
	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/report/metric"
)

type metrics struct {
	entries  *prometheus.CounterVec
	failures prometheus.Counter
}

// Values of the label "outcome".
const (
	outcomeDone    = "done"
	outcomeSkipped = "skipped"
	outcomeRefused = "refused"
	outcomeFailed  = "failed"
)

func outcomeOf(refused bool) string {
	if refused {
		return outcomeRefused
	}
	return outcomeFailed
}

func newMetrics(r prometheus.Registerer, f *Follower) *metrics {
	var set metric.Set
	m := &metrics{
		entries: set.CounterVec("modmirror_feed_entries_total",
			"Entries of the followed index, by outcome. Retries count too.", "outcome"),
		failures: set.Counter("modmirror_feed_failures_total",
			"Attempts in which the index was unreadable or all its versions failed."),
	}
	// Create each series now, so that it is exported as 0 before its first increment.
	for _, o := range []string{outcomeDone, outcomeSkipped, outcomeRefused, outcomeFailed} {
		m.entries.WithLabelValues(o)
	}

	status := metric.OnScrape(&set, func() (Status, bool) { return f.Status(), true })
	status.Gauge("modmirror_feed_behind", "Changes of the source that this node has not copied; -1 if unknown.",
		func(s Status) float64 { return float64(s.Behind) })
	status.Gauge("modmirror_feed_through_timestamp_seconds",
		"Time up to which the source is copied, except refused and failed versions; 0 if unknown.",
		func(s Status) float64 {
			if s.Through.IsZero() {
				return 0
			}
			return float64(s.Through.UnixMicro()) / 1e6
		})
	status.Flag("modmirror_feed_leading", "1 if this node follows the index for its cluster.",
		func(s Status) bool { return s.State != StateWaiting })
	status.Flag("modmirror_feed_failing", "1 if this node's last attempt to follow the index failed.",
		func(Status) bool { return f.isFailing() })
	status.Gauge("modmirror_feed_refused", "Versions of the index that failed verification and will be retried.",
		func(s Status) float64 { return float64(s.Refused) })
	status.Gauge("modmirror_feed_failed", "Versions of the index that could not be fetched, and will be retried.",
		func(s Status) float64 { return float64(s.Failed) })

	set.MustRegister(r)
	return m
}
