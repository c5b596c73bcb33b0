package upkeep

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/report/metric"
)

// garbageMetrics are the metrics of a Collector.
type garbageMetrics struct {
	failed, done              prometheus.Counter
	collected, collectedBytes prometheus.Counter
	removed, removedBytes     prometheus.Counter
	leftovers, leftoverBytes  prometheus.Gauge
	trash, trashBytes         prometheus.Gauge
	last                      prometheus.Gauge
}

func (g *garbageMetrics) register(reg prometheus.Registerer) error {
	var set metric.Set
	g.collected = set.Counter("modmirror_mirror_garbage_collected_total", "Unreferenced blobs moved to the trash.")
	g.collectedBytes = set.Counter("modmirror_mirror_garbage_collected_bytes_total",
		"Bytes of the blobs moved to the trash.")
	g.removed = set.Counter("modmirror_mirror_garbage_removed_total", "Blobs deleted from the trash.")
	g.removedBytes = set.Counter("modmirror_mirror_garbage_removed_bytes_total",
		"Bytes of the blobs deleted from the trash.")

	g.leftovers = set.Gauge("modmirror_mirror_garbage_leftovers",
		"Unreferenced blobs that are not in the trash yet, as of the last pass.")
	g.leftoverBytes = set.Gauge("modmirror_mirror_garbage_leftover_bytes",
		"Bytes of the unreferenced blobs that are not in the trash yet.")
	g.trash = set.Gauge("modmirror_mirror_garbage_trash_blobs", "Blobs in the trash, as of the last pass.")
	g.trashBytes = set.Gauge("modmirror_mirror_garbage_trash_bytes", "Bytes of the blobs in the trash.")

	g.last = set.Gauge("modmirror_mirror_garbage_last_pass_timestamp_seconds",
		"Time of the last garbage collection; 0 if there was none since the start.")
	passes := set.CounterVec("modmirror_mirror_garbage_passes_total",
		"Garbage collections, by outcome. They need a leader.", "outcome")
	g.failed, g.done = passes.WithLabelValues("failed"), passes.WithLabelValues("done")

	return set.Register(reg)
}

// count updates the metrics after a garbage collection pass. Even a failed pass may have moved or
// deleted some blobs.
func (g *garbageMetrics) count(found Garbage, err error) {
	g.collected.Add(float64(found.Collected.Blobs))
	g.collectedBytes.Add(float64(found.Collected.Bytes))
	g.removed.Add(float64(found.Removed.Blobs))
	g.removedBytes.Add(float64(found.Removed.Bytes))

	if err != nil {
		g.failed.Inc()
		return
	}

	g.done.Inc()
	g.last.Set(float64(found.Time.Unix()))
	g.leftovers.Set(float64(found.Leftovers.Blobs))
	g.leftoverBytes.Set(float64(found.Leftovers.Bytes))
	g.trash.Set(float64(found.Trash.Blobs))
	g.trashBytes.Set(float64(found.Trash.Bytes))
}

// metrics returns the metrics of a Scrubber, which are read from its status at each scrape.
func (s *Scrubber) metrics() *metric.Set {
	var set metric.Set
	status := metric.OnScrape(&set, func() (ScrubStatus, bool) { return s.Status(), true })

	status.Counter("modmirror_mirror_scrub_blobs_total", "Blobs read again by the scrub.",
		func(st ScrubStatus) float64 { return float64(st.Read) })
	status.Counter("modmirror_mirror_scrub_bytes_total", "Bytes of the blobs read by the scrub.",
		func(st ScrubStatus) float64 { return float64(st.ReadBytes) })

	status.Gauge("modmirror_mirror_scrub_left_bytes", "Bytes that the scrub still has to read in this round.",
		func(st ScrubStatus) float64 { return float64(st.LeftBytes) })
	status.Gauge("modmirror_mirror_scrub_oldest_seconds",
		"Longest time since a blob was scrubbed. Unread blobs count from the start of the first scrub.",
		s.oldestSeconds)
	status.Gauge("modmirror_mirror_scrub_period_seconds", "The value of --scrub-every; 0: only on request.",
		func(st ScrubStatus) float64 { return st.Every.Seconds() })

	status.Flag("modmirror_mirror_scrub_late", "1 if the scrub's rate limit is too low for --scrub-every.",
		func(st ScrubStatus) bool { return st.Late })
	status.Flag("modmirror_mirror_scrub_stuck", "1 if the scrub cannot continue, for example because the disk hangs.",
		func(st ScrubStatus) bool { return !st.Stuck.IsZero() || st.Broken != "" })
	return &set
}

func (s *Scrubber) oldestSeconds(st ScrubStatus) float64 {
	oldest := st.Oldest
	if oldest.IsZero() {
		oldest = s.began()
	}
	if oldest.IsZero() {
		return 0
	}
	return time.Since(oldest).Seconds()
}
