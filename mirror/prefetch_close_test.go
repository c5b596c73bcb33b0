package mirror_test

import (
	"bytes"
	"context"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
)

// slowMods is an upstream that sends each go.mod when the test releases it.
type slowMods struct {
	mods  map[string][]byte        // by module path
	send  map[string]chan struct{} // closed: the go.mod is sent
	sums  *fetchtest.Checksums
	mu    sync.Mutex
	asked map[string]int
	gone  map[string]int // fetches that were cancelled
}

func newSlowMods(mods map[string]string) *slowMods {
	s := &slowMods{mods: map[string][]byte{}, send: map[string]chan struct{}{}, asked: map[string]int{}, gone: map[string]int{},
		sums: &fetchtest.Checksums{}}
	for name, text := range mods {
		p := "example.com/" + name
		s.mods[p], s.send[p] = []byte("module "+p+"\n"+text), make(chan struct{})
		s.sums.Set(module.Version{Path: p, Version: "v1.0.0"}, "h1:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=", artifact.ModSum(s.mods[p]))
	}
	return s
}

func (s *slowMods) fetch(ctx context.Context, m module.Version, _ artifact.Kind, accept func(io.Reader, int64, string) error) error {
	s.note(s.asked, m.Path)
	select {
	case <-s.send[m.Path]:
	case <-ctx.Done():
		s.note(s.gone, m.Path)
		return ctx.Err()
	}
	return accept(bytes.NewReader(s.mods[m.Path]), int64(len(s.mods[m.Path])), "x")
}

func (s *slowMods) note(where map[string]int, path string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	where[path]++
}

// check waits for all goroutines, and compares how often name was fetched and cancelled.
func (s *slowMods) check(t *testing.T, name string, asked, gone int) {
	t.Helper()
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	if p := "example.com/" + name; s.asked[p] != asked || s.gone[p] != gone {
		t.Errorf("%s was fetched %d times and given up %d times, want %d, %d", name, s.asked[p], s.gone[p], asked, gone)
	}
}

// newAheadBench is a mirror in front of an upstream where old, which is sent at once, requires
// others.
func newAheadBench(t *testing.T) (*rig.Bench, *slowMods, *rig.Rig) {
	up := newSlowMods(map[string]string{"old": "require example.com/a v1.0.0\nrequire example.com/b v1.0.0\n", "a": "", "b": "", "other": ""})
	reg := prometheus.NewRegistry()
	b := rig.NewBench(t, nil, fetchtest.NewMemIndex(), func(c *rig.Setup) {
		c.Upstream, c.Checksums, c.Metrics = rig.Source{OnFetch: up.fetch}, up.sums, reg
	})
	close(up.send["example.com/old"])
	b.Want(rig.ModPath("old"), 200, string(up.mods["example.com/old"]))
	up.check(t, "a", 1, 0)
	up.check(t, "b", 1, 0)
	return b, up, &rig.Rig{T: t, Reg: reg}
}

// A running prefetch is finished, even if clients stop asking.
func TestLookAheadGoesOn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, up, metrics := newAheadBench(t)
		time.Sleep(100 * time.Second)
		up.check(t, "a", 1, 0)
		close(up.send["example.com/a"])
		joined := b.Ask("b")
		up.check(t, "b", 1, 0)
		close(up.send["example.com/b"])
		if a, b := b.Ask("a")(), joined(); a != 200 || b != 200 {
			t.Errorf("clients are answered %d and %d", a, b)
		}
		up.check(t, "a", 1, 0)
		if n := metrics.Metric("look_ahead_total", "useful"); n != 2 {
			t.Errorf("useful: %v, want 2", n)
		}
	})
}

// Close cancels the prefetches that no client has joined.
func TestCloseGivesUpLookAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, up, _ := newAheadBench(t)
		joined := b.Ask("b")
		closed := make(chan error)
		go func() { closed <- b.Close(context.Background()) }()
		up.check(t, "a", 1, 1)
		up.check(t, "b", 1, 0)
		close(up.send["example.com/b"])
		if err, status := <-closed, joined(); err != nil || status != 200 {
			t.Errorf("Close = %v; a client who joined is answered %d", err, status)
		}
	})
}
