package index

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"net/http"
	"net/http/httptest"
	"sort"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"
	"pgregory.net/rapid"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/property"
	"modmirror/mirror/remote/feed"
	"modmirror/mirror/store"
	"modmirror/mirror/store/repack"
)

// memFeed is a feed.Catalog in memory.
type memFeed struct {
	mu      sync.Mutex
	changes []artifact.Change // guarded by mu, as the rest
	damaged map[int64]bool
	clock   time.Time
	woken   chan struct{}
}

func newMemFeed() *memFeed {
	return &memFeed{damaged: map[int64]bool{}, woken: make(chan struct{}), clock: time.UnixMicro(1e15).UTC()}
}

// add publishes a change of a version, some time after the previous change.
func (f *memFeed) add(path string, after time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clock = f.clock.Add(max(after, time.Microsecond))
	f.changes = append(f.changes, artifact.Change{Seq: int64(len(f.changes)), At: f.clock,
		Manifest: artifact.Manifest{Module: module.Version{Path: path, Version: "v1.0.0"}, Info: artifact.RefOf([]byte("x"))}})
	close(f.woken)
	f.woken = make(chan struct{})
}

// newest returns the changes that no later one of the same version follows.
func (f *memFeed) newest() (all []artifact.Change) {
	f.mu.Lock()
	defer f.mu.Unlock()
	last := map[module.Version]int64{}
	for _, c := range f.changes {
		last[c.Manifest.Module] = c.Seq
	}
	for _, c := range f.changes {
		if last[c.Manifest.Module] == c.Seq {
			all = append(all, c)
		}
	}
	return all
}

func (f *memFeed) Changes(_ context.Context, from int64) iter.Seq2[artifact.Change, error] {
	return func(yield func(artifact.Change, error) bool) {
		for _, c := range f.newest() {
			var err error
			if f.damaged[c.Seq] {
				err = fmt.Errorf("catalog row %q: %w", c.Manifest.Module, artifact.ErrDamaged)
			}
			if c.Seq >= from && !yield(c, err) {
				return
			}
		}
	}
}

func (f *memFeed) SeqAt(_ context.Context, t time.Time) (int64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return int64(sort.Search(len(f.changes), func(i int) bool { return !f.changes[i].At.Before(t) })), nil
}

func (f *memFeed) Clock(context.Context) (time.Time, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.clock, nil
}

func (f *memFeed) Cluster() string { return "C1" }

func (f *memFeed) PolicyVersion(context.Context) int64 { return 0 }

func (f *memFeed) Wake() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.woken
}

type setup struct {
	fetchtest.Config
	RequireLogin bool
}

// site is a mirror without an upstream, and its /index.
type site struct {
	*mirror.Mirror
	index http.Handler
}

