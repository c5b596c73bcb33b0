// Package witness collects cosignatures on the checkpoints of a log (c2sp.org/tlog-witness).
//
// A witness remembers the newest checkpoint of each log. It cosigns another one only with a proof
// that the new tree contains the old one:
//
//	POST /add-checkpoint
//
//	old 5
//	(the consistency proof from 5 to 8 records, one base64 hash per line)
//
//	sum.example.com
//	8
//	(the root hash)
//
//	— sum.example.com (the signature of the log)
//
// The witness responds with a signature line (c2sp.org/tlog-cosignature). If "old" is not the size
// of its newest checkpoint, it responds with status 409 and the correct size.
//
// This package verifies every cosignature, but does not check its timestamp, and a witness does not
// sign its refusals. So only TLS protects against replayed cosignatures and forged refusals.
//
// The subpackage witnesstest provides a fake witness for tests.
package witness

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact/checkpoint"
	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/report/metric"
)

// Config configures a [Group].
type Config struct {
	Witnesses []Spec                // from ParseSpecs; may be empty
	Transport http.RoundTripper     // if nil, the group creates its own
	UserAgent string                // if empty, no User-Agent header is sent
	Log       *slog.Logger          // if nil, nothing is logged
	Metrics   prometheus.Registerer // may be nil
}

// Group is a fixed set of witnesses. It is safe for concurrent use.
type Group struct {
	members   []member // sorted by key
	client    *http.Client
	closeIdle func()
	userAgent string
	log       *slog.Logger
	metrics   *metrics

	ctx     context.Context // cancelled by Close
	cancel  context.CancelFunc
	workers sync.WaitGroup

	mu     sync.Mutex
	queues map[queueID]*queue // guarded by mu
}

// member is one witness of a group.
type member struct {
	Spec
	note.Verifier
}

// New returns a Group, without contacting any witness. It panics if a key is invalid; use
// [ParseSpecs] to validate the keys first.
func New(cfg Config) *Group {
	g := &Group{
		client: &http.Client{
			Transport:     egress.Checked(cfg.Transport),
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		},
		closeIdle: func() {},
		userAgent: cfg.UserAgent,
		log:       cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)),
		metrics:   newMetrics(cfg.Metrics),
		queues:    map[queueID]*queue{},
	}

	if cfg.Transport == nil {
		// Use HTTP/1.1, which closes the connection when a request times out. A dead connection is
		// then never reused.
		transport := egress.NewTransport(egress.Options{HTTP1: true})
		g.client.Transport = egress.Checked(transport)
		g.closeIdle = transport.CloseIdleConnections
	}

	for i, spec := range cfg.Witnesses {
		v, err := checkpoint.NewWitnessVerifier(spec.Key)
		if err != nil {
			panic(fmt.Sprintf("witness %d: %v", i+1, err))
		}
		g.members = append(g.members, member{Spec: spec, Verifier: v})

		// Create the counters now, so that they are exported before their first increment.
		for _, o := range []outcome{signed, stale, ahead, refused, invalid, unavailable} {
			g.metrics.requests.WithLabelValues(v.Name(), string(o))
		}
	}
	slices.SortFunc(g.members, func(a, b member) int { return strings.Compare(a.Key, b.Key) })

	g.ctx, g.cancel = context.WithCancel(context.Background())
	return g
}

type metrics struct {
	metric.Set
	requests *prometheus.CounterVec
}

// newMetrics registers a group's counters, or reuses those that an earlier group registered.
func newMetrics(r prometheus.Registerer) *metrics {
	m := new(metrics)
	m.requests = m.CounterVec("modmirror_own_sumdb_witness_requests_total",
		"Requests for a cosignature, by witness and outcome.", "witness", "outcome")
	return metric.Share(r, m)
}

// Close cancels all requests and waits for them. Once it returns, there are no further calls to
// [Request.Prove].
func (g *Group) Close() {
	// Cancel under the lock, so that enqueue cannot start a worker once we are waiting for them.
	g.mu.Lock()
	g.cancel()
	g.mu.Unlock()

	g.workers.Wait()
	g.closeIdle()
}

// Keys returns the sorted keys of the witnesses.
func (g *Group) Keys() []string {
	var keys []string
	for _, m := range g.members {
		keys = append(keys, m.Key)
	}
	return keys
}
