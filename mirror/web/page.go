package web

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/task"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

// Config configures a [Page].
type Config struct {
	Site         *layout.Site
	Source       Source
	Modules      *stored.Modules
	Private      func(path string) bool // reports whether a module is private; if nil, all are public
	Entries      *private.List          // the configured private module patterns; may be nil
	RequireLogin bool                   // clients need a login for all modules
	Streams      int                    // maximum number of open event streams; defaults to 64

	// GOSUMDB returns the key of the mirror's own checksum database. If it is nil or returns "",
	// the setup instructions leave GOSUMDB unchanged.
	GOSUMDB func(context.Context) string

	// Who authenticates a request and runs its ledger query, limited to what the client may see. If
	// it is nil, /who is disabled.
	Who func(*http.Request) (ledger.Answer, error)
}

// needsLogin reports whether clients need a login for some modules.
func (c *Config) needsLogin() bool { return c.RequireLogin || c.Entries.NeedLogin() }

// Page is the [http.Handler] for the front page, the health page and the other routes listed in the
// package comment. Create one with [New].
type Page struct {
	config Config
	hub    *hub
	now    func() time.Time

	clusterCache
	arrivals arrivals
	synopses *lru.Cache[artifact.Digest, string] // module synopses, keyed by zip digest
	old      *lru.Cache[module.Version, bool]    // versions known to be too old to list as recent releases
}

// New returns a Page. The caller must call Close to stop the goroutine that feeds event streams.
func New(c Config) (*Page, error) {
	if c.Site == nil || c.Source == nil || c.Modules == nil {
		return nil, errors.New("web: Site, Source and Modules are needed")
	}

	if c.Private == nil {
		c.Private = func(string) bool { return false }
	}
	if c.GOSUMDB == nil {
		c.GOSUMDB = func(context.Context) string { return "" }
	}
	if c.Streams <= 0 {
		c.Streams = 64
	}

	p := &Page{config: c, now: time.Now, clusterCache: clusterCache{lock: make(task.Semaphore, 1)}}
	p.synopses = lru.New[artifact.Digest, string](1 << 20)
	p.old = lru.New[module.Version, bool](1 << 20)
	p.hub = newHub(p, c.Site.NewSlots(c.Streams, c.Streams/4, "open health pages"))
	return p, nil
}

// ServeHTTP implements [http.Handler]. The method is GET or HEAD.
func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	p.config.Site.Handler(p.serve).ServeHTTP(w, r)
}

func (p *Page) serve(w http.ResponseWriter, r *http.Request) error {
	switch path := r.URL.EscapedPath(); {
	case path == "/":
		return p.serveHome(w, r)
	case path == "/health":
		return p.serveHealth(w, r)
	case path == "/robots.txt":
		layout.SendText(w, r, http.StatusOK, robots)
		return nil
	case path == "/events":
		return p.serveEvents(w, r)
	case path == "/who" && p.config.Who != nil:
		return p.serveWho(w, r)
	case strings.HasPrefix(path, layout.AssetsPrefix):
		return layout.ServeAsset(w, r)
	}
	return layout.NotFound("there is no page here")
}

func (p *Page) frame(r *http.Request, title string) layout.Frame {
	f := p.config.Site.Frame(r, title)
	f.Now = p.now().UTC()
	return f
}

// robots keeps crawlers away from all pages but the front page and the manual.
const robots = "User-agent: *\nAllow: /$\nAllow: /manual/\nAllow: /assets/\nDisallow: /\n"

// healthPage is the data for the "health" template.
type healthPage struct {
	layout.Frame
	Live   live
	Recent recent
}

// live is the data for the "live" template: the state of the cluster.
type live struct {
	Now time.Time
	Cluster
	Counts bool // whether to show the version counts
}

// live returns the part of the health page that all readers share. If the mirror serves private
// modules, it hides the counts, because they include versions that some readers may not see.
func (p *Page) live(now time.Time, c Cluster) live {
	return live{now, c, len(p.config.Entries.Served()) == 0}
}

// recent is the data for the "recent" template: the newest events.
type recent struct {
	Root   string // URL prefix; empty in event streams, which all clients share, so page.js adds it
	Now    time.Time
	Events []Event
}

func (p *Page) serveHealth(w http.ResponseWriter, r *http.Request) error {
	c, err := p.clusterCache.cluster(r.Context(), p)
	if err != nil {
		return err
	}

	f := p.frame(r, "Health: modmirror")
	data := healthPage{f, p.live(f.Now, c), recent{f.Root, f.Now, p.events()}}
	return templates.Render(w, r, http.StatusOK, "health", data)
}

const maxEvents = 30 // maximum number of events on the health page

func (p *Page) events() []Event {
	all, _ := p.config.Source.Events()
	return p.publicEvents(all)
}

// publicEvents returns up to maxEvents events that reveal neither the names nor the number of
// private versions. Events about private modules usually arrive with Module already blank. Such
// events are shown only if they report a problem, and without their size.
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

// clusterCache caches the state of the cluster, so that a thousand readers cost no more than one.
type clusterCache struct {
	lock task.Semaphore // guards the fields below
	last Cluster
	at   time.Time
}

const (
	cacheAge     = time.Second
	cacheTimeout = 5 * time.Second
)

// cluster returns a state that is at most cacheAge old.
func (g *clusterCache) cluster(ctx context.Context, p *Page) (Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, cacheTimeout)
	defer cancel()

	if !g.lock.Acquire(ctx) {
		return Cluster{}, layout.Errorf(http.StatusServiceUnavailable, "the status of this node timed out; try again")
	}
	defer g.lock.Release()

	closed := p.hub.stop.Err() != nil // during shutdown, bypass the cache, which would be out of date
	now := p.now()
	isStale := g.at.IsZero() || now.Sub(g.at) >= cacheAge || now.Before(g.at)
	if closed || isStale {
		// All readers share the result, so one that disconnects must not cancel the call.
		look, cancel := context.WithTimeout(context.WithoutCancel(ctx), cacheTimeout)
		defer cancel()
		g.last, g.at = p.config.Source.Cluster(look), now
		g.last.Versions = max(g.last.Versions-int64(len(p.config.Modules.Removed(look))), 0)
	}
	return g.last, nil
}

const maxReason = 420 // maximum length in bytes of an error message on a page
