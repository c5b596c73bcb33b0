package resolve

import (
	"context"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/fetch/health"
)

// BudgetForEdge returns how long a centre lets a list or query of an edge go without progress, over
// all attempts. It leaves time to fall back on the last list.
func (r *Resolver) BudgetForEdge() time.Duration {
	return max(r.config.Flights.FetchBudget, 2*r.config.ListBudget)
}

// pushQuery is a special query that marks a peer's list request as a push notification.
const pushQuery = "pushed"

// maxPushRefreshes is how many cached answers are refreshed concurrently after a push.
const maxPushRefreshes = 8

// Pushed invalidates the cluster's cached answers about a repository after the git host has
// reported a push. root is the module path of the repository. Pushed blocks for at most
// [Settings.StaleWait].
func (r *Resolver) Pushed(ctx context.Context, root string) {
	if !r.Source(root).SendsPushes {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, r.config.StaleWait)
	defer cancel()
	if r.config.Peers != nil {
		// First notify the node that keeps the clone of the repository. If that fails, its cached
		// answers simply expire as usual.
		if _, _, err := r.config.Peers.Ask(ctx, artifact.OpList, root, pushQuery); err != nil {
			r.config.Log.Debug("cannot tell the owner of a repository of a push", "module", root, "err", err)
		}
	}
	r.forgetRepository(ctx, root)
}

// forgetRepository expires this node's cached answers about a repository. In a cluster, it also
// refreshes those that were still fresh. Peers may have cached them too, and learn of the change
// when the refresh updates the catalog.
func (r *Resolver) forgetRepository(ctx context.Context, root string) {
	if r.config.ExpireRefs != nil {
		r.config.ExpireRefs(root)
	}

	root = names.Canonical(root)
	// A key has the form "PATH", "KIND PATH" or "KIND PATH@VERSION".
	isAffected := func(key string) bool {
		path, _, _ := strings.Cut(key[strings.IndexByte(key, ' ')+1:], "@")
		return len(path) >= len(root) && strings.EqualFold(path[:len(root)], root) &&
			strings.HasPrefix(names.Canonical(path)+"/", root+"/")
	}

	for _, key := range r.absent.Keys(isAffected) {
		r.absent.Delete(key)
	}
	for _, key := range r.queries.Keys(isAffected) {
		r.queries.Delete(key)
	}

	var refreshes []func() error
	for _, p := range []*pathCache{r.list, r.latest} {
		for _, path := range p.memory.Keys(isAffected) {
			if p.expire(path) && r.config.Peers != nil {
				refreshes = append(refreshes, func() error {
					q := artifact.Question{Op: p.op, Module: module.Version{Path: path}}
					_, _, err := p.joinRefresh(ctx, q, time.Now(), health.Briefly)
					return err
				})
			}
		}
	}

	var g errgroup.Group
	g.SetLimit(maxPushRefreshes)
	for _, refresh := range refreshes {
		if ctx.Err() == nil {
			g.Go(refresh)
		}
	}
	if err := g.Wait(); err != nil { // the next request repeats the refresh
		r.config.Log.Debug("cannot refresh a list after a push", "module", root, "err", err)
	}
}

// expire marks the cached answer for path as stale, so that it is served only if it cannot be
// refreshed. It reports whether the answer was still fresh.
func (p *pathCache) expire(path string) bool {
	defer p.lock(path)()
	e, ok := p.memory.Get(path)
	if !ok || !e.isYounger(p.Source(path).ListTTL) {
		return false
	}

	old := *e
	old.validAt = time.Now().Add(-p.Source(path).ListTTL)
	p.memory.Put(path, &old, old.cost(), noExpiry)
	return true
}
