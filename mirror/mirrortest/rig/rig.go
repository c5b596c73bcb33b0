package rig

import (
	"bytes"
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/memdir"
	"modmirror/mirror/store"
	"modmirror/mirror/store/upkeep"
)

// Rig is a Mirror with an upstream, a checksum database, a catalog and a store. Tests use it in a
// bubble of testing/synctest, unless they run git.
type Rig struct {
	*Site
	*upkeep.Syncer
	T     *testing.T
	Net   *Loopback
	Up    *mirrortest.Upstream
	Index *fetchtest.MemIndex
	Sums  *fetchtest.Checksums
	Store *store.Store
	Dir   string
	Reg   *prometheus.Registry
	Logs  *LockedBuffer
	Srv   *httptest.Server
}

type LockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *LockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *LockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

const Hello = "example.com/hello@v1.0.0\n-- go.mod --\nmodule example.com/hello\n-- hello.go --\npackage hello\n"

var HelloV = module.Version{Path: "example.com/hello", Version: "v1.0.0"}

// New starts a mirror in front of an upstream that has hello.
func New(t *testing.T, options ...func(*Setup)) *Rig {
	g := NewSources(t)
	g.Index, g.Dir, g.Logs = fetchtest.NewMemIndex(), memdir.New(t), new(LockedBuffer)
	g.Start(options...)
	return g
}

// NoLookAhead is for a test that needs a file to stay unfetched. What the mirror prefetches depends on
// the order of its goroutines: after a zip and a newer go.mod, it may fetch the newer zip too.
func NoLookAhead(c *Setup) { c.NoLookAhead = true }

// NewSources returns a rig without a mirror: an upstream and a checksum database that have hello.
func NewSources(t *testing.T) *Rig {
	g := &Rig{T: t, Net: newLoopback(t), Sums: &fetchtest.Checksums{}}
	g.Up = g.Net.NewUpstream()
	g.Add(Hello)
	return g
}

// Add adds a module version to the upstream and to the checksum database.
func (g *Rig) Add(archive string) module.Version {
	m := g.Up.Add(archive)
	zip, mod := g.Up.Sums(m)
	g.Sums.Set(m, zip, mod)
	return m
}

// Start starts a mirror on the existing data, as after a restart.
func (g *Rig) Start(options ...func(*Setup)) {
	if g.Site != nil {
		synctest.Wait() // the background work of the old mirror must not overlap with the new one
	}

	var err error
	if g.Store, err = store.Open(g.Dir); err != nil {
		g.T.Fatal(err)
	}
	g.Reg = prometheus.NewRegistry()
	c := Setup{Config: fetchtest.Config{Index: g.Index, Upstream: g.Net.Proxies(g.Up), Checksums: g.Sums, Store: g.Store, Metrics: g.Reg,
		Log: slog.New(slog.NewTextHandler(g.Logs, &slog.HandlerOptions{Level: slog.LevelDebug}))}}
	for _, o := range options {
		o(&c)
	}
	g.Site = NewSite(g.T, c)
	g.Syncer = g.Parts.Syncer
	srv, m, store := g.Net.Serve(g.Site), g.Mirror, g.Store
	g.Srv = srv
	g.T.Cleanup(func() {
		g.Up.Release()
		srv.Close()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := m.Close(ctx); err != nil {
			g.T.Errorf("Close: %v", err)
		}
		store.Close()
	})
}

// Response is the answer that a client got.
type Response struct {
	Status int
	Body   string
	Header http.Header
}

