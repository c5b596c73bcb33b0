package tend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/report/problem"
	"modmirror/replicate/backup/continuous"
)

// Status describes the running or last scrub of the bucket on one node.
type Status struct {
	Asked    bool      `json:"asked"`         // a scrub requested by an operator is still running
	Complete bool      `json:"complete"`      // the scrub finished, so the counts are final
	Done     time.Time `json:"done,omitzero"` // when the last scrub known to this node finished
	Listed   int       `json:"listed"`        // number of blobs found by listing the bucket
	Read     int       `json:"read"`          // number of blobs downloaded for verification
	Found    int       `json:"found"`         // number of versions with a missing or damaged blob
	// Unrepaired is the number of catalog changes whose blobs still need to be uploaded again. It
	// includes losses that this scrub did not discover.
	Unrepaired int64  `json:"unrepaired"`
	Error      string `json:"error,omitzero"` // why a scrub requested by an operator failed
	// LostHistory means that objects in log/ or catalog/ were lost, and some restore points with them.
	LostHistory bool `json:"lostHistory,omitzero"`
}

// Status returns the state of the scrub without contacting the bucket.
func (mt *Maintainer) Status(ctx context.Context) *Status {
	mt.mu.Lock()
	st, lostTo := mt.scrubStatus, mt.lostEndSeq
	st.Asked = mt.scrubRequested.Load()
	mt.mu.Unlock()

	// The error can be ignored here, because the catalog logs any damage that it finds.
	p, _ := mt.config.Replica.Bucket.Progress(ctx, mt.config.Bucket.String())
	// When too many blobs are lost to list in p.Missing, the catalog rewinds the upload position
	// p.Seq instead. Count the rewound changes as unrepaired too.
	st.Unrepaired = int64(len(p.Missing)) + max(lostTo-p.Seq, 0)
	return &st
}

func (mt *Maintainer) updateStatus(f func(*Status)) {
	mt.mu.Lock()
	defer mt.mu.Unlock()
	f(&mt.scrubStatus)
	if !mt.scrubStatus.Done.IsZero() {
		mt.metrics.scrubbed.Set(float64(mt.scrubStatus.Done.Unix()))
	}
}

// A job identifies one of the leader's background tasks.
type job int

const (
	jobErase job = iota
	jobSweep
	jobScrub
)

var failureMessages = [...]string{
	jobErase: "removed or evicted zips are not erased in the bucket yet",
	jobSweep: "the trash of the bucket cannot be swept",
	jobScrub: "the scrub of the bucket is failing",
}

// failingLimit is how long a job must keep failing before it is reported as a problem.
const failingLimit = 30 * time.Second

type failure struct {
	err   error
	since time.Time
}

// recordResult records the result of a job, and logs the error if the job was not already failing.
func (mt *Maintainer) recordResult(j job, err error) {
	mt.mu.Lock()
	defer mt.mu.Unlock()
	f := &mt.failures[j]
	switch {
	case err == nil || errors.Is(err, errInterrupted) || errors.Is(err, context.Canceled):
		*f = failure{}
	case f.err == nil:
		*f = failure{err: err, since: time.Now()}
		mt.config.Log.Info(failureMessages[j], "err", err)
	default:
		f.err = err
	}
}

// Problems adds a problem for each job that keeps failing. Only the leader reports any, and the
// messages never contain module paths. Two problems are left to package continuous to report: that
// another cluster owns the bucket, and that lost blobs cannot be uploaded again.
func (mt *Maintainer) Problems(l *problem.List) {
	mt.mu.Lock()
	defer mt.mu.Unlock()
	for j, f := range mt.failures {
		if f.err == nil || isNotOwner(f.err) || time.Since(f.since) < failingLimit {
			continue
		}
		if errors.Is(f.err, artifact.ErrDamaged) { // the error text may reveal a private module path
			l.Add(problem.Bucket, fmt.Sprintf("%s: the catalog or an object is damaged", failureMessages[j]),
				"see the leader's log")
		} else {
			l.Add(problem.Bucket, fmt.Sprintf("%s: %v", failureMessages[j], f.err), "")
		}
	}
}

func isNotOwner(err error) bool {
	return errors.Is(err, continuous.ErrForeign) || errors.Is(err, continuous.ErrUnclaimed)
}

type metrics struct {
	lost, erased prometheus.Counter
	scrubbed     prometheus.Gauge
}

func newMetrics(r prometheus.Registerer) metrics {
	var set metric.Set
	m := metrics{
		lost: set.Counter("modmirror_bucket_lost_versions_total",
			"Versions with a confirmed blob that this node found lost or damaged in the bucket."),
		erased: set.Counter("modmirror_bucket_erased_zips_total",
			"Removed and evicted zips that this node has moved to the trash of the bucket."),
		scrubbed: set.Gauge("modmirror_bucket_scrub_timestamp_seconds",
			"End of the last scrub of the bucket that this node knows of, or 0."),
	}

	set.MustRegister(r)
	return m
}
