package web

import (
	"context"
	"net/http"
	"time"

	"modmirror/mirror/base/task"
	"modmirror/mirror/web/layout"
)

// healthPage is the data for the "health" template.
type healthPage struct {
	layout.Frame
	Live   clusterView
	Recent eventsView
}

// clusterView is the data for the "live" template: the state of the cluster.
type clusterView struct {
	Root string // as in [eventsView]
	Now  time.Time
	Cluster
	Counts bool // whether to show the version counts

	// Dashboard is nil in live updates, which all viewers share.
	Dashboard *dashboard
}

// clusterViewOf returns the part of the health page that all readers share. If the mirror serves
// private modules, it hides the counts, because they include versions that some readers may not
// see.
func (p *Page) clusterViewOf(now time.Time, c Cluster) clusterView {
	return clusterView{Now: now, Cluster: c, Counts: len(p.config.Entries.Served()) == 0}
}

// eventsView is the data for the "recent" template: the newest events.
type eventsView struct {
	// Root is the site's URL prefix, which can differ between clients. It is empty in live updates,
	// which are rendered once for all clients; page.js then adds the prefix in the browser.
	Root   string
	Now    time.Time
	Events []Event
}

func (p *Page) serveHealth(w http.ResponseWriter, r *http.Request) error {
	c, err := p.cluster(r.Context())
	if err != nil {
		return err
	}

	f := p.frame(r, "Health: modmirror")
	data := healthPage{
		Frame:  f,
		Live:   p.clusterViewOf(f.Now, c),
		Recent: eventsView{Root: f.Root, Now: f.Now, Events: p.events()},
	}
	data.Live.Root = f.Root
	if data.Live.Dashboard, err = p.dashboardFor(r, f); err != nil {
		return err
	}
	return templates.Render(w, r, http.StatusOK, "health", data)
}

const maxEvents = 30 // maximum number of events on the health page

func (p *Page) events() []Event {
	all, _ := p.config.Source.Events()
	return p.publicEvents(all)
}

// publicEvents returns up to maxEvents events that reveal neither the names nor the number of
// private versions. The Source usually blanks the Module field of an event about a private module.
// So an event without a module is shown only if it reports a problem, and never with its size.
func (p *Page) publicEvents(all []Event) []Event {
	out := make([]Event, 0, maxEvents)
	for _, e := range all {
		if e.Module == "" {
			e.Bytes = 0
		}
		isHidden := e.Module == "" && e.State == layout.OK || p.config.Private(e.Module)
		if len(out) < maxEvents && !isHidden {
			out = append(out, e)
		}
	}
	return out
}

// clusterCache caches the state of the cluster, so that concurrent page views share one query.
type clusterCache struct {
	lock      task.Semaphore // guards the fields below
	last      Cluster
	updatedAt time.Time
}

const (
	cacheAge     = time.Second
	cacheTimeout = 5 * time.Second
)

// cluster returns the state of the cluster. It queries the Source at most once per cacheAge.
func (p *Page) cluster(ctx context.Context) (Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, cacheTimeout)
	defer cancel()

	cache := &p.clusterCache
	if !cache.lock.Acquire(ctx) {
		return Cluster{}, layout.Errorf(http.StatusServiceUnavailable, "the status of this node timed out; try again")
	}
	defer cache.lock.Release()

	// During shutdown, bypass the cache, which may still show this node as ready.
	closed := p.hub.ctx.Err() != nil
	now := p.now()
	isStale := cache.updatedAt.IsZero() || now.Sub(cache.updatedAt) >= cacheAge || now.Before(cache.updatedAt)
	if closed || isStale {
		// All readers share the result, so a reader who disconnects must not cancel the refresh.
		refreshCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cacheTimeout)
		defer cancel()
		cache.last = p.config.Source.Cluster(refreshCtx)
		cache.updatedAt = now

		removed := p.config.Modules.Removed(refreshCtx)
		cache.last.Versions = max(cache.last.Versions-int64(len(removed)), 0)
	}
	return cache.last, nil
}
