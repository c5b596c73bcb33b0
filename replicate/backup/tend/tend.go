// Package tend scrubs the blobs in a cluster's bucket, and erases its removed and dropped zips.
//
//	blobs/sha256/ab/<hex>  a blob, written by package continuous
//	trash/sha256/ab/<hex>  an erased zip, kept for Config.TrashKeep
//	upkeep/erase.json      {"format":1,"cluster":"c1","erased":1200}
//	upkeep/scrub.json      {"format":1,"cluster":"c1","done":"2026-01-02T03:04:05Z","sample":1000}
//
// The two JSON files record progress, so that a new leader need not start over. A file that is
// unreadable, or from another cluster, is ignored.
//
// # Scrub
//
// Every Config.ScrubEvery, the leader compares the listing of blobs/ with the blobs whose upload
// the catalog records as confirmed, and reads a sample in full. It marks a lost or damaged blob as
// unconfirmed, so that nodes keep their local copies and package continuous uploads the blob again.
// An object that the server refuses to deliver, such as an archived one, is uploaded again too.
// Between scrubs, the leader spot-checks one blob per minute, and starts the next scrub early if that
// blob is missing or archived. A failed scrub is reported and repeated until it succeeds.
//
// # Erasure
//
// The leader erases a zip only if the catalog records it as removed or dropped, no manifest
// references it, and this cluster owns the prefix. It copies the zip to the trash, reads the copy
// back, deletes the zip, and checks that it is gone. After a crash, the next leader repeats these
// steps.
//
// The same holds for a zip that a restore has orphaned (catalog.OrphanedZip), once its version is
// removed.
//
// A bucket has no transactions, so two races remain:
//
//   - A slow upload recreates the zip after the erasure. The leader therefore erases it again once
//     all earlier uploads have finished, and each scrub looks for such zips too.
//   - The zip is published again just before the delete. It survives in the trash, and the leader's
//     periodic pass over the trash (the sweep) copies back every zip that the catalog references.
//     The sweep also repairs a cluster that was restored to a moment before the removal.
//
// The sweep deletes an expired zip from the trash if the catalog still records it as erased, or if
// blobs/ contains an intact copy. An object that the catalog does not mention is never deleted, in
// blobs/ or in trash/.
package tend

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/backup/continuous"
)

// Config configures a [Maintainer]. All fields but Metrics are required.
type Config struct {
	continuous.Cluster
	// Settle waits until the local catalog has caught up with the cluster. It returns an error if
	// the catalog cannot be trusted.
	Settle func(context.Context) error
	Bucket bucket.Store
	// Pace blocks after a background scrub has read n bytes, until it may read more. It may be nil.
	Pace func(ctx context.Context, n int) error
	// TempDir is where a zip is stored temporarily while it is being copied. The node empties this
	// directory at startup.
	TempDir    string
	ScrubEvery time.Duration // if 0, scrub only on request
	TrashKeep  time.Duration
	Log        *slog.Logger
	Metrics    prometheus.Registerer
}

// A Maintainer scrubs the bucket, and erases removed and evicted zips from it. Each node has one.
// It is safe for concurrent use.
type Maintainer struct {
	config  Config
	metrics metrics
	reports chan module.Version
	// leftoverSeq is set when a scrub finds zips that should already have been erased. It holds the
	// seq of the earliest change that dropped one of them, and erasing restarts from there.
	leftoverSeq    atomic.Pointer[int64]
	scrubRequested atomic.Bool // an operator has requested a scrub

	mu          sync.Mutex
	scrubStatus Status // guarded by mu
	// isRepeat is true if the node itself has requested the scrub again. It is guarded by mu.
	isRepeat bool
	// lostEndSeq is the seq following the latest catalog change whose blobs were reported lost. It
	// is guarded by mu.
	lostEndSeq int64
	failures   [len(failureMessages)]failure // guarded by mu
}

const (
	tick         = time.Second
	maxRetryWait = 5 * time.Minute
	// maxReports limits the queue of reports about lost blobs. Further reports can be discarded,
	// because the next scrub or download will discover the loss again.
	maxReports = 1024
)