// Request asks the mirror without waiting for a connection; edit may change the request.
func (g *Rig) Request(path string, edit ...func(*http.Request)) Response {
	g.T.Helper()
	r, err := http.NewRequestWithContext(g.T.Context(), "GET", g.Srv.URL+path, nil)
	if err != nil {
		g.T.Fatal(err)
	}
	for _, e := range edit {
		e(r)
	}
	resp, err := g.Net.Transport.RoundTrip(r)
	if err != nil {
		g.T.Fatalf("GET %s: %v", path, err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		g.T.Fatalf("GET %s: %v", path, err)
	}
	if resp.StatusCode >= 400 {
		CheckErrorBody(g.T, path, resp, string(b), r.Method)
	}
	return Response{resp.StatusCode, string(b), resp.Header}
}

// CheckErrorBody checks the form of an error answer. Every test calls it through get.
func CheckErrorBody(t *testing.T, path string, resp *http.Response, body, method string) {
	t.Helper()
	if got := resp.Header.Get("Content-Type"); got != "text/plain; charset=utf-8" {
		t.Errorf("%s: error has the type %q", path, got)
	}
	if resp.StatusCode == 416 || method == "HEAD" {
		return
	}
	lines := strings.Split(body, "\n")
	if len(body) > 600 || strings.Count(body, "\n") > 8 || lines[0] == "" || len(lines) < 3 || !strings.HasPrefix(lines[len(lines)-2], "request id: ") {
		t.Errorf("%s: error has %d bytes, %d lines:\n%s", path, len(body), len(lines), body)
	}
	if strings.Contains(body, "127.0.0.1") || strings.ContainsFunc(strings.ReplaceAll(body, "\n", ""), func(r rune) bool { return r < ' ' || r == 0x7f }) {
		t.Errorf("%s: error shows an address or control characters:\n%q", path, body)
	}
	if cc := resp.Header.Get("Cache-Control"); cc != "no-store" && (resp.StatusCode != 404 || cc != "public, max-age=30" && cc != "private, max-age=30") {
		t.Errorf("%s: error has Cache-Control %q", path, cc)
	}
	if resp.StatusCode >= 502 && resp.Header.Get("Retry-After") == "" {
		t.Errorf("%s: %s without Retry-After", path, resp.Status)
	}
}

// Want sends a request and checks its status. It also checks for a part of the body, unless that
// part is empty.
func (g *Rig) Want(path string, status int, part string, edit ...func(*http.Request)) Response {
	g.T.Helper()
	a := g.Request(path, edit...)
	if a.Status != status || !strings.Contains(a.Body, part) {
		g.T.Fatalf("GET %s = %d %q, want %d %q", path, a.Status, a.Body, status, part)
	}
	return a
}

// Metric returns the sum of all series of a counter whose labels have these values, after the
// background work has ended.
func (g *Rig) Metric(name string, labels ...string) float64 {
	g.T.Helper()
	synctest.Wait()
	return g.MetricNow(name, labels...)
}

func (g *Rig) MetricNow(name string, labels ...string) float64 {
	g.T.Helper()
	families, err := g.Reg.Gather()
	if err != nil {
		g.T.Fatal(err)
	}
	sum := 0.0
	for _, f := range families {
		if f.GetName() != "modmirror_mirror_"+name {
			continue
		}
		for _, s := range f.GetMetric() {
			var values []string
			for _, l := range s.GetLabel() {
				values = append(values, l.GetValue())
			}
			has := func(l string) bool { return slices.Contains(values, l) }
			if !slices.ContainsFunc(labels, func(l string) bool { return !has(l) }) {
				sum += s.GetCounter().GetValue() + float64(s.GetHistogram().GetSampleCount())
			}
		}
	}
	return sum
}

// WantAsked checks how often the upstream was asked for a path, after the background work has ended.
func (g *Rig) WantAsked(path string, want int) {
	g.T.Helper()
	synctest.Wait()
	if got := g.Up.Count(path); got != want {
		g.T.Fatalf("the upstream got %d requests for %s, want %d", got, path, want)
	}
}

// NothingStored fails the test if the catalog or the store is not empty.
func (g *Rig) NothingStored() {
	g.T.Helper()
	synctest.Wait()
	if !g.Index.Empty() {
		g.T.Errorf("published: %+v", g.Index.State().Manifests)
	}
	for ref := range g.Store.All() {
		g.T.Errorf("stored: %v", ref)
	}
}

func Passing(cf *Setup) { cf.PassThrough = true }

var Kinds = []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip}

const ZipPath = HelloPath + "v1.0.0.zip"

// AtInfo is an option of a rig that writes its default log to l.
func (l *LockedBuffer) AtInfo(c *Setup) { c.Log = slog.New(slog.NewTextHandler(l, nil)) }

func ModPath(name string) string { return "/example.com/" + name + "/@v/v1.0.0.mod" }

const HelloPath = "/example.com/hello/@v/"

func NoHotCache(c *Setup) { c.HotBytes = 1 }
