package mirror

import (
	"context"
	"errors"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/memdir"
	"modmirror/mirror/store"
)

// lister is an Upstream of lists whose answers a test sets.
type lister struct {
	fetch.Upstream
	mu     sync.Mutex
	list   string
	latest string
	infos  map[string]string // of queries; nil: latest
	none   bool              // there is no @latest
	err    error
	delay  time.Duration
	asked  int
}

func (l *lister) answer(ctx context.Context, which func() string) ([]byte, error) {
	l.mu.Lock()
	l.asked++
	delay := l.delay
	l.mu.Unlock()
	if delay > 0 {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return []byte(which()), l.err
}

func (l *lister) Versions(ctx context.Context, _ string) ([]byte, error) {
	return l.answer(ctx, func() string { return l.list })
}

func (l *lister) Latest(ctx context.Context, _ string) ([]byte, error) {
	b, err := l.answer(ctx, func() string { return l.latest })
	if err == nil && l.none {
		return nil, artifact.NotExist("no @latest")
	}
	return b, err
}

func (l *lister) Query(ctx context.Context, _, query string) ([]byte, error) {
	b, err := l.answer(ctx, func() string { return l.latest })
	if err != nil || l.infos == nil {
		return b, err
	}
	if info, ok := l.infos[query]; ok {
		return []byte(info), nil
	}
	return nil, artifact.NotExist("no %s", query)
}

// bench is a mirror without a network, for tests with a clock of their own.
type bench struct {
	*assembly
	t     *testing.T
	up    *lister
	index *fetchtest.MemIndex
}

func newBench(t *testing.T, up *lister, index *fetchtest.MemIndex, options ...func(*setup)) *bench {
	store, err := store.Open(memdir.New(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	c := setup{Config: fetchtest.Config{Index: index, Store: store, Checksums: &fetchtest.Checksums{}}}
	if up != nil {
		c.Upstream = up
	}
	for _, o := range options {
		o(&c)
	}
	m, err := assemble(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return &bench{m, t, up, index}
}

func (b *bench) want(path string, status int, body string) {
	b.t.Helper()
	w := httptest.NewRecorder()
	b.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
	if w.Code != status || status == 200 && w.Body.String() != body || !strings.Contains(w.Body.String(), body) {
		b.t.Fatalf("GET %s = %d %q, want %d %q", path, w.Code, w.Body, status, body)
	}
}

// asked expects the upstream to have been asked n times since the last call.
func (b *bench) asked(n int) {
	b.t.Helper()
	synctest.Wait()
	b.up.mu.Lock()
	defer b.up.mu.Unlock()
	if b.up.asked != n {
		b.t.Fatalf("the upstream was asked %d times, want %d", b.up.asked, n)
	}
	b.up.asked = 0
}

func (b *bench) set(list, latest string, err error, delay time.Duration) {
	b.up.mu.Lock()
	defer b.up.mu.Unlock()
	b.up.list, b.up.latest, b.up.err, b.up.delay = list, latest, err, delay
}

const (
	listOf   = "/example.com/m/@v/list"
	latestOf = "/example.com/m/@latest"
)

// A version that is held shows up in a list at once, whether or not the upstream lists it. Its
// go.mod alone is not enough.
func TestListAfterPublish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.add("example.com/hello@v1.1.0\n-- go.mod --\nmodule example.com/hello\n")
		g.up.Unlist(module.Version{Path: "example.com/hello", Version: "v1.1.0"})
		g.want(helloPath+"list", 200, "v1.0.0\n")
		for _, tt := range [][2]string{{"info", "v1.0.0\n"}, {"mod", "v1.0.0\n"}, {"zip", "v1.0.0\nv1.1.0\n"}} {
			g.want(helloPath+"v1.1.0."+tt[0], 200, "")
			if a := g.want(helloPath+"list", 200, ""); a.body != tt[1] {
				t.Errorf("list with the %s = %q, want %q", tt[0], a.body, tt[1])
			}
		}
		if n := g.up.Count(helloPath + "list"); n != 1 {
			t.Errorf("upstream asked %d times", n)
		}
	})
}

// Clients get an older answer if no refresh is possible: the queue is full, or the mirror shuts
// down.
func TestStaleWithoutRefresh(t *testing.T) {
	for name, prevent := range map[string]func(b *bench) (undo func()){
		"queue full": func(b *bench) func() {
			return fill(b.t, b.parts.Flights.Queue, b.parts.Flights.Queue.Size())
		},
		"closed": func(b *bench) func() {
			if err := b.Close(b.t.Context()); err != nil {
				b.t.Error(err)
			}
			return func() {}
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			b := newBench(t, &lister{}, fetchtest.NewMemIndex())
			b.set("v1.0.0\n", `{"Version":"v1.0.0"}`, nil, 0)
			for range 2 { // the second time, memory is empty
				b.want(listOf, 200, "v1.0.0\n")
				b.want(latestOf, 200, `{"Version":"v1.0.0"}`)
				time.Sleep(5 * time.Minute)
				undo := prevent(b)
				b.want(listOf, 200, "v1.0.0\n")
				b.want(latestOf, 200, `{"Version":"v1.0.0"}`)
				b.want("/example.com/other/@v/list", 503, "")
				undo()
				b = newBench(t, b.up, b.index)
			}
		})
	}
}

// The mirror and a client's cache together keep a 404 for a minute at most.
func TestAbsentCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for ttl, want := range map[time.Duration]string{
			time.Millisecond: "public, max-age=30", 30 * time.Second: "public, max-age=30", 45 * time.Second: "public, max-age=15",
			45*time.Second + 1: "public, max-age=14", 59*time.Second + 1: "no-store", time.Hour: "no-store",
		} {
			b := newBench(t, &lister{}, fetchtest.NewMemIndex(), func(c *setup) { c.NegativeTTL = ttl })
			b.set("", "", artifact.NotExist("x"), 0)
			for _, path := range []string{listOf, "/example.com/m/@v/main.info"} {
				w := httptest.NewRecorder()
				b.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
				if got := w.Header().Get("Cache-Control"); w.Code != 404 || got != want {
					t.Errorf("%s with %v = %d, Cache-Control %q, want %q", path, ttl, w.Code, got, want)
				}
			}
		}
	})
}

// brokenIndex is a catalog that cannot answer.
type brokenIndex struct{ *fetchtest.MemIndex }

var errBroken = errors.New("disk gone")

func (brokenIndex) Manifest(context.Context, module.Version) (artifact.Manifest, error) {
	return artifact.Manifest{}, errBroken
}
func (brokenIndex) Versions(context.Context, string) ([]string, error) { return nil, errBroken }
func (brokenIndex) Held(context.Context, string, func(string) bool) ([]string, error) {
	return nil, errBroken
}
func (brokenIndex) Listing(context.Context, string) (artifact.Listing, error) {
	return artifact.Listing{}, errBroken
}

// A catalog that cannot answer is not an empty catalog.
func TestBrokenIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, offline := range []bool{false, true} {
			g := newRig(t, func(c *setup) {
				c.Index = brokenIndex{fetchtest.NewMemIndex()}
				if offline {
					c.Upstream = nil
				}
			})
			for _, p := range []string{"v1.0.0.mod", "v1.0.0.zip", "list", "../@latest"} {
				p = strings.Replace(helloPath+p, "@v/../", "", 1)
				g.want("/cached-only"+p, 500, "internal error")
				if offline || !strings.Contains(p, "latest") { // @latest needs no catalog while the upstream answers
					g.want(p, 500, "internal error")
				}
			}
		}
	})
}
