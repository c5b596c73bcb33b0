package mirror

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/store/repack"
)

// setup configures a Mirror, its parts, and the handlers of a node's other routes. A route
// without one is 404.
type setup struct {
	fetchtest.Config
	OwnSumDB     OwnSumDB
	Ledger       Ledger
	Uncompressed repack.Settings
	HotBytes     int64
	RequireLogin bool
	Requested    func(module.Version)

	SumDB, Pages, MetricsHandler http.Handler

	Ready  func(ctx context.Context, writes bool) error
	Status func(context.Context) any
	Prove  func(context.Context, module.Version) (any, error)
}

// assembly is a Mirror with its parts, and the server of blobs for its peers.
type assembly struct {
	*Mirror
	*transfer.Server
	parts *fetchtest.Parts
}

func assemble(c setup) (*assembly, error) {
	traffic, err := NewTraffic(c.Metrics)
	if err != nil {
		return nil, err
	}

	c.Busy, c.Signer = traffic.Busy, c.OwnSumDB
	p, err := fetchtest.Build(c.Config)
	if err != nil {
		return nil, err
	}

	repacked := repack.New(repack.Config{
		Settings: c.Uncompressed, Manifest: p.Resolver.Manifest, OpenZip: p.Fetcher.OpenZip,
		Log: p.Config.Log, Metrics: c.Metrics,
		IsLocal: func(ref artifact.Ref) bool { return c.Store.BlobSize(ref.Digest) > 0 },
	})

	m, err := New(Config{
		Guard: p.Guard, Resolver: p.Resolver, Fetcher: p.Fetcher, Filter: p.Filter, Prefetcher: p.Prefetcher,
		Repacked: repacked, Store: c.Store, Traffic: traffic, OwnSumDB: c.OwnSumDB, Private: c.Private,
		Retry: p.Retry, HotBytes: c.HotBytes, RequireLogin: c.RequireLogin, Ledger: c.Ledger,
		Requested: c.Requested, Step: c.Step, Log: c.Log, Metrics: c.Metrics,
		QuorumLost: func() time.Time { return time.Time{} },
	})
	return &assembly{m, p.Blobs, p}, err
}

// site is a Mirror behind a route table like that of a node.
type site struct {
	*assembly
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
	if s.assembly, err = assemble(c); err != nil {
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
	if c.Prove != nil {
		s.routes["/prove/"] = Proofs(s.Mirror, c.Prove)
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
