package gate

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// stage is a step whose time is measured.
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

// stages measures how long the steps take.
type stages [numStage]prometheus.Observer

func (g *Gate) register(reg prometheus.Registerer) error {
	const ns, sub = "modmirror", "mirror"
	seconds := prometheus.NewHistogramVec(prometheus.HistogramOpts{Namespace: ns, Subsystem: sub, Name: "ingest_seconds",
		Help: "Time of each stage of an ingest.", Buckets: []float64{.001, .005, .02, .1, .5, 2, 10, 60, 300}}, []string{"stage"})
	for i, name := range stageNames {
		g.stages[i] = seconds.WithLabelValues(name)
	}
	g.peerBytes = prometheus.NewCounter(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: "peer_bytes_total",
		Help: "Bytes of verified blobs received from other nodes."})
	if reg == nil {
		return nil
	}
	return errors.Join(reg.Register(seconds), reg.Register(g.peerBytes))
}

// done records the time of a stage that began at start, and returns the start of the next.
func (s *stages) done(of stage, start time.Time) time.Time {
	now := time.Now()
	s[of].Observe(now.Sub(start).Seconds())
	return now
}
