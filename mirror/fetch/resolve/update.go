package resolve

import (
	"bytes"
	"context"
	"slices"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// notePublished updates the cache after mv was published. An empty version means that any number of
// the module's versions may have changed.
func (p *pathCache) notePublished(ctx context.Context, mv module.Version) {
	path := mv.Path
	defer p.lock(path)()

	p.absent.Delete(p.key(path))
	e, ok := p.memory.Get(path)
	if !ok || e.heldCount == upstreamOnly || e.outdated {
		return
	}

	if p.op == artifact.OpLatest { // the new version may have changed it
		p.memory.Delete(path)
		return
	}
	if module.IsPseudoVersion(mv.Version) {
		return // lists never contain pseudo-versions
	}
	if !p.IsOffline() && slices.Contains(e.versions, mv.Version) {
		return // already listed
	}

	// Rebuild the list on the next request rather than now, because an import may publish thousands
	// of versions.
	marked := *e
	marked.outdated = true
	p.put(path, &marked)
}

// mergeAgain adds newly stored versions to the cached list and returns the result. It returns nil
// if no list is cached or the update fails.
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

// catchUp updates the cached entry from the catalog, and returns it. If two nodes asked the
// upstream about path concurrently, the answer that comes later in the Raft log wins, regardless of
// timestamps.
func (p *pathCache) catchUp(ctx context.Context, path string) *entry {
	defer p.lock(path)()

	e, ok := p.memory.Get(path)
	epoch := p.epoch(path).Load()
	if !ok || e.epoch == epoch {
		return e
	}

	stored, err := p.lookUp(ctx, path)
	if err != nil && !artifact.IsAbsent(err) {
		return e
	}

	// Adopt the catalog's entry only if it came from a peer's refresh. An entry with a zero validAt
	// does not come from a listing.
	newer := *e
	if err == nil && !stored.validAt.IsZero() && !p.isSame(e, stored) {
		newer = *stored
	}

	merged, cacheable, err := p.source.merge(ctx, path, &newer)
	if err != nil || !cacheable {
		return e
	}

	merged.epoch = epoch
	p.put(path, merged)
	// A peer's refresh found that the module does not exist upstream.
	if merged.notFoundErr != nil {
		return nil
	}
	return merged
}

// isSame reports whether a cached entry has the same answer as the catalog.
func (p *pathCache) isSame(cached, stored *entry) bool {
	switch {
	case cached.notFoundErr != nil, stored.notFoundErr != nil:
		return false
	case p.op == artifact.OpList:
		return slices.Equal(trimToFit(cached.versions), stored.versions)
	}
	return cached.heldCount != upstreamOnly || bytes.Equal(cached.answer.Body, stored.answer.Body)
}