// New returns a Maintainer. It does not contact the bucket.
func New(c Config) *Maintainer {
	mt := &Maintainer{config: c, reports: make(chan module.Version, maxReports)}
	mt.metrics = newMetrics(c.Metrics)
	return mt
}

// Run maintains the bucket until ctx is cancelled.
func (mt *Maintainer) Run(ctx context.Context) {
	var g sync.WaitGroup
	defer g.Wait()
	g.Go(func() { mt.commitReports(ctx) })
	g.Go(func() { mt.runScrubs(ctx) })

	for task.Sleep(ctx, tick) {
		if mt.config.Replica.IsActiveLeader() {
			e := &eraser{Maintainer: mt, sweepAll: true}
			e.lead(ctx)
		}
	}
}

// Report tells the cluster that one of mv's blobs is missing or damaged in the bucket. It does not
// block.
func (mt *Maintainer) Report(mv module.Version) {
	select {
	case mt.reports <- mv:
	default:
	}
}

// commitReports records the losses passed to [Maintainer.Report] in the catalog, in batches. If a
// commit fails, for example because there is no quorum, it is retried.
func (mt *Maintainer) commitReports(ctx context.Context) {
	var seqs []int64
	for task.Sleep(ctx, tick) {
		for len(mt.reports) > 0 && len(seqs) < maxReports {
			if seq, err := mt.config.Replica.Catalog.SeqOf(ctx, <-mt.reports); err == nil {
				seqs = append(seqs, seq)
			}
		}
		if len(seqs) == 0 {
			continue
		}
		if _, err := mt.markLost(ctx, seqs); err == nil {
			seqs = nil
		}
	}
}

// markLost records that the blobs of the given changes must be uploaded again. It returns how many
// of these changes had counted as uploaded until now.
func (mt *Maintainer) markLost(ctx context.Context, seqs []int64) (int, error) {
	c := mt.config
	p, err := c.Replica.Bucket.Progress(ctx, c.Bucket.String())
	if err != nil {
		return 0, err
	}

	seqs = slices.Compact(slices.Sorted(slices.Values(seqs)))
	seqs = slices.DeleteFunc(seqs, func(seq int64) bool { return !p.Confirmed(seq) })
	if len(seqs) == 0 {
		return 0, nil
	}

	if err := c.Replica.Bucket.Lost(ctx, c.Bucket.String(), seqs...); err != nil {
		return 0, err
	}
	noteErr := c.NoteLoss(ctx, "objects in blobs/, or access to them")
	c.Log.Warn("the bucket has lost or damaged blobs, and the leader uploads them again", "versions", len(seqs),
		"err", noteErr)
	mt.metrics.lost.Add(float64(len(seqs)))

	mt.mu.Lock()
	defer mt.mu.Unlock()
	mt.lostEndSeq = max(mt.lostEndSeq, slices.Max(seqs)+1)
	return len(seqs), nil
}

// checkOwner returns nil if this cluster wrote the newest segment of the backup in the bucket, and
// may therefore write and delete objects there.
func (mt *Maintainer) checkOwner(ctx context.Context) error {
	return continuous.Owner(ctx, mt.config.Bucket, mt.config.Cluster)
}

// A schedule tracks when a job should run next. The zero value is due immediately.
type schedule struct {
	at    time.Time
	retry time.Duration
}

func (s *schedule) isDue() bool { return !time.Now().Before(s.at) }

// next schedules the next run after the given delay, or with exponential backoff if err is not nil.
func (s *schedule) next(wait time.Duration, err error) {
	if err == nil {
		s.retry = 0
	} else {
		s.retry = min(max(2*s.retry, tick), maxRetryWait)
		wait = s.retry
	}
	s.at = time.Now().Add(wait)
}

// errInterrupted means that a job stopped because it was canceled or this node is no longer the
// leader.
var errInterrupted = errors.New("it was interrupted")
