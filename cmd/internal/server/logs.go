package server

import (
	"context"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/report/logqueue"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/otlp"
)

// logHealth tracks errors and losses in the node's main log, access log and export of traces.
type logHealth struct {
	main   *logqueue.Health // the node's log on standard error
	access logqueue.Health
	traces *otlp.Exporter // nil without --otlp-endpoint
}

func newLogHealth(c config.Node, metrics prometheus.Registerer) *logHealth {
	h := &logHealth{main: new(logqueue.Health)}
	if c.Origin != nil && c.Origin.Log != nil {
		h.main = &c.Origin.Log.Health
	}
	if c.OTLP.IsOn() {
		h.traces = otlp.NewExporter()
	}

	var set metric.Set
	set.CounterFunc("modmirror_log_dropped_total",
		"Log lines dropped because the log collector or disk did not accept them.",
		func() float64 { return float64(h.main.Dropped()) })
	set.CounterFunc("modmirror_access_log_dropped_total",
		"Access log lines dropped because the file was too slow or could not be written.",
		func() float64 { return float64(h.access.Dropped()) })
	set.CounterFunc("modmirror_otlp_dropped_total",
		"Requests whose spans were dropped because the collector at --otlp-endpoint was too slow or did not accept them.",
		func() float64 { return float64(h.traces.Dropped()) })
	set.MustRegister(metrics)
	return h
}

func (h *logHealth) problems(_ context.Context, l *problem.List) {
	if err := h.main.Err(); err != nil {
		l.Add(problem.Log, fmt.Sprintf("the log %v", err),
			"check the program that reads the node's standard error, or the disk that it goes to")
	}
	if err := h.access.Err(); err != nil {
		l.Add(problem.Log, fmt.Sprintf("the access log %v", err),
			"check the disk of --access-log, or the program that reads it")
	}
	if h.traces.IsFailing() {
		l.Add(problem.Log, "traces cannot be exported", "check the collector at --otlp-endpoint; the node's log has the cause")
	}
}
