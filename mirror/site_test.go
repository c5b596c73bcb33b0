package mirror

import (
	"context"
	"net/http"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/remote/feed"
)

// setup is a Config with the handlers of a node's other routes. A route without one is 404.
type setup struct {
	Config
	SumDB, Pages, MetricsHandler http.Handler

	Feed   feed.Catalog
	Ready  func(ctx context.Context, writes bool) error
	Status func(context.Context) any
	Prove  func(context.Context, module.Version) (any, error)
}

// site is a Mirror behind a route table like that of a node.
type site struct {
	*Mirror
	routes map[string]http.Handler // a pattern that ends in "/" matches all paths below it
	step   func(string)            // Config.Step; may be nil
}

func newSite(t testing.TB, c setup) *site {
	t.Helper()
	s := &site{routes: map[string]http.Handler{}}
	c.Step = func(step string) {
		if s.step != nil {
			s.step(step)
		}
	}
	var err error
	if s.Mirror, err = New(c.Config); err != nil {
		t.Fatal(err)
	}
	page := func(o Options, h http.Handler) http.Handler {
		o.AfterStop = true
		return s.Wrap(o, func(w http.ResponseWriter, r *http.Request) error {
			if h == nil {
				return artifact.NotExist("no such page")
			}
			h.ServeHTTP(w, r)
			return nil
		})
	}
	for _, path := range []string{"/", "/search", "/assets/"} {
		s.routes[path] = page(Options{}, c.Pages)
	}
	s.routes["/modules/"] = page(Options{NamesModule: true}, c.Pages)
	s.routes["/events"] = page(Options{Stream: true}, c.Pages)
	s.routes["/metrics"] = page(Options{NoLogin: true}, c.MetricsHandler)
	s.routes["/healthz"] = page(Options{NoLogin: true}, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		SendText(w, r, "ok\n")
	}))
	if c.Ready == nil {
		c.Ready = func(context.Context, bool) error { return nil }
	}
	s.routes["/readyz"] = s.Readiness(c.Ready)
	if c.Status != nil {
		s.routes["/status"] = s.Wrap(Options{AfterStop: true}, func(w http.ResponseWriter, r *http.Request) error {
			return SendJSON(w, r, c.Status(r.Context()))
		})
	}
	if c.SumDB != nil {
		s.routes["/sumdb/"], s.routes["/cached-only/sumdb/"] = s.SumDB(c.SumDB), s.SumDB(c.SumDB)
	}
	if c.Feed != nil {
		s.routes["/index"] = s.Feed(c.Feed)
	}
	if c.Prove != nil {
		s.routes["/prove/"] = s.Proofs(c.Prove)
	}
	return s
}

func (s *site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r = SingleSlashes(r)
	path := r.URL.EscapedPath()
	for pattern, h := range s.routes {
		if path == pattern || pattern != "/" && strings.HasSuffix(pattern, "/") && strings.HasPrefix(path, pattern) {
			h.ServeHTTP(w, r)
			return
		}
	}
	s.Mirror.ServeHTTP(w, r)
}
