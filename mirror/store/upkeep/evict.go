package upkeep

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/gate"
)

// Zips is the part of the catalog that an [Evictor] uses.
type Zips interface {
	// Stored iterates over all published zips.
	Stored(ctx context.Context) iter.Seq2[artifact.StoredZip, error]
	// Used returns when the zip of m was last used (see [artifact.StoredZip]). If the zip is not
	// stored, ok is false.
	Used(ctx context.Context, m module.Version) (used time.Time, ok bool, err error)
	// Now returns the cluster time.
	Now() time.Time
	// ActualTime returns the time from which the age of a last use counts. The two differ if the
	// last use is in the future.
	ActualTime(ctx context.Context, used, now time.Time) (time.Time, error)
	// Requested records in the replicated catalog that clients have just requested these zips.
	Requested(ctx context.Context, modules []module.Version) error
	// Drop evicts z by removing it from the replicated catalog. The error matches
	// [artifact.ErrStale] if z has been used or dropped since it was read.
	Drop(ctx context.Context, z artifact.StoredZip) error
}

// EvictorConfig configures an [Evictor]. All fields but Metrics are required.
type EvictorConfig struct {
	MaxSize    int64         // limit on the total size of all zips; 0 disables eviction
	KeepRecent time.Duration // minimum time to keep a zip after it was requested

	Catalog Zips
	Settle  func(ctx context.Context) error // waits for the local catalog to catch up; see [Names]
	// IsOwner reports whether this node is currently responsible for evicting the cluster's zips.
	IsOwner  func() bool
	Upstream gate.Upstream // used only while IsOwner reports true
	Budget   time.Duration // time limit for the download of one zip
	Private  *private.List
	Log      *slog.Logger
	Metrics  prometheus.Registerer // may be nil
}

// Evictor keeps the total size of the cluster's zips below a limit. Every node records in the
// catalog when its clients last requested each zip. One node, the owner, evicts the least recently
// used public zips by dropping them from the catalog, after checking that the upstream still serves
// them. The [Eraser] of each node then deletes the files.
//
// If the upstream later repacks an evicted zip, the new copy has the same go.sum hash, but another
// SHA-256 and ETag.
type Evictor struct {
	config         EvictorConfig
	interval       time.Duration // how often to check the total size
	usedResolution time.Duration // a zip's last-used time is updated at most this often

	// failed records the zips that the upstream recently failed to deliver. Only the evicting
	// goroutine accesses it.
	failed    map[module.Version]probeFailure
	overLimit atomic.Bool // whether the last eviction failed to get below the limit

	size        prometheus.Gauge
	drops, kept prometheus.Counter

	mu        sync.RWMutex
	requested map[module.Version]bool // guarded by mu; zips requested since the last commit
}

// probeFailure records that the upstream did not deliver a zip.
type probeFailure struct {
	at   time.Time
	gone bool // the upstream responded, but no longer serves this zip
}

const (
	maxCandidates = 4096    // maximum number of zips evicted in one pass
	maxRequested  = 1 << 18 // maximum size of Evictor.requested
	// recheckGone is how long to wait before asking the upstream again for a zip that it no longer
	// serves.
	recheckGone = 24 * time.Hour
	// commitEvery is how often last-used times are committed. It is short, because until then other
	// nodes consider a requested zip to be unused.
	commitEvery = 5 * time.Second
	// scanPauseFactor limits the load of scanning the catalog. The pause after a scan is at least
	// this many times as long as the scan.
	scanPauseFactor = 20
)

// NewEvictor returns an Evictor. It starts no goroutines.
func NewEvictor(c EvictorConfig) (*Evictor, error) {
	e := &Evictor{
		config:         c,
		interval:       min(c.KeepRecent/10, time.Minute),
		usedResolution: c.KeepRecent / 4,
		failed:         map[module.Version]probeFailure{},
		requested:      map[module.Version]bool{},
	}

	var set metric.Set
	set.Gauge("modmirror_room_limit_bytes", "The value of --max-size.").Set(float64(c.MaxSize))
	e.size = set.Gauge("modmirror_room_zip_bytes", "Bytes of all zips that the catalog names; 0 without --max-size.")
	e.drops = set.Counter("modmirror_room_dropped_total", "Zips that this node has evicted for the cluster.")
	e.kept = set.Counter("modmirror_room_kept_total",
		"Evictions that were skipped because the upstream did not deliver the same zip.")
	return e, set.Register(c.Metrics)
}

