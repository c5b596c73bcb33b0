package mirror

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

	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/memdir"
	"modmirror/mirror/store"
	"modmirror/mirror/store/upkeep"
)

// rig is a Mirror with an upstream, a checksum database, a catalog and a store. Tests use it in a
// bubble of testing/synctest, unless they run git.
type rig struct {
	*site
	*upkeep.Syncer
	t     *testing.T
	net   *loopback
	up    *mirrortest.Upstream
	index *fetchtest.MemIndex
	sums  *fetchtest.Checksums
	store *store.Store
	dir   string
	reg   *prometheus.Registry
	logs  *lockedBuffer
	srv   *httptest.Server
}

type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

const hello = "example.com/hello@v1.0.0\n-- go.mod --\nmodule example.com/hello\n-- hello.go --\npackage hello\n"

var helloV = module.Version{Path: "example.com/hello", Version: "v1.0.0"}

// newRig starts a mirror in front of an upstream that has hello.
func newRig(t *testing.T, options ...func(*setup)) *rig {
	g := newSources(t)
	g.index, g.dir, g.logs = fetchtest.NewMemIndex(), memdir.New(t), new(lockedBuffer)
	g.start(options...)
	return g
}

// noLookAhead is for a test that needs a file to stay unfetched. What the mirror prefetches depends on
// the order of its goroutines: after a zip and a newer go.mod, it may fetch the newer zip too.
func noLookAhead(c *setup) { c.NoLookAhead = true }

// newSources returns a rig without a mirror: an upstream and a checksum database that have hello.
func newSources(t *testing.T) *rig {
	g := &rig{t: t, net: newLoopback(t), sums: &fetchtest.Checksums{}}
	g.up = g.net.newUpstream()
	g.add(hello)
	return g
}

// add adds a module version to the upstream and to the checksum database.
func (g *rig) add(archive string) module.Version {
	m := g.up.Add(archive)
	zip, mod := g.up.Sums(m)
	g.sums.Set(m, zip, mod)
	return m
}

// start starts a mirror on the existing data, as after a restart.
func (g *rig) start(options ...func(*setup)) {
	if g.site != nil {
		synctest.Wait() // the background work of the old mirror must not overlap with the new one
	}

	var err error
	if g.store, err = store.Open(g.dir); err != nil {
		g.t.Fatal(err)
	}
	g.reg = prometheus.NewRegistry()
	c := setup{Config: fetchtest.Config{Index: g.index, Upstream: g.net.proxies(g.up), Checksums: g.sums, Store: g.store, Metrics: g.reg,
		Log: slog.New(slog.NewTextHandler(g.logs, &slog.HandlerOptions{Level: slog.LevelDebug}))}}
	for _, o := range options {
		o(&c)
	}
	g.site = newSite(g.t, c)
	g.Syncer = g.parts.Syncer
	srv, m, store := g.net.serve(g.site), g.Mirror, g.store
	g.srv = srv
	g.t.Cleanup(func() {
		g.up.Release()
		srv.Close()
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := m.Close(ctx); err != nil {
			g.t.Errorf("Close: %v", err)
		}
		store.Close()
	})
}

// answered is the answer that a client got.
type answered struct {
	status int
	body   string
	header http.Header
}

// get asks the mirror without waiting for a connection; edit may change the request.
func (g *rig) get(path string, edit ...func(*http.Request)) answered {
	g.t.Helper()
	r, err := http.NewRequestWithContext(g.t.Context(), "GET", g.srv.URL+path, nil)
	if err != nil {
		g.t.Fatal(err)
	}
	for _, e := range edit {
		e(r)
	}
	resp, err := g.net.transport.RoundTrip(r)
	if err != nil {
		g.t.Fatalf("GET %s: %v", path, err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		g.t.Fatalf("GET %s: %v", path, err)
	}
	if resp.StatusCode >= 400 {
		checkErrorBody(g.t, path, resp, string(b), r.Method)
	}
	return answered{resp.StatusCode, string(b), resp.Header}
}

// checkErrorBody checks the form of an error answer. Every test calls it through get.
func checkErrorBody(t *testing.T, path string, resp *http.Response, body, method string) {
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

// want sends a request and checks its status. It also checks for a part of the body, unless that
// part is empty.
func (g *rig) want(path string, status int, part string, edit ...func(*http.Request)) answered {
	g.t.Helper()
	a := g.get(path, edit...)
	if a.status != status || !strings.Contains(a.body, part) {
		g.t.Fatalf("GET %s = %d %q, want %d %q", path, a.status, a.body, status, part)
	}
	return a
}

// metric returns the sum of all series of a counter whose labels have these values, after the
// background work has ended.
func (g *rig) metric(name string, labels ...string) float64 {
	g.t.Helper()
	synctest.Wait()
	return g.metricNow(name, labels...)
}

func (g *rig) metricNow(name string, labels ...string) float64 {
	g.t.Helper()
	families, err := g.reg.Gather()
	if err != nil {
		g.t.Fatal(err)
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

// wantAsked checks how often the upstream was asked for a path, after the background work has ended.
func (g *rig) wantAsked(path string, want int) {
	g.t.Helper()
	synctest.Wait()
	if got := g.up.Count(path); got != want {
		g.t.Fatalf("the upstream got %d requests for %s, want %d", got, path, want)
	}
}

// nothingStored fails the test if the catalog or the store is not empty.
func (g *rig) nothingStored() {
	g.t.Helper()
	synctest.Wait()
	if !g.index.Empty() {
		g.t.Errorf("published: %+v", g.index.State().Manifests)
	}
	for ref := range g.store.All() {
		g.t.Errorf("stored: %v", ref)
	}
}
