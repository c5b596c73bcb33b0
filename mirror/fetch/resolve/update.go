package resolve

import (
	"bytes"
	"context"
	"slices"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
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
	if p.Source(path).CanBeAsked && slices.Contains(e.versions, mv.Version) {
		return // already listed
	}

	// Rebuild the list on the next request rather than now, because an import may publish thousands
	// of versions.
	marked := *e
	marked.outdated = true
	p.put(path, &marked)
}

// catchUp updates the cached entry with newly stored versions and the listings of peers. It returns
// nil if no usable entry is left. If two nodes asked the upstream about path concurrently, the answer
// that comes later in the Raft log wins, regardless of timestamps.
func (p *pathCache) catchUp(ctx context.Context, path string) *entry {
	defer p.lock(path)()
	ctx = stall.HideBudgets(context.WithoutCancel(ctx)) // other clients need the result too

	e, ok := p.memory.Get(path)
	epoch := p.epoch(path).Load()
	if !ok || e.epoch == epoch && !e.outdated {
		return e
	}

	newer := *e
	if e.epoch != epoch && p.config.Peers != nil {
		// An entry with a zero validAt does not come from a listing.
		stored, err := p.lookUp(ctx, path)
		if err != nil && !artifact.IsAbsent(err) {
			epoch = e.epoch // the next request tries again
		} else if err == nil && !stored.validAt.IsZero() && !p.isSame(e, stored) {
			newer = *stored
		}
	}

	merged, cacheable, err := p.merge(ctx, path, &newer)
	if err != nil && e.outdated {
		p.memory.Delete(path)
		return nil
	}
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
