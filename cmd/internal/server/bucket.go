package server

import (
	"context"
	"path/filepath"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/store/upkeep"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/backup/tend"
)

// bucketFeature keeps a continuous backup in the bucket, and reads blobs from it. A node started
// with --bucket-read-only never writes to the bucket.
type bucketFeature struct {
	n          *Node
	writer     *continuous.Writer // nil with --bucket-read-only
	maintainer *tend.Maintainer   // scrubs and erases objects; nil with --bucket-read-only
	source     *transfer.Bucket   // reads published blobs
	cache      *upkeep.ZipCache   // nil without --cache-size
}

// openBucketFeature sets up the node's use of its bucket. It returns nil if the node has no bucket.
func openBucketFeature(n *Node) (_ *bucketFeature, err error) {
	if n.sources.bucket == nil {
		return nil, nil
	}
	b := &bucketFeature{n: n}

	reportDamage := func(module.Version) {}
	if n.config.Bucket.ReadOnly {
		n.parts.onRun(func(ctx context.Context) { newBackupWriter(n).RunReadOnly(ctx) })
	} else {
		b.writer = newBackupWriter(n)
		b.maintainer = newMaintainer(n)
		if err := b.writer.Metrics().Register(n.metrics); err != nil {
			return nil, err
		}
		reportDamage = b.maintainer.Report
		n.parts.onRun(b.writer.Run, b.maintainer.Run)
	}

	moving := continuous.Moving{Store: n.sources.bucket, Cluster: n.backupCluster(), Open: n.sources.buckets.openOther}
	b.source = transfer.NewBucket(transfer.BucketConfig{
		Store:     n.sources.bucket,
		Moving:    moving,
		Confirmed: b.isConfirmed,
		Faulty:    reportDamage,
		RetryFor:  n.config.Limits.RetryFor,
		Log:       n.log,
		Metrics:   n.metrics,
	})

	if size := n.config.Bucket.CacheSize; size != 0 {
		b.cache, err = upkeep.NewZipCache(upkeep.ZipCacheConfig{
			Store:   n.storage.store,
			Limit:   int64(size),
			Origin:  bucketOrigin{b},
			Log:     n.log,
			Metrics: n.metrics,
		})
		if err != nil {
			return nil, err
		}
		n.parts.onRun(b.cache.Run)
	}
	return b, nil
}

func newBackupWriter(n *Node) *continuous.Writer {
	return continuous.NewWriter(continuous.Config{
		Cluster: n.backupCluster(),
		Open:    n.sources.buckets.openOther,
		Bucket:  n.sources.bucket,
		Keep:    n.config.Bucket.Keep,
		Blobs:   n.storage.store,
		Space:   n.disk,
		Damaged: func(ctx context.Context, m artifact.Manifest, k artifact.Kind, why error) {
			// The error is ignored, because the next upload attempt will report the damaged blob
			// again.
			_ = n.upkeep.syncer.HandleReadError(ctx, m, k, why)
		},
		Log: n.log,
	})
}

func newMaintainer(n *Node) *tend.Maintainer {
	return tend.New(tend.Config{
		Cluster:    n.backupCluster(),
		Settle:     n.catalog().Settle,
		Bucket:     n.sources.bucket,
		TempDir:    filepath.Join(n.storage.store.Dir(), "tmp"),
		ScrubEvery: n.config.ScrubEvery,
		TrashKeep:  n.config.Garbage.TrashKeep,
		Log:        n.log,
		Metrics:    n.metrics,
	})
}

// backupCluster returns this cluster in the form that the continuous backup works with.
func (n *Node) backupCluster() continuous.Cluster {
	return continuous.Cluster{Replica: n.replica, Sync: n.cluster.Raft.Sync}
}

// writes reports whether the node writes to a bucket. b may be nil.
func (b *bucketFeature) writes() bool { return b != nil && b.writer != nil }

// hasCache reports whether the node stores only some zips locally, and relies on the bucket for the
// rest. b may be nil.
func (b *bucketFeature) hasCache() bool { return b != nil && b.cache != nil }

// catchUp applies the revocations and other restrictions that are recorded in the bucket but
// missing on this node. A read-only node needs them too, and uses a temporary writer to read them.
func (b *bucketFeature) catchUp(ctx context.Context) {
	if b.writes() {
		b.writer.CatchUp(ctx)
	} else {
		newBackupWriter(b.n).CatchUpReadOnly(ctx)
	}
}

// flush writes pending changes to the bucket. Call it before the node gives up its leadership.
func (b *bucketFeature) flush(ctx context.Context) {
	if err := b.writer.Flush(ctx); err != nil {
		b.n.log.Warn("the bucket may lack the last changes until a leader writes them", "err", err)
	}
}

func (b *bucketFeature) Describe(ctx context.Context, s *api.Status) {
	s.Cache = b.cache.Status()
	if b.writes() {
		s.Bucket = new(b.writer.Status(ctx))
		s.BucketScrub = b.maintainer.Status(ctx)
	}
}

// Problems reports failures to write the backup or to read from the bucket.
func (b *bucketFeature) Problems(ctx context.Context, l *problem.List) {
	if b.writes() {
		b.writer.Problems(ctx, l)
		b.maintainer.Problems(l)
	} else {
		l.Add(problem.Settings,
			"this node is a test restore: with --bucket-read-only, it writes no backup and signs nothing", "")
	}

	if b.source.IsFailing() {
		l.Add(problem.Bucket, "this node cannot read the bucket, so it may return 503 for zips that it lacks",
			"run modmirror doctor on it")
	}
}

// isConfirmed reports whether the catalog records mv's blobs as uploaded to the bucket.
func (b *bucketFeature) isConfirmed(ctx context.Context, mv module.Version) bool {
	_, confirmed := b.confirmedAt(ctx, mv)
	return confirmed
}

// confirmedAt is like isConfirmed, but also returns the sequence number of the version's last
// change in the catalog.
func (b *bucketFeature) confirmedAt(ctx context.Context, mv module.Version) (seq int64, confirmed bool) {
	p, err := b.n.replica.Bucket.Progress(ctx, b.n.sources.bucket.String())
	if err != nil {
		return 0, false
	}
	seq, err = b.n.replica.Catalog.SeqOf(ctx, mv)
	return seq, err == nil && p.Confirmed(seq)
}