// newIndexMirror returns a mirror that serves f.
func newIndexMirror(t *testing.T, f feed.Catalog, options ...func(*setup)) *site {
	t.Helper()
	check := func(err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	blobs, err := store.Open(t.TempDir())
	check(err)
	t.Cleanup(func() { blobs.Close() })

	c := setup{Config: fetchtest.Config{Index: fetchtest.NewMemIndex(), Store: blobs}}
	for _, o := range options {
		o(&c)
	}
	p, err := fetchtest.Build(c.Config)
	check(err)
	traffic, err := mirror.NewTraffic(nil)
	check(err)

	m, err := mirror.New(mirror.Config{
		Guard: p.Guard, Resolver: p.Resolver, Fetcher: p.Fetcher, Filter: p.Filter, Store: blobs, Traffic: traffic,
		Prefetcher: p.Prefetcher,
		Repacked:   repack.New(repack.Config{Log: p.Config.Log}),
		Private:    c.Private, Retry: p.Retry, RequireLogin: c.RequireLogin,
		QuorumLost: func() time.Time { return time.Time{} },
	})
	check(err)
	t.Cleanup(func() { m.Close(context.Background()) })
	return &site{m, Handler(m, c.Private, f, func() error { return nil })}
}

// indexAnswer is a parsed answer of /index.
type indexAnswer struct {
	code    int
	entries []feed.Entry
	through time.Time
	behind  int64
	header  http.Header
	body    string
}

func askIndex(t testing.TB, m *site, method, query string, password ...string) (a indexAnswer) {
	w := httptest.NewRecorder()
	r := httptest.NewRequest(method, "/index?"+query, nil)
	for _, p := range password {
		r.SetBasicAuth("u", p)
	}
	m.index.ServeHTTP(w, r)
	a.code, a.header, a.body = w.Code, w.Header(), w.Body.String()
	if w.Code != http.StatusOK {
		return a
	}
	a.through, _ = time.Parse(time.RFC3339Nano, a.header.Get(feed.HeaderThrough))
	a.behind, _ = strconv.ParseInt(a.header.Get(feed.HeaderBehind), 10, 64)
	for s := bufio.NewScanner(strings.NewReader(a.body)); s.Scan(); {
		var e feed.Entry
		if err := json.Unmarshal(s.Bytes(), &e); err != nil {
			t.Fatalf("line %q: %v", s.Text(), err)
		}
		a.entries = append(a.entries, e)
	}
	return a
}

// A client reads pages of any size while versions are published. It ends with the last change of
// each version. Only the change at which a page begins may come twice.
func TestIndexPages(t *testing.T) {
	property.Check(t, func(rt *rapid.T) {
		f := newMemFeed()
		m := newIndexMirror(t, f)
		publish := func() {
			for range rapid.IntRange(0, 8).Draw(rt, "published") {
				f.add(fmt.Sprintf("example.com/m%d", rapid.IntRange(0, 9).Draw(rt, "module")), time.Duration(rapid.IntRange(0, 3).Draw(rt, "µs"))*time.Microsecond)
			}
		}
		seen := map[string]time.Time{}
		var since, through time.Time
		read := func() int {
			q := feed.Query{Since: since, Limit: rapid.IntRange(1, 4).Draw(rt, "limit")}
			a := askIndex(t, m, http.MethodGet, q.Encode())
			if a.code != http.StatusOK || len(a.entries) > q.Limit {
				rt.Fatalf("%s: %d, %d entries", q.Encode(), a.code, len(a.entries))
			}
			news := 0
			for i, e := range a.entries {
				again := e.Timestamp.Equal(since) && i == 0
				if e.Timestamp.Before(since) || !again && !e.Timestamp.After(through) || e.Timestamp.After(a.through) {
					rt.Fatalf("%s: entry of %v; it was complete through %v, and is through %v", q.Encode(), e.Timestamp, through, a.through)
				}
				if !again {
					news++
				}
				seen[e.Path], since = e.Timestamp, e.Timestamp
			}
			if a.through.Before(through) {
				rt.Fatalf("complete through %v, before through %v", a.through, through)
			}
			if through = a.through; a.behind > 0 && len(a.entries) < q.Limit {
				rt.Fatalf("%d of %d entries, and %d changes behind", len(a.entries), q.Limit, a.behind)
			}
			if q.Limit == 1 && news == 0 && len(a.entries) == 1 { // only a known entry: the reader must raise the limit or move on
				since = since.Add(time.Microsecond)
				return 1
			}
			return news
		}
		for range rapid.IntRange(1, 12).Draw(rt, "rounds") {
			publish()
			read()
		}
		for read() > 0 {
		}
		for _, c := range f.newest() {
			if at, ok := seen[c.Manifest.Module.Path]; !ok || !at.Equal(c.At) {
				rt.Fatalf("%s was last seen as of %v, and is of %v", c.Manifest.Module, at, c.At)
			}
		}
	})
}

func TestIndexAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newMemFeed()
		for i := range 5 {
			f.add(fmt.Sprintf("example.com/m%d", i), time.Second)
		}
		f.add("corp.example/secret", time.Second)
		f.add("example.com/m0", time.Second) // its zip
		m := newIndexMirror(t, f, func(c *setup) { c.Private = private.Refused("corp.example") })
		a := askIndex(t, m, http.MethodGet, "")
		if len(a.entries) != 5 || a.entries[4].Path != "example.com/m0" || a.entries[0].Path != "example.com/m1" || strings.Contains(a.body, "secret") {
			t.Errorf("entries %+v", a.entries)
		}
		h := a.header
		if a.behind != 0 || !a.through.Equal(f.clock) || h.Get("Cache-Control") != "no-store" || h.Get(feed.HeaderID) != "C1" || h.Get("Content-Length") != strconv.Itoa(len(a.body)) ||
			h.Get("Content-Type") != "application/x-ndjson" || h.Get("Etag") != "" {
			t.Errorf("header %v", h)
		}
		two := askIndex(t, m, http.MethodGet, "limit=2&parts=1")
		if len(two.entries) != 2 || two.behind != 4 || !two.through.Equal(two.entries[1].Timestamp) || len(two.entries[0].Parts) != 1 {
			t.Errorf("two entries: %+v", two)
		}
		if head := askIndex(t, m, http.MethodHead, ""); head.code != http.StatusOK || head.body != "" || head.header.Get("Content-Length") != h.Get("Content-Length") {
			t.Errorf("HEAD: %+v", head)
		}
		if bad := askIndex(t, m, http.MethodGet, "limit=0"); bad.code != http.StatusBadRequest || !strings.Contains(bad.body, "want a number from 1 to 2000") {
			t.Errorf("a bad limit: %d %s", bad.code, bad.body)
		}
		if post := askIndex(t, m, http.MethodPost, ""); post.code != http.StatusMethodNotAllowed {
			t.Errorf("POST: %d", post.code)
		}
	})
}

