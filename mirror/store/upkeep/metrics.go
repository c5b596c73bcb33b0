package upkeep

import (
	"errors"

	"github.com/prometheus/client_golang/prometheus"
)

// registerAll registers all collectors, unless r is nil.
func registerAll(r prometheus.Registerer, all ...prometheus.Collector) (err error) {
	if r == nil {
		return nil
	}
	for _, c := range all {
		err = errors.Join(err, r.Register(c))
	}
	return err
}

// garbageMetrics are the metrics of a Collector.
type garbageMetrics struct {
	passes    [2]prometheus.Counter // failed, done
	collected [2]prometheus.Counter // this pair and the next three: blobs, bytes
	removed   [2]prometheus.Counter
	leftovers [2]prometheus.Gauge
	trash     [2]prometheus.Gauge
	last      prometheus.Gauge
}

func (g *garbageMetrics) register(reg prometheus.Registerer) error {
	const ns, sub = "modmirror", "mirror"
	var all []prometheus.Collector
	counter := func(name, help string) prometheus.Counter {
		c := prometheus.NewCounter(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: name, Help: help})
		all = append(all, c)
		return c
	}
	gauge := func(name, help string) prometheus.Gauge {
		c := prometheus.NewGauge(prometheus.GaugeOpts{Namespace: ns, Subsystem: sub, Name: name, Help: help})
		all = append(all, c)
		return c
	}
	g.collected = [2]prometheus.Counter{
		counter("garbage_collected_total", "Unreferenced blobs moved to the trash."),
		counter("garbage_collected_bytes_total", "Bytes of the blobs moved to the trash.")}
	g.removed = [2]prometheus.Counter{
		counter("garbage_removed_total", "Blobs deleted from the trash."),
		counter("garbage_removed_bytes_total", "Bytes of the blobs deleted from the trash.")}
	g.leftovers = [2]prometheus.Gauge{
		gauge("garbage_leftovers", "Unreferenced blobs that are not in the trash yet, as of the last pass."),
		gauge("garbage_leftover_bytes", "Bytes of the unreferenced blobs that are not in the trash yet.")}
	g.trash = [2]prometheus.Gauge{
		gauge("garbage_trash_blobs", "Blobs in the trash, as of the last pass."),
		gauge("garbage_trash_bytes", "Bytes of the blobs in the trash.")}
	g.last = gauge("garbage_last_pass_timestamp_seconds", "Time of the last garbage collection; 0 if there was none since the start.")
	passes := prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: "garbage_passes_total",
		Help: "Garbage collections, by outcome. They need a leader."}, []string{"outcome"})
	g.passes = [2]prometheus.Counter{passes.WithLabelValues("failed"), passes.WithLabelValues("done")}
	return registerAll(reg, append(all, passes)...)
}

// count counts a pass. A pass that failed may have moved and removed some blobs.
func (g *garbageMetrics) count(found Garbage, err error) {
	add := func(c [2]prometheus.Counter, a Amount) { c[0].Add(float64(a.Blobs)); c[1].Add(float64(a.Bytes)) }
	set := func(c [2]prometheus.Gauge, a Amount) { c[0].Set(float64(a.Blobs)); c[1].Set(float64(a.Bytes)) }
	add(g.collected, found.Collected)
	add(g.removed, found.Removed)
	if err != nil {
		g.passes[0].Inc()
		return
	}
	g.passes[1].Inc()
	g.last.Set(float64(found.Time.Unix()))
	set(g.leftovers, found.Leftovers)
	set(g.trash, found.Trash)
}
