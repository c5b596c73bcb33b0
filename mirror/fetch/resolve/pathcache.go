package resolve

import (
	"bytes"
	"context"
	"hash/fnv"
	"io"
	"slices"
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
//	older, or not in memory   refreshed; if there is an older answer, the client waits for StaleWait only
//	the upstream is down      the older answer at any age, from memory or from the catalog
//	offline, cached-only      the answer of the catalog
//
// Errors are not cached, with two exceptions. While there is an older answer, a failing upstream
// is not asked again for RetryWait. "No such module" is cached for NegativeTTL.
//
// A refresh has three steps. askOrFallBack gets the upstream's answer (refresh.go), source.merge adds
// the held versions, and put caches the result. Later changes of the catalog reach the cache through
// published (a new version) and catchUp (another node's refresh).
//
// The lock of a path is held from reading the catalog until the cache is updated. If a refresh
// races with a publication, whichever runs second sees both changes, so no published version is
// missed.
type pathCache struct {
	*Resolver
	op     artifact.Op
	name   string // the name of op in keys, errors and metrics
	source source
	memory epochCache[*entry]
	locks  [64]task.Semaphore // by hash of the path; never held while another host is asked
	epochs [256]atomic.Uint64 // by hash of the path; raised when its listing in the catalog changes

	refreshing sync.Map // by path: the time.Time at which its running refresh began
}

// source is the part that differs between lists and @latest.
type source interface {
	// ask returns the upstream's answer, after publishing it in the catalog.
	ask(ctx context.Context, path string) (*entry, error)
	// last returns the upstream's last answer from the catalog.
	last(ctx context.Context, path string) (*entry, error)
	// fromHeld makes an answer from the held versions. If there are none, the error is
	// fs.ErrNotExist.
	fromHeld(ctx context.Context, path string) (*entry, error)
	// merge updates e with the held versions, and reports whether the result may be cached.
	merge(ctx context.Context, path string, e *entry) (merged *entry, cacheable bool, err error)
}

// entry is an answer with its age. It never changes once it is cached.
type entry struct {
	answer   *Answer   // nil if absent is set, and for a list before merge
	absent   error     // the "not found", if the module does not exist
	versions []string  // for a list: the upstream's versions, without the held ones
	counted  int       // the number of held versions when answer was made, or upstreamOnly
	outdated bool      // for a list: answer may lack a version that is held now
	at       time.Time // when the answer was valid
	epoch    uint64    // the epoch of the path when the catalog was read

	failed    time.Time // when a refresh last failed; zero: the last one succeeded
	transient bool      // whether that failure is retryable according to package retry
	paused    bool      // whether that failure was isolated and had a Retry-After header
}

// upstreamOnly marks an entry that does not depend on the held versions.
const upstreamOnly = -1

// RetryWait is the time before a failed request to the upstream is repeated.
const RetryWait = 5 * time.Second

// hasJustFailed reports whether it is too soon for another refresh. After a transient fault the wait
// is short, because package retry already limits the requests to the host.
func (e *entry) hasJustFailed() bool {
	if e.transient {
		return time.Since(e.failed) < time.Second
	}
	return time.Since(e.failed) < RetryWait
}

// cost returns the approximate memory use of e, in bytes.
func (e *entry) cost() int64 {
	const structSize, stringSize = 112, 16
	n := structSize + e.answer.cost() + int64(cap(e.versions))*stringSize
	for _, v := range e.versions {
		n += int64(len(v)+7) &^ 7 // allocations are multiples of 8 bytes
	}
	return n
}

func newPathCache(r *Resolver, op artifact.Op, name string, s source) *pathCache {
	p := &pathCache{Resolver: r, op: op, name: name, source: s,
		memory: newEpochCache[*entry](r.config.Private, r.config.ListBytes)}
	for i := range p.locks {
		p.locks[i] = make(task.Semaphore, 1)
	}
	return p
}

// lock locks path. It cannot be cancelled, because the cache must not miss a published version.
func (p *pathCache) lock(path string) (unlock func()) {
	lock := p.locks[shard(path, len(p.locks))]
	lock.Acquire(context.Background())
	return lock.Release
}

func (p *pathCache) epoch(path string) *atomic.Uint64 { return &p.epochs[shard(path, len(p.epochs))] }

func (p *pathCache) key(path string) string { return p.name + " " + path }

func shard(path string, n int) int {
	h := fnv.New32a()
	_, _ = io.WriteString(h, path) // never fails
	return int(h.Sum32() % uint32(n))
}

// get returns the answer for a client; see the table at [pathCache].
func (p *pathCache) get(ctx context.Context, path string, cachedOnly bool) (*Answer, artifact.Outcome, error) {
	e, _ := p.memory.Get(path)
	if e != nil && p.config.Peers != nil && e.epoch != p.epoch(path).Load() {
		e = p.catchUp(ctx, path)
	}
	if e != nil && e.outdated {
		e = p.mergeAgain(ctx, path)
	}

	if e != nil {
		switch age := time.Since(e.at); {
		case age < p.config.ListTTL || cachedOnly:
			return e.answer, artifact.OutcomeHit, nil
		case e.hasJustFailed():
			return p.serveStale(e)
		case age < 2*p.config.ListTTL && !p.config.Private.IsFromGit(path):
			p.refreshLater(path)
			return e.answer, artifact.OutcomeStale, nil
		}
	} else if err := p.Absent(p.key(path)); err != nil {
		return nil, 0, err
	}

	if !cachedOnly {
		return p.awaitRefresh(ctx, path, e)
	}

	e, err := p.fromCatalog(ctx, path)
	if err != nil {
		return nil, 0, err
	}
	return e.answer, artifact.OutcomeHit, e.absent
}

// fromCatalog returns the merged answer that the catalog alone can give.
func (p *pathCache) fromCatalog(ctx context.Context, path string) (*entry, error) {
	e, err := p.stored(ctx, path)
	if err == nil {
		e, _, err = p.source.merge(ctx, path, e)
	}
	if err != nil {
		return nil, err
	}
	return e, nil
}

// stored returns the catalog's answer before merge. An offline mirror offers only the held
// versions if there are any, because clients cannot get the others.
func (p *pathCache) stored(ctx context.Context, path string) (*entry, error) {
	if p.IsOffline() {
		if e, err := p.source.fromHeld(ctx, path); !artifact.IsAbsent(err) {
			return e, err
		}
	}
	return p.source.last(ctx, path)
}

func (p *pathCache) serveStale(e *entry) (*Answer, artifact.Outcome, error) {
	if e.absent != nil {
		return nil, 0, e.absent
	}
	p.stale.WithLabelValues(p.name).Inc()
	return e.answer, artifact.OutcomeStale, nil
}

// install merges the stored versions into e and caches the result. The last two arguments are the
// epochs of the path and of the private configuration, read before e was requested.
func (p *pathCache) install(ctx context.Context, path string, e *entry, epoch, entries uint64) (*entry, error) {
	defer p.lock(path)()

	merged, cacheable, err := p.source.merge(ctx, path, e)
	if err != nil {
		return nil, err
	}

	merged.epoch = epoch
	switch {
	case entries != p.config.Private.Epoch(): // the path's source may have changed; do not cache
	case cacheable:
		p.put(path, merged)
	default:
		p.memory.Delete(path)
		p.absent.Delete(p.key(path))
	}
	return merged, nil
}

// put caches e as the only answer for path. The caller must hold the lock of the path.
func (p *pathCache) put(path string, e *entry) {
	if e.absent != nil {
		p.memory.Delete(path)
		ttl := p.config.ttlOf(path, p.config.NegativeTTL)
		if !e.failed.IsZero() { // the refresh failed, so ask the upstream again soon
			ttl = min(ttl, RetryWait)
		}
		p.putAbsent(p.key(path), e.absent, ttl)
		return
	}

	p.absent.Delete(p.key(path))
	p.noModules.drop(module.Version{Path: path})
	p.memory.Put(path, e, e.cost(), 0) // no expiry: a stale answer is needed during an outage
}

// published updates the cache after mv was published. An empty version means that any number of the
// module's versions may have changed.
func (p *pathCache) published(ctx context.Context, mv module.Version) {
	path := mv.Path
	defer p.lock(path)()

	p.absent.Delete(p.key(path))
	e, ok := p.memory.Get(path)
	if !ok || e.counted == upstreamOnly || e.outdated {
		return
	}

	switch {
	case e.versions == nil: // the entry is an @latest, which must be recomputed
		p.memory.Delete(path)
	case module.IsPseudoVersion(mv.Version): // lists have no pseudo-versions
	case !p.IsOffline() && slices.Contains(e.versions, mv.Version): // the list has the version already
	default: // merge on the next request, because an import may publish thousands of versions
		marked := *e
		marked.outdated = true
		p.put(path, &marked)
	}
}

// mergeAgain adds the newly held versions to the cached list, and returns it or nil.
func (p *pathCache) mergeAgain(ctx context.Context, path string) *entry {
	defer p.lock(path)()
	e, ok := p.memory.Get(path)
	if !ok || !e.outdated {
		return e
	}

	// Finish even if this client disconnects, because other clients need the result too.
	merged, _, err := p.source.merge(context.WithoutCancel(ctx), path, e)
	if err != nil {
		p.memory.Delete(path)
		return nil
	}

	p.put(path, merged)
	return merged
}

// catchUp updates the cached entry from the catalog, and returns it. If two nodes refreshed
// concurrently, the answer that comes later in the Raft log wins, regardless of timestamps.
func (p *pathCache) catchUp(ctx context.Context, path string) *entry {
	defer p.lock(path)()

	e, ok := p.memory.Get(path)
	epoch := p.epoch(path).Load()
	if !ok || e.epoch == epoch {
		return e
	}

	stored, err := p.stored(ctx, path)
	if err != nil && !artifact.IsAbsent(err) {
		return e
	}

	newer := *e
	if err == nil && !stored.at.IsZero() && !p.isSame(e, stored) {
		newer = *stored
	}

	merged, cacheable, err := p.source.merge(ctx, path, &newer)
	if err != nil || !cacheable {
		return e
	}

	merged.epoch = epoch
	p.put(path, merged)
	if merged.absent != nil { // a peer got a "not found", which put has cached
		return nil
	}
	return merged
}

// isSame reports whether a cached entry has the same answer as the catalog.
func (p *pathCache) isSame(cached, stored *entry) bool {
	switch {
	case cached.absent != nil, stored.absent != nil:
		return false
	case p.op == artifact.OpList:
		return slices.Equal(forCatalog(cached.versions), stored.versions)
	}
	return cached.counted != upstreamOnly || bytes.Equal(cached.answer.Body, stored.answer.Body)
}
