package resolve

import (
	"bytes"
	"context"
	"fmt"
	"hash/fnv"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/retry"
)

// pathCache has all lists, or all @latest, by module path.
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
// A goroutine holds the lock of a path while it reads the catalog and writes the memory. So if a
// refresh and a publication race, the later one sees both, and no published version is missed.
type pathCache struct {
	*Resolver
	op     artifact.Op
	name   string // the name of op in keys, errors and metrics
	source source
	memory epochCache[*entry]
	locks  [64]chan struct{}  // by hash of the path; never held while another host is asked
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
	absent   error     // the "not found"
	versions []string  // for a list: those of the upstream
	counted  int       // number of held versions that were considered, or upstreamOnly
	outdated bool      // for a list: answer may lack a version that is held now
	at       time.Time // when the answer was valid
	failed   time.Time // when a refresh last failed
	passing  bool      // it failed with a fault that is repeated
	paused   bool      // and that was a single failure with a Retry-After
	epoch    uint64    // the epoch of the path when the catalog was read
}

// upstreamOnly marks an entry that does not depend on the held versions.
const upstreamOnly = -1

// RetryWait is the time before a failed request to the upstream is repeated.
const RetryWait = 5 * time.Second

// hasJustFailed reports whether it is too soon for another refresh. After a passing fault the time
// is short, because package retry spares the host.
func (e *entry) hasJustFailed() bool {
	if e.passing {
		return time.Since(e.failed) < time.Second
	}
	return time.Since(e.failed) < RetryWait
}

// cost returns the approximate memory of e, in bytes.
func (e *entry) cost() int64 {
	const itself = 112
	n := itself + e.answer.cost() + int64(cap(e.versions))*16
	for _, v := range e.versions {
		n += int64(len(v)+7) &^ 7
	}
	return n
}

func newPathCache(r *Resolver, op artifact.Op, name string, s source) *pathCache {
	p := &pathCache{Resolver: r, op: op, name: name, source: s,
		memory: newEpochCache[*entry](r.config.Private, r.config.ListBytes)}
	for i := range p.locks {
		p.locks[i] = make(chan struct{}, 1)
	}
	return p
}

// lock takes the lock of path. It has no context, because a publication must not be missed.
func (p *pathCache) lock(path string) (unlock func()) {
	c := p.locks[shard(path, len(p.locks))]
	c <- struct{}{}
	return func() { <-c }
}

func (p *pathCache) epoch(path string) *atomic.Uint64 { return &p.epochs[shard(path, len(p.epochs))] }

func (p *pathCache) key(path string) string { return p.name + " " + path }

func shard(path string, n int) int {
	h := fnv.New32a()
	_, _ = io.WriteString(h, path) // never fails
	return int(h.Sum32() % uint32(n))
}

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

// awaitRefresh waits for StaleWait if there is an older answer, and otherwise for ClientWait. If
// the refresh fails, the client gets the older answer. A refusal is no failure.
func (p *pathCache) awaitRefresh(ctx context.Context, path string, old *entry) (*Answer, artifact.Outcome, error) {
	total, start := p.config.Flights.ClientWait, p.waitingSince(path, time.Now())
	first := min(max(0, p.config.StaleWait-time.Since(start)), total)
	e, outcome, err := p.refreshWithin(ctx, path, first)
	if ctx.Err() == nil && artifact.IsFailure(err) {
		if old == nil {
			old, _ = p.fromCatalog(ctx, path)
		}
		again := flight.IsWaitError(err)
		if old != nil && !(again && old.absent != nil && p.hasAnswered(start)) {
			return p.serveStale(old)
		}
		if again {
			e, outcome, err = p.refreshWithin(ctx, path, total-first)
		}
	}
	switch {
	case err != nil:
		return nil, 0, err
	case e.absent != nil:
		return nil, 0, e.absent
	case !e.failed.IsZero():
		return p.serveStale(e)
	case outcome == artifact.OutcomeFetched && p.IsOffline():
		outcome = artifact.OutcomeHit
	}
	return e.answer, outcome, nil
}

// waitingSince returns when the running refresh of path began, or else start. StaleWait counts from
// then, so that a refresh that hangs delays only its first clients.
func (p *pathCache) waitingSince(path string, start time.Time) time.Time {
	if began, ok := p.refreshing.Load(path); ok && began.(time.Time).Before(start) {
		return began.(time.Time)
	}
	return start
}

