package continuous

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"modmirror/mirror/base/expiry"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/units"
	"modmirror/mirror/store/bucket"
)

// A job identifies one of the leader's background tasks.
type job int

const (
	jobCatalog job = iota
	jobBase
	jobBlobs
	jobTiles
	jobPrune
	jobLedger
)

// failureMessages holds the message to report when each job keeps failing.
var failureMessages = [...]string{
	jobCatalog: "the backup to the bucket has stopped",
	jobBase:    "a new copy of the catalog cannot be written to the bucket",
	jobBlobs:   "blobs cannot be uploaded to the bucket",
	jobTiles:   "tiles cannot be uploaded to the bucket",
	jobPrune:   "the history of the catalog in the bucket is incomplete, or cannot be pruned",
	jobLedger:  "the download history cannot be written to the bucket",
}

// A failure or delay is reported by [Writer.Problems] once it has lasted this long.
const (
	failingLimit = 30 * time.Second
	catalogLimit = time.Minute
	missingLimit = 5 * time.Minute
	backlogLimit = 30 * time.Minute
)

// health collects the results of the backup's background jobs since this node became the leader.
type health struct {
	log *slog.Logger

	mu    sync.Mutex
	state termState // guarded by mu
}

type termState struct {
	leaderSince time.Time // when this node became the leader; zero if it is not the leader
	// backedUpTo is the time up to which all commits have been backed up. It is zero until this
	// leader has completed a round.
	backedUpTo  time.Time
	failures    [len(failureMessages)]failure
	oldestRetry retry // the upload that has been failing for the longest time
}

// lag returns for how long this leader has not known the bucket to have all commits.
func (s termState) lag() time.Duration { return time.Since(cmp.Or(s.backedUpTo, s.leaderSince)) }

type failure struct {
	err   error
	since time.Time
}

func (h *health) update(f func(*termState)) {
	h.mu.Lock()
	defer h.mu.Unlock()
	f(&h.state)
}

func (h *health) read() termState {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.state
}

func (h *health) begin() {
	h.update(func(s *termState) { *s = termState{leaderSince: time.Now()} })
}

func (h *health) end()                       { h.update(func(s *termState) { *s = termState{} }) }
func (h *health) setBackedUpTo(at time.Time) { h.update(func(s *termState) { s.backedUpTo = at }) }
func (h *health) setOldestRetry(oldest retry) {
	h.update(func(s *termState) { s.oldestRetry = oldest })
}

// report records the result of running a job. It logs only when the job starts failing or recovers.
func (h *health) report(j job, err error) {
	var before error
	h.update(func(s *termState) {
		f := &s.failures[j]
		before = f.err
		f.err = err
		if before == nil {
			f.since = time.Now()
		}
	})

	switch {
	case err != nil && (before == nil || errors.Is(err, ErrForeign) != errors.Is(before, ErrForeign)):
		h.log.Warn(failureMessages[j], "err", err)
	case err == nil && before != nil:
		h.log.Info("the backup to the bucket has recovered from an error", "fault", failureMessages[j])
	}
}

// IsFailing reports whether this node leads, and its last attempt to back up the catalog has failed.
func (w *Writer) IsFailing() bool { return w.health.read().failures[jobCatalog].err != nil }

// Status is the state of a continuous backup, as seen by one node.
type Status struct {
	Address string `json:"address"`
	// Unconfirmed is the number of catalog changes whose blobs have yet to be uploaded and
	// verified.
	Unconfirmed int64 `json:"unconfirmed"`
	// Current is the time up to which all commits have been backed up. It is set only on the
	// leader.
	Current time.Time `json:"current,omitzero"`
	// Expiry is the end of this node's SAS. The caller of [Writer.Status] sets it.
	Expiry expiry.Date `json:"expiry,omitzero"`
}

