package git

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// refCache holds the branches and tags of one repo, and decides when they are listed again. A
// request that needs newer refs waits for the next listing, which all waiting requests share.
// testdata/listings.txt shows the results.
type refCache struct {
	*listings
	name  string // the repository's name in errors
	id    listerID
	every time.Duration // see [Config.ListEvery]

	list     func(context.Context) (*refs, error)
	onShared func(*refs) // called, with mu held, when the cache takes the refs of another one

	// listErr is the failure of the last listing, which ended at listErrAt. They are guarded by turn.
	listErr   error
	listErrAt time.Time

	// The remaining fields are guarded by mu.
	refs        *refs     // nil before the first listing, and after drop
	listedAt    time.Time // when the listing of refs began
	usedAt      time.Time // when a request last needed the refs
	pushedAt    time.Time // when the mirror was last notified of a push
	notFoundErr error     // the cached "no such repository" error, if any
	notFoundAt  time.Time // when the request that produced notFoundErr started
}

// listerID is equal for caches that would get the same refs. The go-import pages of several module
// paths can name one URL.
type listerID struct {
	source *Source
	url    string
}

// listings is the part of a [refCache] that all spellings of a URL share, like their clone.
type listings struct {
	turn          task.Semaphore         // allows one listing at a time
	otherSpelling task.Semaphore         // lets one request for another spelling wait for its turn
	firstURL      atomic.Pointer[string] // the spelling of the first successful listing
	burst         burst

	mu         sync.Mutex    // guards the fields below
	latestRefs *refs         // the result of the latest listing
	lister     *refCache     // the cache that made that listing
	took       time.Duration // the duration of that listing
	next       time.Time     // no listing may begin before this time
	expiredAt  time.Time     // when expireAll was last called
}

func newListings() *listings {
	return &listings{turn: make(task.Semaphore, 1), otherSpelling: make(task.Semaphore, 1)}
}

const (
	// slowListing is the most that the duration of a listing adds to the age of its refs. Otherwise the
	// refs of a slow host would expire before they arrive, and each request would list them again.
	slowListing = 2 * time.Second

	// listingBurst is the number of listings that a quiet repository gets without a wait. It covers the
	// requests of one go command.
	listingBurst = 3
)

// forRequest returns refs that were at most maxAge old when a request arrived, and when they were
// listed.
func (c *refCache) forRequest(ctx context.Context, arrived time.Time, maxAge time.Duration) (*refs, time.Time, error) {
	if maxAge > slowListing {
		maxAge += c.slowness()
	}
	return c.since(ctx, arrived.Add(-maxAge))
}

// since returns refs whose listing began after the given time, and when it began.
func (c *refCache) since(ctx context.Context, since time.Time) (*refs, time.Time, error) {
	if refs, at, err := c.cached(since); !at.IsZero() {
		return refs, at, err
	}

	arrived := time.Now()
	gaveUp := func() error { return fmt.Errorf("%s: %w: %w", c.name, context.Cause(ctx), artifact.ErrUnavailable) }

	// Each spelling needs its own listing. However many wait, they delay the usual one by one turn.
	if usual := c.firstURL.Load(); usual != nil && *usual != c.id.url {
		if !c.otherSpelling.Acquire(ctx) {
			return nil, time.Time{}, gaveUp()
		}
		defer c.otherSpelling.Release()
	}

	// Let one caller list the refs, so that concurrent callers can use its result, or its failure.
	if !c.turn.Acquire(ctx) {
		return nil, time.Time{}, gaveUp()
	}
	defer c.turn.Release()

	if refs, at, err := c.cached(since); !at.IsZero() {
		return refs, at, err
	}
	if c.listErr != nil && c.listErrAt.After(arrived) {
		return nil, time.Time{}, c.listErr
	}
	if !c.awaitPace(ctx) {
		return nil, time.Time{}, gaveUp()
	}
	return c.refresh(ctx)
}

// cached returns the cached refs or "no such repository" error, and the time of the listing that
// produced this result. A zero time means that there is no valid listing after since.
func (c *refCache) cached(since time.Time) (*refs, time.Time, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.usedAt = time.Now()

	if l := c.lister; l != nil && l.id == c.id && l.listedAt.After(c.listedAt) {
		c.refs, c.listedAt = l.refs, l.listedAt
		c.onShared(c.refs)
	}

	fresh := func(at time.Time) bool { return at.After(since) && at.After(c.expiredAt) && at.After(c.pushedAt) }
	switch {
	case c.notFoundErr != nil && fresh(c.notFoundAt):
		return nil, c.notFoundAt, c.notFoundErr
	case c.notFoundErr == nil && c.refs != nil && fresh(c.listedAt):
		return c.refs, c.listedAt, nil
	}
	return nil, time.Time{}, nil
}

// refresh lists the refs, and caches the result. The caller must hold c.turn.
func (c *refCache) refresh(ctx context.Context) (*refs, time.Time, error) {
	begin := time.Now()
	c.listErr = nil
	refs, err := c.list(ctx)

	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case err == nil:
		c.firstURL.CompareAndSwap(nil, new(c.id.url))
		c.refs, c.listedAt, c.notFoundErr = refs, begin, nil
		c.latestRefs, c.lister, c.took = refs, c, time.Since(begin)
	case artifact.IsAbsent(err):
		c.notFoundErr, c.notFoundAt = err, begin
	case ctx.Err() == nil:
		c.listErr, c.listErrAt = err, time.Now()
	}
	return refs, begin, err
}

// awaitPace waits until another listing is allowed. It returns false if ctx ends first.
func (c *refCache) awaitPace(ctx context.Context) bool {
	c.mu.Lock()
	wait := time.Until(c.next)
	c.mu.Unlock()
	return wait <= 0 || task.Sleep(ctx, wait)
}

// countListing delays the next listing, because one has begun.
func (c *refCache) countListing() {
	c.mu.Lock()
	defer c.mu.Unlock()

	saved := min(max(time.Since(c.next), 0), (listingBurst-1)*c.every)
	c.next = time.Now().Add(c.every - saved)
}

// last returns the refs in memory, however old, or nil. The time is zero if there never were any.
func (c *refCache) last() (*refs, time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.refs, c.listedAt
}

// lastUsed determines the order of eviction.
func (c *refCache) lastUsed() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.usedAt
}

// notePush makes the next request list the refs.
func (c *refCache) notePush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pushedAt = time.Now()
}

// drop frees the memory of the refs.
func (c *refCache) drop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.refs = nil
}

// latest returns the last refs of any spelling, or nil.
func (l *listings) latest() *refs {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.latestRefs
}

func (l *listings) dropLatest() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.latestRefs = nil
}

// expireAll makes the next request for each spelling list the refs.
func (l *listings) expireAll() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expiredAt = time.Now()
}

func (l *listings) hasSucceeded() bool { return l.firstURL.Load() != nil }

// slowness returns the part of the last listing's duration that does not count as its age.
func (l *listings) slowness() time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(l.took-slowListing, 0)
}
