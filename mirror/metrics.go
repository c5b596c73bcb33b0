package mirror

import (
	"net/http"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/metric"
)

// class is the kind of a request, for metrics and logs.
type class uint8

const (
	classBad class = iota
	classInfo
	classMod
	classZip
	classList
	classLatest
	classQuery
	classSumDB
	classPage
	classIndex
	classEvents
	classUpload
	classWarm
	numClass
)

var classNames = [numClass]string{
	"bad", "info", "mod", "zip", "list", "latest", "query", "sumdb", "page", "index", "events", "upload", "warm",
}

func (c class) String() string { return classNames[c] }

// isFromGoCommand reports whether the request belongs to the GOPROXY or checksum database protocol.
func (c class) isFromGoCommand() bool { return classInfo <= c && c <= classSumDB }

func classOf(req artifact.Request) class {
	switch {
	case req.Op == artifact.OpList:
		return classList
	case req.Op == artifact.OpLatest:
		return classLatest
	case req.Op == artifact.OpQuery:
		return classQuery
	case req.Kind == artifact.Info:
		return classInfo
	case req.Kind == artifact.Mod:
		return classMod
	}
	return classZip
}

// outcomeOf derives the outcome of a request from its HTTP status alone.
func outcomeOf(status int) artifact.Outcome {
	switch {
	case status >= http.StatusInternalServerError:
		return artifact.OutcomeError
	case status == http.StatusNotFound:
		return artifact.OutcomeMiss
	case status >= http.StatusBadRequest:
		return artifact.OutcomeRefused
	}
	return artifact.OutcomeHit
}

// codes lists the HTTP statuses that get their own metric label. The rest are counted as "other".
var codes = [...]int{200, 201, 206, 304, 400, 401, 403, 404, 405, 409, 413, 416, 429, 500, 502, 503, 504}

// Traffic counts requests. Background work reads it to yield to clients. It keeps each Prometheus
// series in an array, to avoid the cost of looking it up by its labels on every request.
type Traffic struct {
	requests    *prometheus.CounterVec
	counters    [numClass][artifact.NumOutcomes][len(codes) + 1]atomic.Pointer[prometheus.Counter]
	bytes       [numClass]prometheus.Counter
	seconds     [numClass][artifact.NumOutcomes]prometheus.Observer
	inFlight    prometheus.Gauge
	uncommitted prometheus.Counter

	serving      atomic.Int64  // number of requests in progress, excluding streams
	answered     atomic.Uint64 // number of completed requests, excluding probes and pages
	hits, misses atomic.Int64  // the two parts of [Counts.HitRate], since the start

	public, private tally
	outage          atomic.Pointer[func(modulePath string) bool] // see SetOutage
}

// NewTraffic registers the metrics with reg, which may be nil. It fails if another Mirror has
// already registered there.
func NewTraffic(reg prometheus.Registerer) (*Traffic, error) {
	var set metric.Set
	m := &Traffic{
		inFlight: set.Gauge("modmirror_mirror_requests_in_flight", "Requests in progress."),
		requests: set.CounterVec("modmirror_mirror_requests_total",
			"Client requests, by class, outcome and HTTP status.", "class", "outcome", "code"),
		uncommitted: set.Counter("modmirror_mirror_uncommitted_answers_total",
			"Verified artifacts that were served uncommitted because there was no quorum."),
	}

	bytes := set.CounterVec("modmirror_mirror_response_bytes_total", "Bytes of response bodies sent.", "class")
	seconds := set.HistogramVec("modmirror_mirror_request_seconds", "Time from the request to the end of the response.",
		[]float64{.0001, .0005, .002, .01, .05, .2, 1, 5, 20, 60, 300}, "class", "outcome")
	for c := range numClass {
		m.bytes[c] = bytes.WithLabelValues(c.String())
		for o := range artifact.NumOutcomes {
			m.seconds[c][o] = seconds.WithLabelValues(c.String(), o.String())
		}
	}

	return m, set.Register(reg)
}

// registerCaches registers a gauge for the size of each cache.
func registerCaches(reg prometheus.Registerer, sizes ...map[string]func() int64) {
	var set metric.Set
	for _, caches := range sizes {
		for name, size := range caches {
			set.Labels = prometheus.Labels{"cache": name}
			set.GaugeFunc("modmirror_mirror_cache_bytes", "Bytes of memory that each cache uses.",
				func() float64 { return float64(size()) })
		}
	}
	set.MustRegister(reg)
}

// observe counts one answered request.
func (m *Traffic) observe(c class, o artifact.Outcome, status int, sent int64, took time.Duration) {
	if c.isFromGoCommand() || c == classWarm {
		m.answered.Add(1)
	}

	m.bytes[c].Add(float64(sent))
	if c != classWarm { // this class includes zips, which alerts on latency leave out by their class
		m.seconds[c][o].Observe(took.Seconds())
	}

	m.requestCounter(c, o, status).Inc()
}

// requestCounter returns the counter with the given labels, and creates it on first use.
func (m *Traffic) requestCounter(c class, o artifact.Outcome, status int) prometheus.Counter {
	// An unlisted status yields -1, and so uses the counter at index 0.
	i := slices.Index(codes[:], status)
	p := &m.counters[c][o][i+1]
	counter := p.Load()
	if counter == nil {
		label := "other"
		if i >= 0 {
			label = strconv.Itoa(status)
		}
		counter = new(m.requests.WithLabelValues(c.String(), o.String(), label))
		p.Store(counter)
	}
	return *counter
}

// Answered returns how many requests from go commands have been answered so far. Health checks and
// web pages are not counted.
func (m *Traffic) Answered() uint64 { return m.answered.Load() }

// Hits returns how many requests were served from storage, and how many needed a fetch.
func (m *Traffic) Hits() (hits, misses int64) { return m.hits.Load(), m.misses.Load() }

// Busy reports whether a request is being answered.
func (m *Traffic) Busy() bool { return m.serving.Load() > 0 }