func (p *pathCache) serveStale(e *entry) (*Answer, artifact.Outcome, error) {
	if e.absent != nil {
		return nil, 0, e.absent
	}
	p.stale.WithLabelValues(p.name).Inc()
	return e.answer, artifact.OutcomeStale, nil
}

// refreshJob has the budget of the upstream, and 10s more to find an older answer.
func (p *pathCache) refreshJob(path string) flight.Job {
	return p.config.Flights.Job(p.key(path), p.config.listBudget(path)+10*time.Second, p.refreshSlots())
}

func (p *pathCache) refreshWithin(ctx context.Context, path string,
	wait time.Duration) (*entry, artifact.Outcome, error) {
	job := p.refreshJob(path)
	job.Wait = wait
	return flight.Do(ctx, job, func(ctx context.Context) (*entry, error) { return p.refresh(ctx, path) })
}

func (p *pathCache) refreshLater(path string) {
	flight.Start(p.refreshJob(path), func(ctx context.Context) (*entry, error) { return p.refresh(ctx, path) })
}

func (p *pathCache) refresh(ctx context.Context, path string) (*entry, error) {
	began := time.Now()
	p.refreshing.Store(path, began)
	defer p.refreshing.CompareAndDelete(path, began)

	epoch, entries := p.epoch(path).Load(), p.config.Private.Epoch()
	e, err := p.newest(ctx, path)
	if err != nil {
		return nil, err
	}
	return p.install(ctx, path, e, epoch, entries)
}

// newest returns the upstream's answer. If the upstream fails, it returns the older answer, marked
// as failed.
func (p *pathCache) newest(ctx context.Context, path string) (*entry, error) {
	if p.IsOffline() {
		return p.orAbsent(ctx, path, p.stored, artifact.ErrOffline)
	}
	if p.config.CannotLog(ctx) { // clients would choose a newer version, and fail to verify it
		if e, err := p.stored(ctx, path); err == nil && e.absent == nil && !e.at.IsZero() {
			e.failed = time.Now()
			return e, nil
		}
	}
	budget := p.config.listBudget(path)
	asking, cancel := context.WithTimeoutCause(ctx, budget, &artifact.BudgetError{Budget: budget})
	e, err := p.ask(asking, path)
	err = artifact.InTime(asking, p.config.Log, "the upstream", err)
	cancel()
	p.NoteAnswer(err)
	if err == nil {
		return e, nil
	}
	if isCertain(err) { // held versions stay listed
		p.unpublish(ctx, path)
		p.noModules.add(module.Version{Path: path})
		return p.orAbsent(ctx, path, p.source.fromHeld, err)
	}
	p.config.Log.Info("no newer answer from upstream", "module", path, "class", p.name, "err", err)
	old, _ := p.memory.Get(path)
	if old == nil {
		if old, _ = p.stored(ctx, path); old == nil {
			return nil, fmt.Errorf("%s %s: %w", path, p.name, err)
		}
	}
	failed := *old
	failed.failed, failed.passing = time.Now(), p.config.Retry.Window > 0 && retry.Of(err) != nil
	failed.paused, _ = p.config.Retry.IsPaused(err)
	return &failed, nil
}

// unpublish removes the catalog's answer after a "not found", so that no outage brings it back.
func (p *pathCache) unpublish(ctx context.Context, path string) {
	known, err := p.Index.Listing(ctx, path)
	if err != nil || isNoModule(known) || p.op == artifact.OpLatest && !known.Latested.IsZero() && known.Latest == nil {
		return
	}
	_ = p.noModules.publish(ctx, path, p.op == artifact.OpList) // the next "not found" tries again
}

// orAbsent returns the answer of read as a fresh entry. If there is none, the entry is a "not
// found" with the cause why.
func (p *pathCache) orAbsent(ctx context.Context, path string,
	read func(context.Context, string) (*entry, error), why error) (*entry, error) {
	e, err := read(ctx, path)
	if artifact.IsAbsent(err) {
		e = &entry{absent: &CacheableError{fmt.Errorf("%s %s: %w", path, p.name, why)}}
	} else if err != nil {
		return nil, err
	}
	e.at = time.Now()
	return e, nil
}

