package rig

import (
	"context"
	"net/http"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/store/repack"
)

// Setup configures a Mirror, its parts, and the handlers of a node's other routes. A route
// without one is 404.
type Setup struct {
	fetchtest.Config
	OwnSumDB     mirror.OwnSumDB
	Ledger       mirror.Ledger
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
	*mirror.Mirror
	*transfer.Server
	Parts   *fetchtest.Parts
	Traffic *mirror.Traffic
}

func Assemble(c Setup) (*assembly, error) {
	traffic, err := mirror.NewTraffic(c.Metrics)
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

	m, err := mirror.New(mirror.Config{
		Guard: p.Guard, Resolver: p.Resolver, Fetcher: p.Fetcher, Filter: p.Filter, Prefetcher: p.Prefetcher,
		Repacked: repacked, Store: c.Store, Traffic: traffic, OwnSumDB: c.OwnSumDB, Private: c.Private,
		Retry: p.Retry, HotBytes: c.HotBytes, RequireLogin: c.RequireLogin, Ledger: c.Ledger,
		Requested: c.Requested, Step: c.Step, Log: c.Log, Metrics: c.Metrics,
		QuorumLost: func() time.Time { return time.Time{} },
	})
	return &assembly{m, p.Blobs, p, traffic}, err
}

// Site is a Mirror behind a route table like that of a node.
type Site struct {
	*assembly
	Routes map[string]http.Handler // a pattern that ends in "/" matches all paths below it
	Step   func(string)            // Config.Step; may be nil
}

func NewSite(t testing.TB, c Setup) *Site {
	t.Helper()
	s := &Site{Routes: map[string]http.Handler{}}
	c.Step = func(step string) {
		if s.Step != nil {
			s.Step(step)
		}
	}
	var err error
	if s.assembly, err = Assemble(c); err != nil {
		t.Fatal(err)
	}
	page := func(o mirror.Options, h http.Handler) http.Handler {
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
		s.Routes[path] = page(mirror.Options{}, c.Pages)
	}
	s.Routes["/modules/"] = page(mirror.Options{NamesModule: true}, c.Pages)
	s.Routes["/events"] = page(mirror.Options{Stream: true}, c.Pages)
	s.Routes["/metrics"] = page(mirror.Options{NoLogin: true}, c.MetricsHandler)
	s.Routes["/healthz"] = page(mirror.Options{NoLogin: true}, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mirror.SendText(w, r, "ok\n")
	}))
	if c.Ready == nil {
		c.Ready = func(context.Context, bool) error { return nil }
	}
	s.Routes["/readyz"] = s.Readiness(c.Ready)
	if c.Status != nil {
		s.Routes["/status"] = s.Wrap(mirror.Options{AfterStop: true}, func(w http.ResponseWriter, r *http.Request) error {
			return mirror.SendJSON(w, r, c.Status(r.Context()))
		})
	}
	if c.SumDB != nil {
		s.Routes["/sumdb/"], s.Routes["/cached-only/sumdb/"] = s.SumDB(c.SumDB), s.SumDB(c.SumDB)
	}
	if c.Prove != nil {
		s.Routes["/prove/"] = mirror.Proofs(s.Mirror, c.Prove)
	}
	return s
}

func (s *Site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	r = mirror.SingleSlashes(r)
	path := r.URL.EscapedPath()
	for pattern, h := range s.Routes {
		if path == pattern || pattern != "/" && strings.HasSuffix(pattern, "/") && strings.HasPrefix(path, pattern) {
			h.ServeHTTP(w, r)
			return
		}
	}
	s.Mirror.ServeHTTP(w, r)
}
