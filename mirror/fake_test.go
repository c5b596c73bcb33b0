package mirror

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/store"
	"modmirror/mirror/store/upkeep"
)

// memIndex is an Index in memory: a catalog of one node.
type memIndex struct {
	mu         sync.Mutex
	manifests  map[module.Version]artifact.Manifest
	inline     map[artifact.Digest][]byte
	listings   map[string]artifact.Listing
	logged     int64                        // count of private records, which gives their ids in the own log
	publishes  int                          // number of published listings
	publishing func(artifact.Listing) error // may refuse a listing
	publish    error
	first      func(*artifact.Publication) // simulates another node that publishes first
	asked      func(what string)           // guarded by mu; called after an answer was found, before it is returned

	epoch atomic.Uint64 // of all modules
	reads atomic.Int64  // versions that were read, as manifests or in listings
}

func newMemIndex() *memIndex {
	return &memIndex{manifests: map[module.Version]artifact.Manifest{}, inline: map[artifact.Digest][]byte{}, listings: map[string]artifact.Listing{}}
}

func (x *memIndex) meanwhile(what string) {
	x.mu.Lock()
	asked := x.asked
	x.mu.Unlock()
	if asked != nil {
		asked(what)
	}
}

// whenAsked sets the callback in the field asked.
func (x *memIndex) whenAsked(f func(what string)) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.asked = f
}

func (x *memIndex) Manifest(_ context.Context, m module.Version) (artifact.Manifest, error) {
	defer x.meanwhile("manifest")
	x.mu.Lock()
	defer x.mu.Unlock()
	x.reads.Add(1)
	man, ok := x.manifests[m]
	if !ok {
		return man, fmt.Errorf("manifest of %s: %w", m, fs.ErrNotExist)
	}
	return man, nil
}

func (x *memIndex) Inline(_ context.Context, d artifact.Digest) ([]byte, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	b, ok := x.inline[d]
	if !ok {
		return nil, fmt.Errorf("inline %s: %w", d, fs.ErrNotExist)
	}
	return b, nil
}

func (x *memIndex) ModuleEpoch(string) uint64 { return x.epoch.Load() }

func (x *memIndex) Versions(_ context.Context, path string) ([]string, error) {
	versions := x.versions(path)
	x.reads.Add(int64(len(versions)))
	return versions, nil
}

func (x *memIndex) versions(path string) []string {
	x.mu.Lock()
	defer x.mu.Unlock()
	var out []string
	for m := range maps.Keys(x.manifests) {
		if m.Path == path {
			out = append(out, m.Version)
		}
	}
	return out
}

func (x *memIndex) FirstVersion(_ context.Context, path string) (string, error) {
	x.reads.Add(1)
	return append(x.versions(path), "")[0], nil
}

func (x *memIndex) HasLongListing(_ context.Context, path string) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.listings[path].Versions) > 0
}

func (x *memIndex) Held(_ context.Context, path string, skip func(string) bool) ([]string, error) {
	defer x.meanwhile("versions")
	x.mu.Lock()
	defer x.mu.Unlock()
	var out []string
	for m, man := range x.manifests {
		if m.Path == path && man.IsHeld() && (skip == nil || !skip(m.Version)) {
			out = append(out, m.Version)
		}
	}
	x.reads.Add(int64(len(out)))
	return out, nil
}

func (x *memIndex) Modules(_ context.Context, prefix, after string, limit int) ([]string, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	var out []string
	for m := range maps.Keys(x.manifests) {
		if strings.HasPrefix(m.Path, prefix) && m.Path > after && !slices.Contains(out, m.Path) {
			out = append(out, m.Path)
		}
	}
	slices.Sort(out)
	return out[:min(limit, len(out))], nil
}

func (x *memIndex) Publish(_ context.Context, p artifact.Publication) (artifact.Manifest, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.publish != nil {
		return artifact.Manifest{}, x.publish
	}
	if x.first != nil {
		other := p
		x.first(&other)
		if err := x.merge(other); err != nil {
			return artifact.Manifest{}, err
		}
	}
	if err := x.merge(p); err != nil {
		return artifact.Manifest{}, err
	}
	return x.manifests[p.Manifest.Module], nil
}