// install merges and caches e. The epochs are those of the path and of the private entries before
// e was requested.
func (p *pathCache) install(ctx context.Context, path string, e *entry, epoch, entries uint64) (*entry, error) {
	defer p.lock(path)()

	merged, cacheable, err := p.source.merge(ctx, path, e)
	if err != nil {
		return nil, err
	}

	merged.epoch = epoch
	switch {
	case entries != p.config.Private.Epoch(): // e may be from another source than the path has now
	case cacheable:
		p.put(path, merged)
	default:
		p.memory.Delete(path)
		p.absent.Delete(p.key(path))
	}
	return merged, nil
}

// put caches e as the only answer for path. The caller holds the lock of the path.
func (p *pathCache) put(path string, e *entry) {
	if e.absent != nil {
		p.memory.Delete(path)
		ttl := p.config.ttlOf(path, p.config.NegativeTTL)
		if !e.failed.IsZero() { // the upstream may have an answer later
			ttl = min(ttl, RetryWait)
		}
		p.putAbsent(p.key(path), e.absent, ttl)
		return
	}

	p.absent.Delete(p.key(path))
	p.noModules.drop(module.Version{Path: path})
	p.memory.Put(path, e, e.cost(), 0) // an outage needs the answer at any age
}

// published updates the memory after mv was published. An empty version stands for several.
func (p *pathCache) published(ctx context.Context, mv module.Version) {
	path := mv.Path
	defer p.lock(path)()

	p.absent.Delete(p.key(path))
	e, ok := p.memory.Get(path)
	if !ok || e.counted == upstreamOnly || e.outdated {
		return
	}

	switch {
	case e.versions == nil:
		p.memory.Delete(path)
	case module.IsPseudoVersion(mv.Version): // no list has it
	case !p.IsOffline() && slices.Contains(e.versions, mv.Version): // it is listed, held or not
	default: // the next request merges, because an import may publish thousands of versions before it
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

	merged, _, err := p.source.merge(context.WithoutCancel(ctx), path, e) // other clients need it too
	if err != nil {
		p.memory.Delete(path)
		return nil
	}

	p.put(path, merged)
	return merged
}

func (p *pathCache) ask(ctx context.Context, path string) (*entry, error) {
	if p.config.Peers == nil {
		return p.source.ask(ctx, path)
	}
	here := func() (*entry, error) { return p.askUpstream(ctx, path) }
	return askOwner(ctx, p.Resolver, p.op, module.Version{Path: path}, here, p.parsePeerAnswer)
}

func (p *pathCache) parsePeerAnswer(mv module.Version, body []byte, at time.Time) (*entry, error) {
	if p.op == artifact.OpList {
		return &entry{versions: artifact.ParseList(body, mv.Path), at: at}, checkList(body)
	}
	info, err := parseResolved(body, mv.Path)
	return &entry{answer: NewAnswer(info), counted: upstreamOnly, at: at}, err
}

// askUpstream asks the upstream in a flight that clients and peers share.
func (p *pathCache) askUpstream(ctx context.Context, path string) (*entry, error) {
	job := p.config.Flights.Job("upstream "+p.key(path), p.config.listBudget(path), p.config.Flights.Small)
	e, _, err := flight.Do(ctx, job, func(ctx context.Context) (*entry, error) {
		e, err := p.source.ask(ctx, path)
		return e, artifact.InTime(ctx, p.config.Log, "the upstream", err)
	})
	if err != nil {
		return nil, err
	}
	return new(*e), nil // other requests have the same pointer
}

func (p *pathCache) answerPeer(ctx context.Context, path string) (a artifact.Answer, err error) {
	e, ok := p.memory.Get(path)
	if !ok || e.absent != nil || time.Since(e.at) >= p.config.ListTTL {
		epoch, entries := p.epoch(path).Load(), p.config.Private.Epoch()
		if e, err = p.askUpstream(ctx, path); err != nil {
			return a, fmt.Errorf("%s %s: %w", path, p.name, err)
		}
		if _, err := p.install(ctx, path, e, epoch, entries); err != nil {
			return a, err
		}
	}
	if p.op == artifact.OpList {
		return artifact.Answer{Body: artifact.FormatList(e.versions), Age: time.Since(e.at)}, nil
	}
	return artifact.Answer{Body: e.answer.Body, Age: time.Since(e.at)}, nil
}

// catchUp updates the cached entry from the catalog, and returns it. Of two concurrent answers,
// the later one in the log counts, whatever the clocks say.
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