// Requested records in memory that a client has requested the zip of m.
func (e *Evictor) Requested(m module.Version) {
	if e.config.MaxSize == 0 {
		return
	}

	e.mu.RLock()
	skip := e.requested[m] || len(e.requested) >= maxRequested
	e.mu.RUnlock()
	if skip {
		return
	}

	// Copy the strings, because they may be slices of a long URL that would otherwise stay in
	// memory.
	m = module.Version{Path: strings.Clone(m.Path), Version: strings.Clone(m.Version)}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.requested[m] = true
}

// Run commits last-used times and evicts zips until ctx is cancelled. Call it once.
func (e *Evictor) Run(ctx context.Context) {
	if e.config.MaxSize == 0 {
		return
	}

	var commits sync.WaitGroup
	defer commits.Wait()
	// Commit last-used times in a separate goroutine, because an eviction pass can take hours.
	commits.Go(func() {
		for task.Sleep(ctx, min(e.interval, commitEvery)) {
			if err := e.commitRequests(ctx); err != nil {
				e.config.Log.Debug("the last request times cannot be committed now", "err", err)
			}
		}
	})

	for wait := e.interval; task.Sleep(ctx, wait); {
		scan, err := e.pass(ctx)
		if err != nil && !e.IsOver() && ctx.Err() == nil {
			e.config.Log.Warn("the stored zips stay above --max-size for now", "err", err)
		}
		e.overLimit.Store(err != nil)
		wait = max(e.interval, scanPauseFactor*scan)
	}
}

// IsOver reports whether this node's last attempt at eviction failed to get the zips below the
// limit.
func (e *Evictor) IsOver() bool { return e.overLimit.Load() }

// commitRequests updates the last-used times of recently requested zips in the catalog. After an
// error it keeps them for the next attempt.
func (e *Evictor) commitRequests(ctx context.Context) error {
	e.mu.Lock()
	modules := slices.Collect(maps.Keys(e.requested))
	clear(e.requested)
	e.mu.Unlock()

	now := e.config.Catalog.Now()
	modules = slices.DeleteFunc(modules, func(m module.Version) bool {
		used, stored, err := e.config.Catalog.Used(ctx, m)
		if err == nil {
			used, err = e.config.Catalog.ActualTime(ctx, used, now)
		}
		return err == nil && (!stored || now.Sub(used) < e.usedResolution)
	})

	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	err := e.config.Catalog.Requested(ctx, modules)
	if err != nil {
		for _, m := range modules {
			e.Requested(m)
		}
	}
	return err
}

var errNoCandidates = errors.New("the remaining zips are private, were requested within --keep-recent, or are not available upstream")

// pass evicts zips until their total size is within the limit. It returns how long scanning the
// catalog took, and an error if it could not free enough space.
func (e *Evictor) pass(ctx context.Context) (scanTime time.Duration, err error) {
	start := time.Now()
	total, oldest, err := e.candidates(ctx)
	scanTime = time.Since(start)
	if err != nil {
		return scanTime, err
	}
	e.size.Set(float64(total))
	if total <= e.config.MaxSize || !e.config.IsOwner() {
		return scanTime, nil
	}

	settleCtx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	if err := e.config.Settle(settleCtx); err != nil {
		return scanTime, err
	}

	for _, z := range oldest {
		gone, err := e.drop(ctx, z.StoredZip)
		if err != nil {
			return scanTime, fmt.Errorf("evict %s: %w", z.Module, err)
		}
		if gone {
			total -= z.Ref.Size
			e.size.Set(float64(total))
		}
		if total <= e.config.MaxSize || !e.config.IsOwner() {
			return scanTime, nil
		}
	}

	if len(oldest) == maxCandidates {
		return scanTime, nil // there may be more candidates for the next pass
	}
	return scanTime, errNoCandidates
}

// candidate is a zip that may be evicted. The earliest rank goes first.
type candidate struct {
	artifact.StoredZip
	rank time.Time
}

