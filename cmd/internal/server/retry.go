package server

import (
	"errors"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/retry"
	"modmirror/replicate/cluster"
)

// clientRetries decides which errors cause a client's request to be retried. The code that contacts
// another host, such as an upstream, marks its own errors as temporary. This type also recognizes
// temporary cluster failures, such as a lost quorum, which requires a view of the whole node.
type clientRetries struct {
	n        *storeLayer
	repeated prometheus.Counter

	mu sync.Mutex // guards the fields below
	// seq is the catalog's sequence number when the current series of cluster failures began.
	seq int64
	// since and last are the times of the first and the most recent failure in that series.
	since, last time.Time
}

// newRetryLoop returns the loop that retries client requests after temporary failures.
func newRetryLoop(n *storeLayer) retry.Loop {
	var set metric.Set
	r := &clientRetries{
		n: n,
		repeated: set.Counter("modmirror_retried_requests_total",
			"Requests of clients that met a passing fault of another host, and were repeated."),
	}
	set.MustRegister(n.metrics)

	limits := n.config.Limits
	return retry.Loop{Window: limits.RetryFor, Limit: limits.ClientWait, Judge: r.classify, BeforePause: r.count}
}

func (r *clientRetries) count(_ error, attempts int) {
	if attempts == 1 {
		r.repeated.Inc()
	}
}

// classify implements [retry.Loop.Judge]. It returns nil if the request should not be retried.
func (r *clientRetries) classify(err error) *retry.Fault {
	fault := retry.Of(err)
	if fault == nil && !errors.Is(err, artifact.ErrNoQuorum) && !errors.Is(err, cluster.ErrNoFetcher) {
		return nil
	}

	loss := r.n.cluster.QuorumLoss()
	switch {
	case loss.Own && !retry.IsIsolated(err):
		// Only this node seems to be cut off. Fail fast, so that a load balancer tries another
		// node.
		return nil
	case fault != nil:
		return fault
	case r.n.checkWritable() != nil:
		// This node cannot write to its own disk, so waiting for the cluster would not help.
		return nil
	case !loss.Since.IsZero():
		return &retry.Fault{Err: err, Since: loss.Since}
	}
	return &retry.Fault{Err: err, Since: r.failingSince()}
}

// failingSince returns the time since which requests have been failing because of the cluster,
// although this node still sees a leader. For example, the leader may have failed without this node
// noticing, the other nodes' disks may be full, or no node may be able to fetch. Any new commit
// restarts the clock. failingSince also records the current failure, so call it only after a
// failure.
func (r *clientRetries) failingSince() time.Time {
	const forgetAfter = 10 * time.Minute
	seq, _ := r.n.replica.Catalog.Root()
	now := time.Now()

	r.mu.Lock()
	defer r.mu.Unlock()
	if seq != r.seq || now.Sub(r.last) > forgetAfter {
		r.seq = seq
		r.since = now
	}
	r.last = now
	return r.since
}
