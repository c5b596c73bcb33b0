package mirror

import (
	"strconv"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/gate"
)

// class says what kind of thing a request asked for, for metrics and logs.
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
	numClass
)

var classNames = [numClass]string{"bad", "info", "mod", "zip", "list", "latest", "query", "sumdb", "page", "index", "events"}

func (c class) String() string { return classNames[c] }

// outcome says how an answer came about.
type outcome uint8

const (
	outcomeHit     outcome = iota // from what is held
	outcomeFetched                // this request caused the fetch
	outcomeJoined                 // another request had caused it
	outcomeStale                  // an older answer, because there was no newer one or not yet
	outcomeMiss                   // there is no such thing
	outcomeRefused                // a failed check, policy, or a request that makes no sense
	outcomeError                  // could not be answered
	outcomeGone                   // the client left before
	numOutcome
)

var outcomeNames = [numOutcome]string{"hit", "fetched", "joined", "stale", "miss", "refused", "error", "gone"}

func (o outcome) String() string { return outcomeNames[o] }

// codes are the statuses that have a series of their own.
var codes = [...]int{200, 206, 304, 400, 401, 403, 404, 405, 416, 429, 500, 502, 503, 504}

// metrics holds the series of one Mirror. Label sets are constant and small, and the counters of requests are looked
// up once: a warm request must not pay for hashing labels.
type metrics struct {
	requests *prometheus.CounterVec // class, outcome, code
	counters [numClass][numOutcome][len(codes) + 1]atomic.Pointer[prometheus.Counter]
	bytes    [numClass]prometheus.Counter
	seconds  [numClass][numOutcome]prometheus.Observer
	inFlight prometheus.Gauge
	failures *prometheus.CounterVec // reason
	sources  *prometheus.CounterVec // reason, match
	stale    *prometheus.CounterVec // class
	ahead    aheadEnds

	pulls  [2]prometheus.Counter // failed, done
	passed prometheus.Counter

	answered atomic.Uint64 // requests of go commands, for Importer.yield; probes and pages do not count
}

func newMetrics(reg prometheus.Registerer) (*metrics, error) {
	const ns, sub = "modmirror", "mirror"
	m := &metrics{
		requests: prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: "requests_total",
			Help: "Client requests, by class, outcome and HTTP status."}, []string{"class", "outcome", "code"}),
		inFlight: prometheus.NewGauge(prometheus.GaugeOpts{Namespace: ns, Subsystem: sub, Name: "requests_in_flight",
			Help: "Requests being answered."}),
		failures: prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: "verification_failures_total",
			Help: "Artifacts that failed verification. The log has the details."}, []string{"reason"}),
		stale: prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: "stale_answers_total",
			Help: "Lists and @latest answered with an older state because the upstream did not answer."}, []string{"class"}),
	}
	bytes := prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: "response_bytes_total",
		Help: "Bytes of bodies sent."}, []string{"class"})
	seconds := prometheus.NewHistogramVec(prometheus.HistogramOpts{Namespace: ns, Subsystem: sub, Name: "request_seconds",
		Help:    "Time from the request to the end of the answer.",
		Buckets: []float64{.0001, .0005, .002, .01, .05, .2, 1, 5, 20, 60, 300}}, []string{"class", "outcome"})
	for c := range numClass {
		m.bytes[c] = bytes.WithLabelValues(c.String())
		for o := range numOutcome {
			m.seconds[c][o] = seconds.WithLabelValues(c.String(), o.String())
		}
	}
	ahead := prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: "look_ahead_total",
		Help: "Infos, go.mod files and zips queued for look-ahead, by result. A fetched file is later also counted as useful or useless."}, []string{"end"})
	for end, name := range aheadNames {
		m.ahead[end] = ahead.WithLabelValues(name)
	}
	more := append(m.newPeerMetrics(ns, sub), m.newSourceMetrics(ns, sub))
	for _, reason := range []string{gate.FailSum, gate.FailContent, gate.FailRecord, gate.FailConflict, gate.FailPeer, gate.FailOther} {
		m.failures.WithLabelValues(reason)
	}
	if reg == nil {
		return m, nil
	}
	for _, c := range append(more, m.requests, m.inFlight, m.failures, m.stale, bytes, seconds, ahead) {
		if err := reg.Register(c); err != nil {
			return nil, err
		}
	}
	return m, nil
}

// cacheBytes tells how much memory each cache takes, by its name.
type cacheBytes map[string]func() (entries int, bytes int64)

var cacheBytesDesc = prometheus.NewDesc("modmirror_mirror_cache_bytes", "Bytes that each cache takes in memory.", []string{"cache"}, nil)

func (c cacheBytes) Describe(to chan<- *prometheus.Desc) { to <- cacheBytesDesc }

func (c cacheBytes) Collect(to chan<- prometheus.Metric) {
	for name, size := range c {
		_, bytes := size()
		to <- prometheus.MustNewConstMetric(cacheBytesDesc, prometheus.GaugeValue, float64(bytes), name)
	}
}

// newPeerMetrics makes the series that a node among others has.
func (m *metrics) newPeerMetrics(ns, sub string) []prometheus.Collector {
	m.passed = prometheus.NewCounter(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: "uncommitted_answers_total",
		Help: "Verified artifacts that were served uncommitted because there was no quorum."})
	pulls := prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: "pulls_total",
		Help: "Blobs pulled from other nodes, by outcome."}, []string{"outcome"})
	m.pulls = [2]prometheus.Counter{pulls.WithLabelValues("failed"), pulls.WithLabelValues("done")}
	return []prometheus.Collector{m.passed, pulls}
}

// newSourceMetrics makes the series about the sources of private modules.
func (m *metrics) newSourceMetrics(ns, sub string) prometheus.Collector {
	m.sources = prometheus.NewCounterVec(prometheus.CounterOpts{Namespace: ns, Subsystem: sub, Name: "private_source_failures_total",
		Help: "Failed or refused requests to sources of private modules, by reason and pattern of the entry."}, []string{"reason", "match"})
	return m.sources
}

// pulled counts a pull.
func (m *metrics) pulled(err error) {
	if err != nil {
		m.pulls[0].Inc()
	} else {
		m.pulls[1].Inc()
	}
}

// observe counts one answered request.
func (m *metrics) observe(c class, o outcome, status int, sent int64, took time.Duration) {
	if classInfo <= c && c <= classSumDB {
		m.answered.Add(1)
	}
	m.bytes[c].Add(float64(sent))
	m.seconds[c][o].Observe(took.Seconds())
	i := len(codes)
	for j, code := range codes {
		if code == status {
			i = j
			break
		}
	}
	p := &m.counters[c][o][i]
	counter := p.Load()
	if counter == nil {
		label := "other"
		if i < len(codes) {
			label = strconv.Itoa(codes[i])
		}
		series := m.requests.WithLabelValues(c.String(), o.String(), label)
		counter = &series
		p.Store(counter)
	}
	(*counter).Inc()
}
