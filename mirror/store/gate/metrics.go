package gate

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/base/report/metric"
)

// stage is a step of [Gate.Ingest] whose duration is recorded in a metric.
type stage uint8

const (
	stageRecord stage = iota
	stageDownload
	stageCheck
	stageStore
	stagePublish
	numStage
)

var stageNames = [numStage]string{"record", "download", "check", "store", "publish"}

// stages holds one duration histogram for each stage.
type stages [numStage]prometheus.Observer

func (g *Gate) registerMetrics(reg prometheus.Registerer) error {
	var set metric.Set
	seconds := set.HistogramVec("modmirror_mirror_ingest_seconds", "Time of each stage of an ingest.",
		[]float64{.001, .005, .02, .1, .5, 2, 10, 60, 300}, "stage")
	for i, name := range stageNames {
		g.stages[i] = seconds.WithLabelValues(name)
	}

	g.peerBytes = set.Counter("modmirror_mirror_peer_bytes_total", "Bytes of verified blobs received from other nodes.")
	return set.Register(reg)
}

// observe records the duration of a stage. It returns the current time, for use as the start of the
// next stage.
func (s *stages) observe(finished stage, start time.Time) time.Time {
	now := time.Now()
	s[finished].Observe(now.Sub(start).Seconds())
	return now
}
