package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// rooms holds the free disk space of each node.
type rooms struct{ free [3]atomic.Int64 }

func (r *rooms) of(id int) func(*setup) {
	return func(c *setup) {
		c.CheckSpace = func(need int64) error {
			if free := r.free[id].Load(); free <= need {
				return fmt.Errorf("%w: need %d, have %d", artifact.ErrNoSpace, need, free)
			}
			return nil
		}
	}
}

// A mirror without disk space fetches nothing, says why, and serves its stored artifacts. It
// recovers by itself when there is space.
func TestNoRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rooms
		r.free[0].Store(1 << 30)
		g := newRig(t, r.of(0))
		other := g.add("example.com/other@v1.0.0\n-- go.mod --\nmodule example.com/other\n-- a.go --\npackage a\n")
		zip := g.want(zipPath, 200, "PK").body
		asked := g.up.Count("/example.com/other/@v/v1.0.0.zip")
		r.free[0].Store(0)
		for _, kind := range []string{"info", "mod", "zip"} {
			g.want("/example.com/other/@v/v1.0.0."+kind, 503, "no space: need 0, have 0")
		}
		if n := g.up.Count("/example.com/other/@v/v1.0.0.zip"); n != asked {
			t.Error("the upstream is asked for what there is no room for")
		}
		if got := g.want(zipPath, 200, "").body; got != zip {
			t.Error("what is stored is served with other bytes")
		}
		r.free[0].Store(100) // some space, but less than the size that the upstream declares
		g.want("/example.com/other/@v/v1.0.0.zip", 503, fmt.Sprintf("no space: need %d, have 100", len(g.up.Artifact(other, artifact.Zip))))
		r.free[0].Store(1 << 30)
		g.want("/example.com/other/@v/v1.0.0.zip", 200, "PK")
	})
}

// A node without disk space refuses a copy before it reads a byte. It does not fetch as an owner
// either.
func TestNoRoomForPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rooms
		c := newCluster(t, 1, r.of(0))
		n, man, zip := c.nodes[0], c.manifestOf(helloV), c.up.Artifact(helloV, artifact.Zip)
		for _, free := range []int64{0, int64(len(zip)) - 1} {
			r.free[0].Store(free)
			err := n.Admit(t.Context(), man, artifact.Zip, artifact.RefOf(zip), iotest.ErrReader(errors.New("read")), "node9")
			if !errors.Is(err, artifact.ErrNoSpace) {
				t.Errorf("Admit with %d bytes free = %v", free, err)
			}
		}
		r.free[0].Store(0)
		if _, err := n.fetcher.FetchForPeer(t.Context(), helloV, artifact.Zip); !errors.Is(travel(err), artifact.ErrNoSpace) {
			t.Errorf("FetchForPeer = %v", err)
		}
		r.free[0].Store(1 << 30)
		if err := n.Admit(t.Context(), man, artifact.Zip, artifact.RefOf(zip), bytes.NewReader(zip), "node9"); err != nil {
			t.Errorf("Admit with room: %v", err)
		}
	})
}