func (x *memIndex) merge(p artifact.Publication) error {
	if err := p.Manifest.Validate(); err != nil {
		return err
	}
	have, ok := x.manifests[p.Manifest.Module]
	if !ok {
		have = p.Manifest
		if r := &have.Record; r.IsOwn() && r.TreeSize == 0 {
			r.Database, r.ID, r.TreeSize = artifact.OwnLog+"test", x.logged, x.logged+1
			x.logged++
		}
	}
	have, err := have.Merge(p.Manifest)
	if err != nil {
		return err
	}
	x.manifests[p.Manifest.Module] = have
	x.epoch.Add(1)
	for _, b := range [][]byte{p.Info, p.Mod} {
		if b != nil {
			x.inline[artifact.DigestOf(b)] = bytes.Clone(b)
		}
	}
	return nil
}

func (x *memIndex) Listing(_ context.Context, path string) (artifact.Listing, error) {
	x.mu.Lock()
	defer x.mu.Unlock()
	l, ok := x.listings[path]
	x.reads.Add(int64(len(l.Versions)))
	if !ok {
		return l, fmt.Errorf("listing of %s: %w", path, fs.ErrNotExist)
	}
	return l, nil
}

func (x *memIndex) PublishListing(_ context.Context, l artifact.Listing) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.publishing != nil {
		if err := x.publishing(l); err != nil {
			return err
		}
	}
	known := x.listings[l.Path]
	known.Path = l.Path
	if !l.Listed.IsZero() {
		known.Versions, known.Listed = l.Versions, l.Listed
	}
	if !l.LatestAt.IsZero() {
		known.Latest, known.LatestAt = l.Latest, l.LatestAt
	}
	x.listings[l.Path] = known
	x.publishes++
	x.epoch.Add(1)
	return nil
}

// empty reports whether nothing was published at all.
func (x *memIndex) empty() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return len(x.manifests) == 0 && len(x.inline) == 0
}

// checksums is a checksum database in memory.
type checksums struct {
	mu      sync.Mutex
	records map[module.Version]artifact.Record
	asked   []module.Version
	down    error
}

func (c *checksums) Record(_ context.Context, m module.Version) (artifact.Record, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.asked = append(c.asked, m)
	if c.down != nil {
		return artifact.Record{}, c.down
	}
	r, ok := c.records[m]
	if !ok {
		return r, fmt.Errorf("lookup %s: %w", m, fs.ErrNotExist)
	}
	return r, nil
}

func (c *checksums) set(m module.Version, zip, mod string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	text := fmt.Sprintf("%s %s %s\n%s %s/go.mod %s\n", m.Path, m.Version, zip, m.Path, m.Version, mod)
	c.records[m] = artifact.Record{Database: "sum.example", ID: int64(len(c.records)), Text: []byte(text), TreeSize: 1000}
}

func (c *checksums) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.asked)
}

// proxies is a minimal Upstream that asks HTTP proxies in order. As in upstream.List, a body that
// breaks off is an outage, whatever accept returns.
type proxies struct {
	urls      []string
	transport http.RoundTripper // nil: upstreamTransport
}

// upstreamTransport is not http.DefaultTransport, whose idle connections every httptest.Server
// closes when it ends. That breaks the requests of parallel tests.
var upstreamTransport http.RoundTripper = &http.Transport{IdleConnTimeout: 10 * time.Second}

func (p *proxies) do(ctx context.Context, path string, accept func(io.Reader, int64, string) error) error {
	var errs []error
	for _, url := range p.urls {
		err := p.try(ctx, url, path, accept)
		if err == nil || ctx.Err() != nil {
			return err
		}
		errs = append(errs, err)
		if !artifact.IsAbsent(err) && !errors.Is(err, artifact.ErrVerification) && !errors.Is(err, artifact.ErrMalformed) {
			break
		}
	}
	return errors.Join(errs...)
}

func (p *proxies) try(ctx context.Context, url, path string, accept func(io.Reader, int64, string) error) error {
	req, err := http.NewRequestWithContext(ctx, "GET", url+path, nil)
	if err != nil {
		return err
	}
	resp, err := (&http.Client{Transport: cmp.Or(p.transport, upstreamTransport)}).Do(req)
	if err != nil {
		return fmt.Errorf("%w: %w", err, artifact.ErrUnavailable)
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case 200:
		body := &breaking{r: resp.Body}
		if err := accept(body, resp.ContentLength, url); body.err == nil || err == nil {
			return err
		}
		return body.err
	case 404, 410:
		return artifact.WithCodes(fmt.Errorf("%s%s: %s: %w", url, path, resp.Status, fs.ErrNotExist), resp.Header)
	case 403, 451:
		return fmt.Errorf("%s%s: %s: %w", url, path, resp.Status, artifact.ErrPolicy)
	}
	return fmt.Errorf("%s%s: %s: %w", url, path, resp.Status, artifact.ErrUnavailable)
}

