package git

import (
	"context"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// This file decides how new the refs must be for a request, and how often a host must list them. A
// request that needs newer refs waits for the next listing, which all waiting requests share.

// freshness has the greatest ages of the cached data that a request accepts, when it arrives.
type freshness struct {
	place   time.Duration // of the module's location: go-import pages and missing repositories
	refs    time.Duration // of the branches and tags
	missing time.Duration // of the data behind a "not found"
}

// isNew reports whether a version has no record yet, so that its next content is permanent.
func (s *Source) isNew(ctx context.Context, mv module.Version) bool {
	stored := s.clones.config.Stored
	return s.public == nil && (stored == nil || stored(ctx, mv) == nil)
}

// forVersion returns the freshness for a version's files. A new tag may need newer refs than these;
// see [burst].
func (s *Source) forVersion(isNew bool) freshness {
	c := &s.clones.config
	if !isNew {
		return freshness{place: c.RefsTTL, refs: c.RefsTTL, missing: s.lag()}
	}

	age := min(artifact.SourceLag+artifact.MirrorLag, c.RefsTTL)
	return freshness{place: age, refs: age}
}

// packageDirLag is the age of the refs behind the "not found" for a package directory. It lets the
// parallel requests of one go command share a listing.
const packageDirLag = time.Second

// forList returns the freshness for a list or @latest.
func (s *Source) forList() freshness {
	c := &s.clones.config
	f := freshness{place: c.RefsTTL, refs: c.RefsTTL, missing: s.lag()}
	if s.public == nil {
		f.refs = min(c.ListTTL, c.RefsTTL)
	}
	return f
}

// forQuery returns the freshness for a query. A private revision is missing only if new refs lack it.
func (s *Source) forQuery(mv module.Version) freshness {
	f := freshness{place: s.lag(), refs: s.lag()}

	// No client queries a canonical version. The guard checks many in a row, also deleted ones.
	if s.public != nil || artifact.IsCanonical(mv) {
		f.missing = s.lag()
	}
	return f
}

func (s *Source) lag() time.Duration { return min(artifact.SourceLag, s.clones.config.RefsTTL) }

// slowListing is the most that the duration of a listing adds to the age of its refs. Otherwise the
// refs of a slow host would expire before they arrive, and each request would list them again.
const slowListing = 2 * time.Second

// refsFor returns refs that were at most maxAge old when a request arrived, and when they were
// listed.
func (r *repo) refsFor(ctx context.Context, arrived time.Time, maxAge time.Duration) (*refs, time.Time, error) {
	if maxAge > slowListing {
		maxAge += r.slowness()
	}
	return r.refsSince(ctx, arrived.Add(-maxAge))
}

// slowness returns the part of the last listing's duration that does not count as its age.
func (r *repo) slowness() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(r.listingTook-slowListing, 0)
}

// listingBurst is the number of listings that a quiet repository gets without a wait. It covers the
// requests of one go command.
const listingBurst = 3

// awaitListing waits until [Config.ListEvery] allows another listing. It returns false if ctx ends
// first. The caller must hold r.listing.
func (r *repo) awaitListing(ctx context.Context) bool {
	r.mu.Lock()
	wait := time.Until(r.nextListing)
	r.mu.Unlock()
	return wait <= 0 || r.source.public != nil || task.Sleep(ctx, wait)
}

// countListing delays the next listing, because one has begun.
func (r *repo) countListing() {
	r.mu.Lock()
	defer r.mu.Unlock()

	every := r.clones.config.ListEvery
	saved := min(max(time.Since(r.nextListing), 0), (listingBurst-1)*every)
	r.nextListing = time.Now().Add(every - saved)
}
