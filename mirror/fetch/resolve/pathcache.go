package resolve

import (
	"context"
	"errors"
	"hash/maphash"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// pathCache caches one kind of answer by module path: either lists or @latest. The age of the
// cached answer decides how a request is served:
//
//	age < TTL                 answered from memory
//	age < 2 TTL               answered from memory and refreshed in the background; not for git
//	older, or not in memory   refreshed; an older answer is sent if that takes too long
//	the upstream is down      the older answer at any age, from memory or from the catalog
//	offline, cached-only      the answer saved in the catalog
//
// Errors are not cached, with two exceptions. While there is an older answer, a failing upstream
// is not asked again for RetryWait. "No such module" is cached for NegativeTTL.
//
// A refresh (refresh.go) gets the upstream's answer, adds the held versions (those whose go.mod and
// zip are stored), and caches the result. Between refreshes, the cache is kept in sync with the
// catalog, which changes when a version is published or when another node refreshes (update.go).
//
// The lock of a path is held from reading the catalog until the cache is updated. If a refresh
// races with a publication, whichever runs second sees both changes, so no published version is
// missed.
type pathCache struct {
	*Resolver
	op     artifact.Op
	name   string // "list" or "latest", for use in keys, errors and metrics
	memory epochCache[*entry]
	// locks is indexed by a hash of the module path. No lock is held during a network request.
	locks [64]task.Semaphore
	// epochs is indexed by a hash of the module path. A counter is incremented when the path's
	// listing changes in the catalog, so that its cached entry gets updated.
	epochs [256]atomic.Uint64

	// refreshing maps each path that is being refreshed to the start time of that refresh.
	refreshing sync.Map
}

// entry holds a module's version list, @latest or query result, and its age. It never changes once
// it is cached.
type entry struct {
	// answer is the response body. It is nil if the module does not exist, or if a list has not yet
	// been merged with the stored versions.
	answer      *Answer
	notFoundErr error // the error for clients if the module does not exist
	// versions is the upstream's list, before the stored versions are added. It is nil for @latest.
	versions []string
	// heldCount is the number of stored versions from which the answer was built, or upstreamOnly.
	heldCount int
	// outdated is true if a version was stored after this list was built, and may be missing from
	// it.
	outdated bool
	// validAt is when the answer was last known to be current.
	validAt   time.Time
	staleness artifact.Staleness // Fresh or Relayed
	// epoch is the path's counter in pathCache.epochs at the time the catalog was read.
	epoch uint64

	failure error     // why the last refresh failed, or nil
	retryAt time.Time // when the next refresh may follow that failure
	// paused is true if the refresh failed only once, and a Retry-After header prevented a retry.
	paused bool
}

// upstreamOnly is the value of entry.heldCount for an answer that does not depend on which versions
// are stored.
const upstreamOnly = -1

// RetryWait is the time before a failed request to the upstream is repeated.
const RetryWait = 5 * time.Second

func (e *entry) hasJustFailed() bool { return time.Now().Before(e.retryAt) }

// isYounger reports whether the source has confirmed e within the given time.
func (e *entry) isYounger(age time.Duration) bool {
	return e.staleness == artifact.Fresh && time.Since(e.validAt) < age
}

// cost returns the approximate memory use of e, in bytes.
func (e *entry) cost() int64 {
	const structSize = 128
	return structSize + e.answer.Cost() // it shares the versions
}

func newPathCache(r *Resolver, op artifact.Op, name string) *pathCache {
	p := &pathCache{
		Resolver: r,
		op:       op,
		name:     name,
		memory:   newEpochCache[*entry](r.config.Private, r.config.ListBytes),
	}
	for i := range p.locks {
		p.locks[i] = make(task.Semaphore, 1)
	}
	return p
}

// lock acquires the lock for a module path. The wait cannot be cancelled: a caller that gave up
// would skip its update, and the cached answer could then lack a newly published version.
func (p *pathCache) lock(path string) (unlock func()) {
	lock := p.locks[shard(path, len(p.locks))]
	lock.Acquire(context.Background())
	return lock.Release
}

func (p *pathCache) epoch(path string) *atomic.Uint64 { return &p.epochs[shard(path, len(p.epochs))] }

func (p *pathCache) key(path string) string { return p.name + " " + path }

func shard(path string, n int) int {
	return int(maphash.String(shardSeed, path) % uint64(n))
}

var shardSeed = maphash.MakeSeed()

// cached returns the result for a client, unless it must wait for a refresh; see [pathCache].
func (p *pathCache) cached(ctx context.Context, path string, cachedOnly bool) (_ result, ok bool) {
	if p.Source(path).IsCatalog {
		a, err := p.fromUploads(ctx, path, cachedOnly)
		return result{answer: a, outcome: artifact.OutcomeHit, err: err}, true
	}

	e, _ := p.memory.Get(path)
	if e != nil && (e.outdated || p.config.Peers != nil && e.epoch != p.epoch(path).Load()) {
		e = p.catchUp(ctx, path)
	}

	switch {
	case e == nil:
		if err := p.Absent(p.key(path)); err != nil {
			p.responses.noteCacheHit(p.questionOf(p.op, module.Version{Path: path}))
			return result{err: err}, true
		}
	case e.isYounger(p.Source(path).ListTTL) || cachedOnly:
		return result{answer: e.answer, outcome: artifact.OutcomeHit}, true
	case e.hasJustFailed():
		return result{err: e.failure, last: p.asLast(ctx, path, e)}, true
	case e.isYounger(2*p.config.ListTTL) && p.Source(path).ServesExpired:
		p.refreshLater(path)
		return result{answer: e.answer.As(artifact.Expired), outcome: artifact.OutcomeStale}, true
	}
	if !cachedOnly {
		return result{}, false
	}

	e, err := p.fromCatalog(ctx, path)
	if err != nil {
		return result{err: err}, true
	}
	if absence, ok := errors.AsType[artifact.Absence](e.notFoundErr); ok {
		return result{err: absence}, true // without the mark of an outage
	}
	return result{answer: e.answer, outcome: artifact.OutcomeHit, err: e.notFoundErr}, true
}

// fromCatalog builds a module's version list or @latest response from the catalog alone, without
// contacting the upstream.
func (p *pathCache) fromCatalog(ctx context.Context, path string) (*entry, error) {
	e, err := p.lookUp(ctx, path)
	if err != nil {
		return nil, err
	}

	e, _, err = p.merge(ctx, path, e)
	return e, err
}

// merge combines a list with the held versions, and leaves @latest unchanged. An @latest that was
// derived from the held versions is not cacheable if their number has since changed.
func (p *pathCache) merge(ctx context.Context, path string, e *entry) (_ *entry, cacheable bool, _ error) {
	switch {
	case p.op == artifact.OpList:
		return p.mergeList(ctx, path, e)
	case e.heldCount == upstreamOnly:
		return e, true, nil
	}
	held, err := p.Held(ctx, path, nil)
	return e, len(held) == e.heldCount, err
}

// install merges the stored versions into e and caches the result. epoch and privateEpoch are the
// change counters of the path (see pathCache.epochs) and of the private module configuration. The
// caller must read them before it fetches e, so that changes made in the meantime are detected.
func (p *pathCache) install(ctx context.Context, path string, e *entry, epoch, privateEpoch uint64) (*entry, error) {
	defer p.lock(path)()

	merged, cacheable, err := p.merge(ctx, path, e)
	if err != nil {
		return nil, err
	}

	merged.epoch = epoch
	if privateEpoch != p.config.Private.Epoch() {
		// The module may have a different source by now, so do not cache the old source's answer.
		return merged, nil
	}

	if cacheable {
		p.put(path, merged)
	} else {
		p.memory.Delete(path)
		p.absent.Delete(p.key(path))
	}
	return merged, nil
}

// put caches e for path, replacing any cached answer or "not found" error. The caller must hold the
// lock of the path.
func (p *pathCache) put(path string, e *entry) {
	if e.notFoundErr != nil {
		p.memory.Delete(path)
		p.cacheAbsence(p.key(path), path, e.notFoundErr)
		return
	}

	p.absent.Delete(p.key(path))
	// The entry never expires, because a stale answer is still needed during an outage.
	p.memory.Put(path, e, e.cost(), noExpiry)
}