// breaking is a body whose errors say that the source is unavailable.
type breaking struct {
	r   io.Reader
	err error
}

func (b *breaking) Read(p []byte) (int, error) {
	n, err := b.r.Read(p)
	if err != nil && err != io.EOF {
		b.err = fmt.Errorf("after some bytes: %w: %w", err, artifact.ErrUnavailable)
		err = b.err
	}
	return n, err
}

func (p *proxies) read(ctx context.Context, req artifact.Request) (b []byte, err error) {
	err = p.do(ctx, req.Path(), func(body io.Reader, _ int64, _ string) (err error) {
		b, err = io.ReadAll(io.LimitReader(body, 1<<20))
		return err
	})
	return b, err
}

func (p *proxies) Fetch(ctx context.Context, m module.Version, k artifact.Kind, accept func(io.Reader, int64, string) error) error {
	return p.do(ctx, artifact.Request{Op: artifact.OpArtifact, Module: m, Kind: k}.Path(), accept)
}

func (p *proxies) Versions(ctx context.Context, path string) ([]byte, error) {
	return p.read(ctx, artifact.Request{Op: artifact.OpList, Module: module.Version{Path: path}})
}

func (p *proxies) Latest(ctx context.Context, path string) ([]byte, error) {
	return p.read(ctx, artifact.Request{Op: artifact.OpLatest, Module: module.Version{Path: path}})
}

func (p *proxies) Query(ctx context.Context, path, query string) ([]byte, error) {
	return p.read(ctx, artifact.Request{Op: artifact.OpQuery, Module: module.Version{Path: path, Version: query}})
}

// rig is a Mirror with an upstream, a checksum database, a catalog and a store.
type rig struct {
	*site
	*upkeep.Syncer
	t     *testing.T
	up    *mirrortest.Upstream
	index *memIndex
	sums  *checksums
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
	g := &rig{t: t, up: mirrortest.New(), index: newMemIndex(), sums: &checksums{records: map[module.Version]artifact.Record{}},
		dir: t.TempDir(), logs: new(lockedBuffer)}
	t.Cleanup(g.up.Close)
	g.add(hello)
	g.start(options...)
	return g
}

// add adds a module version to the upstream and to the checksum database.
func (g *rig) add(archive string) module.Version {
	m := g.up.Add(archive)
	zip, mod := g.up.Sums(m)
	g.sums.set(m, zip, mod)
	return m
}

// start starts a mirror on the existing data, as after a restart.
func (g *rig) start(options ...func(*setup)) {
	var err error
	if g.store, err = store.Open(g.dir); err != nil {
		g.t.Fatal(err)
	}
	g.reg = prometheus.NewRegistry()
	c := setup{Config: Config{Index: g.index, Upstream: &proxies{urls: []string{g.up.URL()}}, Checksums: g.sums, Store: g.store, Metrics: g.reg,
		Log: slog.New(slog.NewTextHandler(g.logs, &slog.HandlerOptions{Level: slog.LevelDebug}))}}
	for _, o := range options {
		o(&c)
	}
	g.site = newSite(g.t, c)
	g.Syncer = g.Mirror.Fetcher().Syncer
	srv, m, store := httptest.NewServer(g.site), g.Mirror, g.store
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
	resp, err := g.srv.Client().Transport.RoundTrip(r)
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
	if len(body) > 600 || len(lines) > 8 || lines[0] == "" || len(lines) < 3 || !strings.HasPrefix(lines[len(lines)-2], "request id: ") {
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

// metric returns the sum of all series of a counter whose labels have these values.
func (g *rig) metric(name string, labels ...string) float64 {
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

// subtest is t.Run for scenarios that share the rig: while f runs, the rig reports to the subtest.
func (g *rig) subtest(name string, f func(t *testing.T)) {
	parent := g.t
	defer func() { g.t = parent }()

	parent.Run(name, func(t *testing.T) {
		g.t = t
		f(t)
	})
}

// nothingStored fails the test if the catalog or the store is not empty.
func (g *rig) nothingStored() {
	g.t.Helper()
	if !g.index.empty() {
		g.t.Errorf("published: %+v", g.index.manifests)
	}
	for ref := range g.store.All() {
		g.t.Errorf("stored: %v", ref)
	}
}
