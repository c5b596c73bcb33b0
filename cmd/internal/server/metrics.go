package server

import (
	"context"
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"modmirror/cmd/internal/config"
)

// newRegistry returns a registry with the metrics of the process.
func newRegistry(build config.Build) *prometheus.Registry {
	info := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name:        "modmirror_build_info",
		Help:        "Always 1. The labels are the versions of modmirror and Go.",
		ConstLabels: prometheus.Labels{"version": build.Version, "goversion": runtime.Version()},
	}, func() float64 { return 1 })

	r := prometheus.NewRegistry()
	r.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}), info)
	return r
}

// nodeMetrics reports the missing blobs and the problems of a node.
type nodeMetrics struct{ n *Node }

var (
	descMissing  = prometheus.NewDesc("modmirror_blobs_missing", "Committed blobs that are missing on this node.", nil, nil)
	descBytes    = prometheus.NewDesc("modmirror_blobs_missing_bytes", "Bytes of the blobs that are missing on this node.", nil, nil)
	descOldest   = prometheus.NewDesc("modmirror_blobs_missing_seconds", "Age of the oldest missing blob; 0 if none is missing.", nil, nil)
	descUnprov   = prometheus.NewDesc("modmirror_blobs_unproven", "Always 0: a blob is checked before it is stored.", nil, nil)
	descUnprovB  = prometheus.NewDesc("modmirror_blobs_unproven_bytes", "Always 0: a blob is checked before it is stored.", nil, nil)
	descHeld     = prometheus.NewDesc("modmirror_blobs_held_leaves", "Number of catalog changes up to which this node stores all blobs.", nil, nil)
	descProblems = prometheus.NewDesc("modmirror_problems", "Lasting faults that this node knows of. modmirror status describes them.", []string{"kind"}, nil)
)

func (nodeMetrics) Describe(to chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{descMissing, descBytes, descOldest, descUnprov, descUnprovB, descHeld, descProblems} {
		to <- d
	}
}

func (c nodeMetrics) Collect(to chan<- prometheus.Metric) {
	p, oldest := c.n.mirror.Keeper().Progress(), 0.0
	if p.Missing > 0 {
		oldest = time.Since(p.Since).Seconds()
	}
	for d, v := range map[*prometheus.Desc]float64{
		descMissing: float64(p.Missing),
		descBytes:   float64(p.Bytes),
		descOldest:  oldest,
		descUnprov:  0,
		descUnprovB: 0,
		descHeld:    float64(p.Watermark),
	} {
		to <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, v)
	}
	counts := map[string]float64{"outdated": 0}
	if c.n.cluster.Freshness.Err() != nil { // not in the list: the status reports it as "not ready"
		counts["outdated"]++
	}
	for _, p := range c.n.reporter.problems(context.Background()) {
		counts[p.Kind]++
	}
	for kind, count := range counts {
		to <- prometheus.MustNewConstMetric(descProblems, prometheus.GaugeValue, count, kind)
	}
}