// candidates returns the total size of all zips, and the next zips to evict, least recently used
// first. It also deletes the expired entries of e.failed.
func (e *Evictor) candidates(ctx context.Context) (total int64, oldest []candidate, err error) {
	maps.DeleteFunc(e.failed, func(_ module.Version, f probeFailure) bool { return time.Since(f.at) > recheckGone })

	trim := func() {
		slices.SortFunc(oldest, func(a, b candidate) int { return cmp.Or(a.rank.Compare(b.rank), a.Used.Compare(b.Used)) })
		oldest = oldest[:min(len(oldest), maxCandidates)]
	}

	// The catalog's last-used time can be older than the real one by up to e.usedResolution.
	now := e.config.Catalog.Now()
	recent := now.Add(-e.config.KeepRecent - e.usedResolution)
	for z, err := range e.config.Catalog.Stored(ctx) {
		if err != nil {
			return 0, nil, err
		}
		total += z.Ref.Size

		if z.Private || e.config.Private.IsConfigured(z.Module.Path) {
			continue
		}

		used, err := e.config.Catalog.ActualTime(ctx, z.Used, now)
		if err != nil {
			return 0, nil, err
		}
		failure, hasFailed := e.failed[z.Module]
		if used.After(recent) || failure.gone {
			continue
		}

		// If the upstream failed to deliver a zip, rank the zip as if it had been used at that time. A
		// failure ends the pass, so a zip that always fails must not stay first in line.
		if failedAt := now.Add(-time.Since(failure.at)); hasFailed && failedAt.After(used) {
			used = failedAt
		}
		oldest = append(oldest, candidate{StoredZip: z, rank: used})
		if len(oldest) == 2*maxCandidates {
			trim()
		}
	}
	trim()
	return total, oldest, nil
}

// drop evicts z, provided that the upstream can still deliver it. It reports whether z is gone from
// the catalog. An error indicates an outage.
func (e *Evictor) drop(ctx context.Context, z artifact.StoredZip) (gone bool, err error) {
	err = e.probe(ctx, z)
	if artifact.IsAbsent(err) || errors.Is(err, artifact.ErrVerification) || isMalware(err) {
		e.recordFailure(z, probeFailure{at: time.Now(), gone: true}, err)
		return false, nil
	}
	if err != nil {
		e.recordFailure(z, probeFailure{at: time.Now()}, err)
		return false, err
	}

	// Commit recent requests first. The catalog refuses to drop a zip that has just been used, but
	// only if that use has been committed.
	if err := e.commitRequests(ctx); err != nil {
		return false, err
	}
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	err = e.config.Catalog.Drop(ctx, z)
	switch {
	case errors.Is(err, artifact.ErrStale):
		_, stored, err := e.config.Catalog.Used(ctx, z.Module)
		return !stored, err
	case err != nil:
		return false, err
	}

	e.drops.Inc()
	e.config.Log.Info("evicted a zip to stay below --max-size",
		"module", z.Module.Path, "version", z.Module.Version, "bytes", z.Ref.Size, "used", z.Used)
	return true, nil
}

// isMalware reports whether the upstream has blocked a version as malware. A plain 403 is not
// enough, because it could come from a firewall.
func isMalware(err error) bool {
	var e interface{ IsMalware() bool }
	return errors.As(err, &e) && e.IsMalware()
}

func (e *Evictor) recordFailure(z artifact.StoredZip, f probeFailure, err error) {
	e.failed[z.Module] = f
	e.kept.Inc()
	e.config.Log.Debug("a zip was not evicted", "module", z.Module.Path, "version", z.Module.Version, "err", err)
}

// probe returns nil if the upstream delivers exactly the bytes of z. It downloads the whole zip,
// because a proxy may still list a version and serve its .info after losing the zip. The download
// is only hashed and not stored, so probe works on a full disk.
func (e *Evictor) probe(ctx context.Context, z artifact.StoredZip) error {
	ctx, cancel := stall.WithBudget(ctx, e.config.Budget)
	defer cancel()
	revision := e.config.Upstream.Open(z.Module)
	return revision.Fetch(ctx, artifact.Zip, nil, func(body io.Reader, _ int64, source string) error {
		if source == "direct" {
			return fmt.Errorf("it was built from this node's clone, which may have commits that the repository has lost: %w",
				artifact.ErrVerification)
		}

		h := sha256.New()
		body = stall.ReportingFile(ctx, body, 0, z.Ref.Size)
		if _, err := io.Copy(h, io.LimitReader(body, z.Ref.Size+1)); err != nil {
			return err
		}
		if artifact.Digest(h.Sum(nil)) != z.Ref.Digest {
			return fmt.Errorf("the upstream has other bytes than %v: %w", z.Ref, artifact.ErrVerification)
		}
		return nil
	})

}
