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

// A job identifies a background task. Only jobManualScrub also runs on followers.
type job int

const (
	jobErase job = iota
	jobSweep
	jobScrub
	jobManualScrub
)

var failureMessages = [...]string{
	jobErase:       "removed or evicted zips are not erased in the bucket yet",
	jobSweep:       "the trash of the bucket cannot be swept",
	jobScrub:       "the scrub of the bucket is failing",
	jobManualScrub: "the requested scrub of the bucket has failed",
}

// failingLimit is how long a job must keep failing before it is reported as a problem.
const failingLimit = 30 * time.Second

type failure struct {
	err         error
	since, last time.Time // the first and the latest failed attempt
	isOutage    bool      // the whole bucket was unreachable when a scrub failed
	isOver      bool      // that outage has ended, and a scrub is running again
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
		*f = failure{err: err, since: time.Now(), last: time.Now()}
		mt.config.Log.Info(failureMessages[j], "err", err)
	default:
		*f = failure{err: err, since: f.since, last: time.Now()}
	}
}

// recordScrub is like recordResult, and also finds out whether the cause is an outage.
func (mt *Maintainer) recordScrub(ctx context.Context, j job, err error) {
	mt.recordResult(j, err)
	if !errors.Is(err, artifact.ErrUnavailable) || continuous.IsReachable(ctx, mt.config.Bucket) {
		return
	}

	mt.mu.Lock()
	defer mt.mu.Unlock()
	mt.failures[j].isOutage = true
}

// endOutage stops reporting the scrubs that have failed in an outage. Their next attempt can take
// hours, and a short outage must not raise an alert meanwhile.
func (mt *Maintainer) endOutage() {
	mt.mu.Lock()
	defer mt.mu.Unlock()
	for j, f := range mt.failures {
		mt.failures[j].isOver = f.isOutage
	}
}

// Problems adds a problem for each job that keeps failing, and at once for a requested scrub. The
// messages never contain module paths. Two problems are left to package continuous to report: that
// another cluster owns the bucket, and that lost blobs cannot be uploaded again.
func (mt *Maintainer) Problems(l *problem.List) {
	mt.mu.Lock()
	defer mt.mu.Unlock()
	for j, f := range mt.failures {
		isManual := job(j) == jobManualScrub
		isDue := !f.isOver && (isManual || time.Since(f.since) >= failingLimit)
		if f.err == nil || isNotOwner(f.err) || !isDue {
			continue
		}

		cause, remedy := f.err.Error(), ""
		if errors.Is(f.err, artifact.ErrDamaged) { // the error text may reveal a private module path
			cause, remedy = "the catalog or an object is damaged", "see this node's log"
		} else if isManual {
			remedy = "fix the cause, and run modmirror scrub on this node again"
		}
		l.Add(problem.Bucket, fmt.Sprintf("%s: %s", failureMessages[j], cause), remedy)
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
