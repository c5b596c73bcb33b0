package rig

import (
	"context"
	"errors"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/memdir"
	"modmirror/mirror/store"
)

// Unstore takes a version out of the catalog, as if the mirror had failed to store it after a list.
func Unstore(index *fetchtest.MemIndex, mv module.Version) {
	synctest.Wait()
	index.Edit(func(s *fetchtest.IndexState) { delete(s.Manifests, mv) })
}

// BeginOutage lets the cached responses expire, and takes the upstream down.
func (g *Ruled) BeginOutage() {
	time.Sleep(time.Hour)
	g.Up.Down(true)
}

const (
	FourVersions = "v0.9.0\nv1.0.0\nv1.0.1\nv1.1.0\n"
	UpToHeld     = "v0.9.0\nv1.0.0\n"
	NewestInfo   = `{"Version":"v1.1.0"}`
	HeldInfo     = `{"Version":"v1.0.0"}`
)

// NewOutageBench returns a mirror that holds v1.0.0, and has seen newer versions.
func NewOutageBench(t *testing.T, options ...func(*Setup)) *Bench {
	b := NewBench(t, &Lister{}, fetchtest.NewMemIndex(), options...)
	b.Index.Commit(t, "example.com/m", "v1.0.0")
	if b.Parts.Config.Private.Of("example.com/m") != nil {
		b.Index.MarkPrivate(module.Version{Path: "example.com/m", Version: "v1.0.0"})
	}
	b.Set(FourVersions, NewestInfo, nil, 0)
	b.Want(ListOf, 200, FourVersions)
	b.Want(LatestOf, 200, NewestInfo)
	return b
}

// ProvingSigner can sign any version whose record it gets.
type ProvingSigner struct{ SignedVersions }

func (*ProvingSigner) CheckSigning(ctx context.Context, _ module.Version, _ time.Duration,
	prove func(context.Context) (artifact.Record, error)) error {
	if _, err := prove(ctx); !artifact.IsAbsent(err) {
		return err
	}
	return nil
}

// SignedVersions is an own checksum database.
type SignedVersions struct {
	mirror.OwnSumDB
	Signed  []string
	Stalled bool
}

func (*SignedVersions) GOSUMDB(context.Context) string { return "sum.example.com+key" }

func (s *SignedVersions) IsSigned(_ context.Context, m module.Version) bool {
	return slices.Contains(s.Signed, m.Version)
}

func (s *SignedVersions) CheckSigning(context.Context, module.Version, time.Duration, func(context.Context) (artifact.Record, error)) error {
	if s.Stalled {
		return artifact.ErrUnavailable
	}
	return nil
}

// Ask requests the go.mod of name in the background. The returned function waits for the status.
func (b *Bench) Ask(name string) (status func() int) {
	w, done := httptest.NewRecorder(), make(chan struct{})
	go func() {
		defer close(done)
		b.ServeHTTP(w, httptest.NewRequest("GET", ModPath(name), nil))
	}()
	synctest.Wait()
	return func() int { <-done; return w.Code }
}

// Lister is an Upstream of lists whose answers a test sets.
type Lister struct {
	fetch.Upstream
	mu         sync.Mutex
	List       string
	LatestInfo string
	infos      map[string]string // of queries; nil: latest
	none       bool              // there is no @latest
	Err        error
	Delay      time.Duration
	asked      int
}

func (l *Lister) Ask(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	l.mu.Lock()
	l.asked++
	delay := l.Delay
	l.mu.Unlock()
	if delay > 0 {
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return artifact.Reply{}, ctx.Err()
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()

	switch {
	case l.Err != nil:
		return artifact.Reply{}, l.Err
	case q.Op == artifact.OpList:
		return fetchtest.Reply(q, l.List, nil)
	case q.Op == artifact.OpLatest && l.none:
		return artifact.Reply{}, artifact.NotExist("no @latest")
	case q.Op == artifact.OpLatest || l.infos == nil:
		return fetchtest.Reply(q, l.LatestInfo, nil)
	}

	if info, ok := l.infos[q.Module.Version]; ok {
		return fetchtest.Reply(q, info, nil)
	}
	return artifact.Reply{}, artifact.NotExist("no %s", q.Module.Version)
}

// Bench is a mirror without a network, for tests with a clock of their own.
type Bench struct {
	*assembly
	T     *testing.T
	Up    *Lister
	Index *fetchtest.MemIndex
}

func NewBench(t *testing.T, up *Lister, index *fetchtest.MemIndex, options ...func(*Setup)) *Bench {
	store, err := store.Open(memdir.New(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	c := Setup{Config: fetchtest.Config{Index: index, Store: store, Checksums: &fetchtest.Checksums{}}}
	if up != nil {
		c.Upstream = up
	}
	for _, o := range options {
		o(&c)
	}
	m, err := Assemble(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return &Bench{m, t, up, index}
}

func (b *Bench) Want(path string, status int, body string) {
	b.T.Helper()
	w := httptest.NewRecorder()
	b.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
	if w.Code != status || status == 200 && w.Body.String() != body || !strings.Contains(w.Body.String(), body) {
		b.T.Fatalf("GET %s = %d %q, want %d %q", path, w.Code, w.Body, status, body)
	}
}

// Asked expects the upstream to have been asked n times since the last call.
func (b *Bench) Asked(n int) {
	b.T.Helper()
	synctest.Wait()
	b.Up.mu.Lock()
	defer b.Up.mu.Unlock()
	if b.Up.asked != n {
		b.T.Fatalf("the upstream was asked %d times, want %d", b.Up.asked, n)
	}
	b.Up.asked = 0
}

func (b *Bench) Set(list, latest string, err error, delay time.Duration) {
	b.Up.mu.Lock()
	defer b.Up.mu.Unlock()
	b.Up.List, b.Up.LatestInfo, b.Up.Err, b.Up.Delay = list, latest, err, delay
}

const (
	ListOf   = "/example.com/m/@v/list"
	LatestOf = "/example.com/m/@latest"
)

var ErrBroken = errors.New("disk gone")

// WantNoModule checks whether the catalog says that there is no module at each path, after the
// background work has ended.
func (g *Rig) WantNoModule(want bool, paths ...string) {
	g.T.Helper()
	synctest.Wait()
	for _, path := range paths {
		l, err := g.Index.Listing(g.T.Context(), path)
		if got := err == nil && IsNoModule(l); got != want {
			g.T.Fatalf("the catalog says that %s is no module: %v, want %v; it has %+v, %v", path, got, want, l, err)
		}
	}
}

// Outage takes the upstream and the checksum database down.
func (g *Rig) Outage() {
	g.Up.Down(true)
	g.Sums.Fail(artifact.ErrUnavailable)
}

// IsNoModule reports whether l says that the upstream has no such module.
func IsNoModule(l artifact.Listing) bool {
	return !l.Listed.IsZero() && !l.LatestAt.IsZero() && len(l.Versions) == 0 && l.Latest == nil
}
