package server

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/retry"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
)

// clientRetries decides which errors cause a client's request to be retried. The code that contacts
// another host, such as an upstream, marks its own errors as temporary. This type also recognizes
// temporary cluster failures, such as a lost quorum, which requires a view of the whole node.
//
// A partitioned node waits like any other, because its clients may have no other node. Only a load
// balancer knows whether they have. It learns of the partition from /readyz?writes, or from the
// response header Modmirror-Quorum.
type clientRetries struct {
	replica       *replicate.Node
	brake         *retry.Brake
	checkWritable func() error
	repeated      prometheus.Counter

	mu sync.Mutex // guards the fields below
	// seq and leaders are the catalog's sequence number and the number of leader changes when the
	// current series of cluster failures began.
	seq, leaders int64
	// since and last are the times of the first and the most recent failure in that series.
	since, last time.Time
}

// newRetryLoop returns the loop that retries client requests after temporary failures.
func newRetryLoop(n *Node) retry.Loop {
	var set metric.Set
	r := &clientRetries{
		replica:       n.replica,
		brake:         &n.sources.brake,
		checkWritable: n.checkWritable,
		repeated: set.Counter("modmirror_retried_requests_total",
			"Client requests that were retried after a transient error from another host."),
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
	if r.replica.Histories.Err() != nil { // waiting does not help, but another node may
		return nil
	}
	if fault := retry.Of(err); fault != nil {
		return r.brake.Extend(fault)
	}

	isOutage := errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded)
	if !isOutage || r.checkWritable() != nil { // the cluster cannot repair this node's disk
		return nil
	}

	// A partition can break any step that involves a peer, so without a quorum every outage counts.
	since := r.replica.QuorumLost()
	if since.IsZero() {
		if !isClusterFailure(err) {
			return nil
		}
		since = r.failingSince()
	}
	return &retry.Fault{Err: err, Since: since, Grace: r.replica.ElectionTime()}
}

// isClusterFailure reports whether err can end as soon as the nodes reach each other again.
func isClusterFailure(err error) bool {
	return errors.Is(err, artifact.ErrNoQuorum) || errors.Is(err, replicate.ErrTooFewAcks) ||
		errors.Is(err, cluster.ErrNoFetcher) || errors.As(err, new(interface{ Outdated() }))
}

// failingSince returns the time since which requests have been failing because of the cluster,
// although this node still sees a leader. For example, the leader may have failed without this node
// noticing, the other nodes' disks may be full, or no node may be able to fetch. A new commit or
// leader restarts the clock. failingSince also records the current failure, so call it only after a
// failure.
func (r *clientRetries) failingSince() time.Time {
	const forgetAfter = 10 * time.Minute
	seq, _ := r.replica.Catalog.Root()
	_, leaders, _ := r.replica.Leader()
	now := time.Now()

	r.mu.Lock()
	defer r.mu.Unlock()
	if seq != r.seq || leaders != r.leaders || now.Sub(r.last) > forgetAfter {
		r.seq, r.leaders = seq, leaders
		r.since = now
	}
	r.last = now
	return r.since
}
