package sumdb

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/metric"
)

// metrics holds the metrics of one database. Label values come from fixed sets, except for the
// database's name.
type metrics struct {
	metric.Set

	requests     *prometheus.CounterVec   // requests to sources, by class and outcome
	seconds      *prometheus.HistogramVec // duration of requests to sources, by class
	records      *prometheus.CounterVec   // lookups, by origin of the record or kind of failure
	served       *prometheus.CounterVec   // answers to clients, by class and status
	checkedHeads *prometheus.CounterVec   // heads checked, by outcome
	badTiles     prometheus.Counter
	badPeers     prometheus.Counter
	damaged      prometheus.Counter
	repaired     prometheus.Counter
	badRecords   prometheus.Counter
	extraLines   prometheus.Counter
	forks        prometheus.Counter
	advances     prometheus.Counter
	rollbacks    prometheus.Counter
	behind       prometheus.Gauge
	size         prometheus.Gauge

	// servedOK caches the served counter for status 200 for each request class. The map is never
	// modified after construction.
	servedOK map[string]prometheus.Counter
}

// newMetrics declares the metrics of a database. cached returns the size of its in-memory caches,
// in bytes. checked returns when a source last confirmed the committed head; it is nil if the node
// never contacts a source.
func newMetrics(database string, cached func() int64, checked func() time.Time) *metrics {
	m := new(metrics)
	m.Labels = prometheus.Labels{"database": database}

	m.requests = m.CounterVec("modmirror_sumdb_source_requests_total",
		"Requests to sources of the checksum database.", "class", "outcome")
	m.records = m.CounterVec("modmirror_sumdb_records_total", "Record lookups, by source or kind of failure.",
		"outcome")
	m.served = m.CounterVec("modmirror_sumdb_answers_total", "Responses to clients.", "class", "status")
	m.checkedHeads = m.CounterVec("modmirror_sumdb_heads_checked_total",
		"Signed tree heads checked for consistency in the background.", "outcome")
	m.seconds = m.HistogramVec("modmirror_sumdb_source_seconds", "Duration of requests to sources.",
		prometheus.ExponentialBuckets(0.002, 3, 10), "class")

	m.badTiles = m.Counter("modmirror_sumdb_bad_tiles_total",
		"Reads of tiles whose hashes did not match the signed tree head.")
	m.badPeers = m.Counter("modmirror_sumdb_bad_peer_tiles_total",
		"Reads of tiles from other nodes whose hashes did not match the signed tree head.")
	m.damaged = m.Counter("modmirror_sumdb_damaged_tiles_total",
		"Stored tiles that the scrub found damaged. Check the disk.")
	m.repaired = m.Counter("modmirror_sumdb_healed_tiles_total", "Damaged tiles that were repaired.")
	m.badRecords = m.Counter("modmirror_sumdb_bad_records_total",
		"Lookup responses that were malformed or did not verify.")
	m.extraLines = m.Counter("modmirror_sumdb_unknown_head_lines_total",
		"Signed tree heads with lines that this version does not know.")
	m.forks = m.Counter("modmirror_sumdb_forks_total", "Pairs of signed tree heads that contradict each other.")
	m.advances = m.Counter("modmirror_sumdb_head_advances_total", "Times that the committed tree head moved.")
	m.rollbacks = m.Counter("modmirror_sumdb_head_older_total",
		"Times that all sources had an older tree head than the committed one.")

	m.behind = m.Gauge("modmirror_sumdb_tiles_behind",
		"Committed changes whose tiles this node does not store yet, as far as it knows.")
	m.size = m.Gauge("modmirror_sumdb_head_records",
		"Records in the newest tree head that this node saw committed.")
	m.GaugeFunc("modmirror_sumdb_cache_bytes", "Bytes of memory that records, heads and tiles use.",
		func() float64 { return float64(cached()) })
	if checked != nil {
		m.GaugeFunc("modmirror_sumdb_head_checked_timestamp_seconds",
			"When a source last confirmed the committed tree head. Until one has, the start time of this node.",
			func() float64 { return metric.Timestamp(checked()) })
	}

	m.servedOK = make(map[string]prometheus.Counter)
	for _, class := range []string{"supported", "latest", "lookup", "tile"} {
		m.servedOK[class] = m.served.WithLabelValues(class, "200")
	}
	return m
}

func (m *metrics) countRequest(s *source, path string, err error, d time.Duration) {
	class := string(classOf(path))
	if s.peer {
		class = "peer"
	}
	m.requests.WithLabelValues(class, outcome(err)).Inc()
	m.seconds.WithLabelValues(class).Observe(d.Seconds())
}

func (m *metrics) countAnswer(class string, status int) {
	if c := m.servedOK[class]; c != nil && status == http.StatusOK {
		c.Inc()
		return
	}
	m.served.WithLabelValues(class, strconv.Itoa(status)).Inc()
}

func (m *metrics) countLookup(origin string, err error) {
	if err != nil {
		origin = outcome(err)
	}
	m.records.WithLabelValues(origin).Inc()
}

func (m *metrics) headChecked(outcome string) { m.checkedHeads.WithLabelValues(outcome).Inc() }

// outcome maps err to one of a fixed set of label values.
func outcome(err error) string {
	for _, o := range []struct {
		err  error
		word string
	}{
		{artifact.ErrPolicy, "policy"},
		{artifact.ErrVerification, "refused"},
		{artifact.ErrMalformed, "malformed"},
		{context.DeadlineExceeded, "timeout"},
		{context.Canceled, "canceled"},
		{artifact.ErrUnavailable, "unavailable"},
		{fs.ErrNotExist, "absent"},
	} {
		if errors.Is(err, o.err) {
			return o.word
		}
	}

	if err != nil {
		return "failed"
	}
	return "ok"
}