// A peer fetches for the client of a node without disk space. That node verifies and sends the
// bytes, and does not store them. It refuses a wrong or too large blob.
func TestPassingBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rooms
		c := newCluster(t, 2, func(cf *setup) { cf.HotBytes = 1 })
		n := c.nodes[1]
		n.options = append(n.options, r.of(1))
		n.boot()
		large := c.up.Add("example.com/large@v1.0.0\n-- go.mod --\nmodule example.com/large\n-- a.go --\npackage a\n")
		zipSum, modSum := c.up.Sums(large)
		c.sums.Set(large, zipSum, modSum)
		zip := string(c.up.Artifact(helloV, artifact.Zip))
		c.set(func() { c.enough = 0 }) // node 0 alone is enough
		for range 2 {
			if got := n.want(zipPath, 200, "PK"); got.body != zip || !strings.Contains(got.header.Get("Cache-Control"), "immutable") {
				t.Errorf("%d bytes, %v; want the %d that are committed", len(got.body), got.header, len(zip))
			}
		}
		ref := n.zipRef()
		if n.store.Has(ref) {
			t.Error("the zip was kept")
		}
		if got := n.want(zipPath, 206, "PK", func(r *http.Request) { r.Header.Set("Range", "bytes=0-1") }); got.body != "PK" {
			t.Errorf("a range is %q", got.body)
		}
		c.set(func() {
			c.tamper = func(_ int, body io.Reader) io.Reader { return io.MultiReader(strings.NewReader("x"), body) }
		})
		if got := n.get(zipPath); got.status == 200 || strings.Contains(got.body, "PK\x03\x04") {
			t.Errorf("wrong bytes of a peer: %d %q", got.status, got.body)
		}
		c.set(func() { c.tamper = nil })
		r.free[1].Store(1 << 30)
		n.want(zipPath, 200, "PK")
		if !n.store.Has(ref) {
			t.Error("with room the zip is not kept")
		}
	})
}

// If the disk is too full even for the catalog, no commit can arrive. Clients get that error at
// once.
func TestStarved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var full atomic.Bool
		c := newCluster(t, 2, func(cf *setup) {
			cf.Starved = func() error {
				if full.Load() {
					return fmt.Errorf("append to the log: %w", artifact.ErrNoSpace)
				}
				return nil
			}
		})
		n := c.nodes[1]
		c.set(func() {
			n.paused = true
			c.before = func(int, artifact.Publication) { full.Store(true) }
		})
		begin := time.Now()
		n.want(zipPath, 503, "append to the log: no space")
		if took := time.Since(begin); took != 0 {
			t.Errorf("it took %v, want no wait", took)
		}
		full.Store(false)
		n.resume()
		n.want(zipPath, 200, "PK")
	})
}

// Requests that wait for a write end when the node stops writing, even if the disk hangs.
func TestNobodyWaitsForADeadDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		n := c.nodes[0]
		gate := make(chan struct{})
		defer close(gate)
		c.set(func() { c.before = func(int, artifact.Publication) { <-gate } })
		var all sync.WaitGroup
		for range 5 {
			all.Go(func() { n.want(zipPath, 503, "input/output error") })
		}
		bring := make(chan error, 1)
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			_, err := n.fetcher.FetchForPeer(ctx, helloV, artifact.Zip)
			bring <- err
		})
		n.wantInFlight(5) // their fetch is at its last step, which hangs
		n.store.Fault("fsync", syscall.EIO)
		all.Wait()
		if err := <-bring; !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("FetchForPeer = %v", err)
		}
		n.want("/example.com/new/@v/v1.0.0.mod", 503, "input/output error")
		if _, err := n.fetcher.FetchForPeer(t.Context(), module.Version{Path: "example.com/new", Version: "v1.0.0"}, artifact.Mod); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("FetchForPeer of something else = %v", err)
		}
	})
}

// A mirror can be closed even if its disk operations hang.
func TestCloseWhileTheDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		n := c.nodes[0]
		gate, hangs := make(chan struct{}), make(chan struct{}, 1)
		t.Cleanup(func() { close(gate) }) // before the mirror of the test is closed again
		c.set(func() { c.before = func(int, artifact.Publication) { hangs <- struct{}{}; <-gate } })
		go func() { _, _ = n.fetcher.FetchForPeer(context.WithoutCancel(t.Context()), helloV, artifact.Zip) }()
		<-hangs
		n.store.Fault("fsync", syscall.EIO)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		closed := make(chan error, 1)
		go func() { closed <- n.Close(ctx) }()
		select {
		case err := <-closed:
			if err == nil || !strings.Contains(err.Error(), "the disk hangs") {
				t.Errorf("Close = %v", err)
			}
		case <-time.After(30 * time.Second / 2):
			t.Error("Close waits for what hangs")
		}
	})
}
