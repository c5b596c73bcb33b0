package gate

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/report/trace"
)

// stageOf has the label of modmirror_mirror_ingest_seconds for each step that it counts.
var stageOf = map[trace.Kind]string{
	trace.SumDB:    "record",
	trace.Upstream: "download",
	trace.Git:      "download",
	trace.Node:     "download", // an edge waits for its primary mirror
	trace.Pull:     "download",
	trace.Verify:   "check",
	trace.Store:    "store",
	trace.Copy:     "publish",
	trace.Commit:   "publish",
}

func (g *Gate) registerMetrics(reg prometheus.Registerer) error {
	var set metric.Set
	g.stageSeconds = set.HistogramVec("modmirror_mirror_ingest_seconds", "Time of each stage of an ingest.",
		[]float64{.001, .005, .02, .1, .5, 2, 10, 60, 300}, "stage")
	for _, stage := range stageOf {
		g.stageSeconds.WithLabelValues(stage)
	}

	g.peerBytes = set.Counter("modmirror_mirror_peer_bytes_total", "Bytes of verified blobs received from other nodes.")
	return set.Register(reg)
}

// measure returns the context for an ingest, or for a part of one. The caller must call end, which
// adds the steps in that context to the metric.
func (g *Gate) measure(ctx context.Context) (_ context.Context, end func()) {
	ingestCtx, ingest := trace.Branch(ctx)
	waiting := trace.Follow(ctx, ingest)

	return ingestCtx, func() {
		waiting.End()

		stages := map[string]time.Duration{}
		for _, step := range ingest.Stages(time.Now()) {
			if stage, ok := stageOf[step.Kind]; ok {
				stages[stage] += step.Took
			}
		}

		// A download that ends during the checksum lookup causes no wait, but must count towards the mean.
		_, isChecked := stages["check"]
		if _, hasWaited := stages["download"]; isChecked && !hasWaited {
			stages["download"] = 0
		}

		for stage, took := range stages {
			g.stageSeconds.WithLabelValues(stage).Observe(took.Seconds())
		}
	}
}