// Status returns the state of the backup without contacting the bucket.
func (w *Writer) Status(ctx context.Context) Status {
	st := Status{Address: w.config.Bucket.String()}
	// The error can be ignored here, because the catalog logs any damage that it finds.
	p, _ := w.config.Replica.Bucket.Progress(ctx, st.Address)
	end, _ := w.config.Replica.Catalog.Root()
	st.Unconfirmed = max(end-p.Seq, 0) + int64(len(p.Missing))
	if s := w.health.read(); !s.leaderSince.IsZero() {
		st.Current = s.backedUpTo.UTC().Truncate(time.Second)
	}
	return st
}

// Problems adds each persistent problem with the backup. Only the leader reports any. The
// messages never contain module paths.
func (w *Writer) Problems(ctx context.Context, l *problem.List) {
	state := w.health.read()
	if state.leaderSince.IsZero() {
		return
	}
	if err := state.failures[jobCatalog].err; errors.Is(err, ErrForeign) {
		// An undecided second history is a problem of its own, which names both choices.
		remedy := ""
		if _, isUndecided := w.config.sighting(w.config.Bucket); !isUndecided && errors.As(err, new(conflict)) {
			remedy = "stop that cluster, and run modmirror bucket take-over"
		}
		l.Add(problem.BucketOwner, fmt.Sprintf("there is no backup: %v", err), remedy)
		return
	}
	if loss, open := w.config.unresolvedLoss(ctx); open {
		// Deferred, so that this problem is listed last.
		defer l.Add(problem.Bucket,
			fmt.Sprintf("at %s, the bucket had lost %s; the leader rewrites the data that the cluster still has",
				formatTime(loss.Time), loss.Reason),
			"find the cause, such as a lifecycle rule, and then run modmirror scrub")
	}

	for j, f := range state.failures {
		if f.err != nil && time.Since(f.since) >= failingLimit {
			l.Add(problem.Bucket, fmt.Sprintf("%s: %v", failureMessages[j], f.err), "")
			// Report only this failure. Any other problem is either a consequence of it or will be
			// reported once it is fixed.
			return
		}
	}
	if state.lag() >= catalogLimit {
		l.Add(problem.BucketBehind, "the catalog in the bucket is more than a minute behind",
			"check the bucket and the network")
	}

	replica := w.config.Replica
	p, err := replica.Bucket.Progress(ctx, w.config.Bucket.String())
	if err != nil {
		return
	}
	switch oldest := state.oldestRetry; {
	case len(p.Missing) == 0 || oldest.err == nil:
	case errors.Is(oldest.err, bucket.ErrArchived): // the error has the remedy
		l.Add(problem.Bucket, fmt.Sprintf("a restore cannot read the blobs of %s; the oldest: %v",
			units.Count(len(p.Missing), "version"), oldest.err), "")
	case time.Since(oldest.since) >= missingLimit:
		remedy := "if no node has them, run modmirror import with a backup"
		if old := w.config.previousAddresses(ctx, p.Address); len(old) > 0 {
			remedy = "if " + old[0] + " has them, give the nodes its credential and endpoint in its cloud's variables; " + remedy
		}
		l.Add(problem.BucketBehind,
			fmt.Sprintf("the bucket lacks the blobs of %s; the oldest: %v",
				units.Count(len(p.Missing), "version"), oldest.err),
			remedy)
	}
	if next, _, err := replica.Catalog.Change(ctx, p.Seq); err == nil && time.Since(next.At) >= backlogLimit {
		l.Add(problem.BucketBehind, "blobs have waited for their upload to the bucket for more than 30 minutes",
			"modmirror status shows the progress")
	}
}

// Metrics returns the metrics of the backup.
func (w *Writer) Metrics() *metric.Set {
	var set metric.Set
	set.GaugeFunc("modmirror_bucket_unconfirmed_changes",
		"Changes of the catalog whose blobs are not confirmed in the bucket.",
		func() float64 { return float64(w.Status(context.Background()).Unconfirmed) })
	set.GaugeFunc("modmirror_bucket_catalog_lag_seconds",
		"On the leader, the time since the bucket last had all commits; otherwise 0.", w.lagSeconds)
	return &set
}

func (w *Writer) lagSeconds() float64 {
	s := w.health.read()
	if s.leaderSince.IsZero() {
		return 0
	}
	return s.lag().Seconds()
}