// A page ends before a damaged row, and no page skips it: a follower would miss the version.
func TestIndexStopsAtDamage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newMemFeed()
		for i := range 4 {
			f.add(fmt.Sprintf("example.com/m%d", i), time.Second)
		}
		f.damaged[2] = true
		m := newIndexMirror(t, f)
		a := askIndex(t, m, http.MethodGet, "")
		if len(a.entries) != 2 || a.behind != 2 || !a.through.Equal(a.entries[1].Timestamp) {
			t.Errorf("%+v", a)
		}
		for _, since := range []int{1, 2, 3} { // 1: a reader that is up to date asks again with the time of its last entry
			f.damaged[3] = since == 3
			a := askIndex(t, m, http.MethodGet, feed.Query{Since: f.changes[since].At}.Encode())
			if a.code != 503 || a.header.Get("Retry-After") == "" || !strings.Contains(a.body, "use another node") || strings.Contains(a.body, "example.com") {
				t.Errorf("from the damage on: %d %v %s", a.code, a.header, a.body)
			}
		}
	})
}

// A waiting request is answered when there is an entry, the time is over, or the mirror stops.
func TestIndexWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newMemFeed()
		m := newIndexMirror(t, f)
		begin := time.Now()
		if a := askIndex(t, m, http.MethodGet, "wait=30s"); len(a.entries) != 0 || a.code != http.StatusOK || time.Since(begin) != 30*time.Second {
			t.Errorf("at the end of the wait, after %v: %+v", time.Since(begin), a)
		}
		got := make(chan indexAnswer, 1)
		wait := func(q feed.Query) {
			q.Wait = feed.MaxWait
			go func() { got <- askIndex(t, m, http.MethodGet, q.Encode()) }()
			synctest.Wait()
		}
		begin = time.Now()
		wait(feed.Query{})
		f.add("example.com/m", 0)
		if a := <-got; len(a.entries) != 1 || time.Since(begin) > 0 {
			t.Errorf("after an entry came: %+v", a)
		}
		begin = time.Now()
		for range feed.MaxWaiting {
			wait(feed.Query{Since: f.clock.Add(1)})
		}
		if a := askIndex(t, m, http.MethodGet, "wait=30s&since=2100-01-01T00:00:00Z"); a.code != http.StatusOK || time.Since(begin) > 0 {
			t.Errorf("with too many waiting clients, after %v: %+v", time.Since(begin), a)
		}
		m.Drain()
		for range feed.MaxWaiting {
			if a := <-got; len(a.entries) != 0 || a.code != http.StatusOK || time.Since(begin) > 0 {
				t.Fatalf("when the mirror stops, after %v: %+v", time.Since(begin), a)
			}
		}
	})
}
