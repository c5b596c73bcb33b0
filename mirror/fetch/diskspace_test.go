package fetch_test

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
	"modmirror/mirror/mirrortest/rig"
)

// rooms holds the free disk space of each node.
type rooms struct{ free [3]atomic.Int64 }

func (r *rooms) of(id int) func(*rig.Setup) {
	return func(c *rig.Setup) {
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
		g := rig.New(t, r.of(0))
		other := g.Add("example.com/other@v1.0.0\n-- go.mod --\nmodule example.com/other\n-- a.go --\npackage a\n")
		zip := g.Want(rig.ZipPath, 200, "PK").Body
		asked := g.Up.Count("/example.com/other/@v/v1.0.0.zip")
		r.free[0].Store(0)
		for _, kind := range []string{"info", "mod", "zip"} {
			g.Want("/example.com/other/@v/v1.0.0."+kind, 503, "no space: need 0, have 0")
		}
		if n := g.Up.Count("/example.com/other/@v/v1.0.0.zip"); n != asked {
			t.Error("the upstream is asked for what there is no room for")
		}
		if got := g.Want(rig.ZipPath, 200, "").Body; got != zip {
			t.Error("what is stored is served with other bytes")
		}
		r.free[0].Store(100) // some space, but less than the size that the upstream declares
		g.Want("/example.com/other/@v/v1.0.0.zip", 503, fmt.Sprintf("no space: need %d, have 100", len(g.Up.Artifact(other, artifact.Zip))))
		r.free[0].Store(1 << 30)
		g.Want("/example.com/other/@v/v1.0.0.zip", 200, "PK")
	})
}

// A node without disk space refuses a copy before it reads a byte. It does not fetch as an owner
// either.
func TestNoRoomForPeers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r rooms
		c := rig.NewCluster(t, 1, r.of(0))
		n, man, zip := c.Nodes[0], c.ManifestOf(rig.HelloV), c.Up.Artifact(rig.HelloV, artifact.Zip)
		for _, free := range []int64{0, int64(len(zip)) - 1} {
			r.free[0].Store(free)
			err := n.Admit(t.Context(), man, artifact.Zip, artifact.RefOf(zip), iotest.ErrReader(errors.New("read")), "node9")
			if !errors.Is(err, artifact.ErrNoSpace) {
				t.Errorf("Admit with %d bytes free = %v", free, err)
			}
		}
		r.free[0].Store(0)
		if _, err := n.Parts.Fetcher.FetchForPeer(t.Context(), rig.HelloV, artifact.Zip); !errors.Is(rig.Travel(err), artifact.ErrNoSpace) {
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
		c := rig.NewCluster(t, 2, func(cf *rig.Setup) { cf.HotBytes = 1 })
		n := c.Nodes[1]
		n.Options = append(n.Options, r.of(1))
		n.Boot()
		large := c.Up.Add("example.com/large@v1.0.0\n-- go.mod --\nmodule example.com/large\n-- a.go --\npackage a\n")
		zipSum, modSum := c.Up.Sums(large)
		c.Sums.Set(large, zipSum, modSum)
		zip := string(c.Up.Artifact(rig.HelloV, artifact.Zip))
		c.Set(func() { c.Enough = 0 }) // node 0 alone is enough
		for range 2 {
			if got := n.Want(rig.ZipPath, 200, "PK"); got.Body != zip || !strings.Contains(got.Header.Get("Cache-Control"), "immutable") {
				t.Errorf("%d bytes, %v; want the %d that are committed", len(got.Body), got.Header, len(zip))
			}
		}
		ref := n.ZipRef()
		if n.Store.Has(ref) {
			t.Error("the zip was kept")
		}
		if got := n.Want(rig.ZipPath, 206, "PK", func(r *http.Request) { r.Header.Set("Range", "bytes=0-1") }); got.Body != "PK" {
			t.Errorf("a range is %q", got.Body)
		}
		c.Set(func() {
			c.Tamper = func(_ int, body io.Reader) io.Reader { return io.MultiReader(strings.NewReader("x"), body) }
		})
		if got := n.Request(rig.ZipPath); got.Status == 200 || strings.Contains(got.Body, "PK\x03\x04") {
			t.Errorf("wrong bytes of a peer: %d %q", got.Status, got.Body)
		}
		c.Set(func() { c.Tamper = nil })
		r.free[1].Store(1 << 30)
		n.Want(rig.ZipPath, 200, "PK")
		if !n.Store.Has(ref) {
			t.Error("with room the zip is not kept")
		}
	})
}

// If the disk is too full even for the catalog, no commit can arrive. Clients get that error at
// once.
func TestStarved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var full atomic.Bool
		c := rig.NewCluster(t, 2, func(cf *rig.Setup) {
			cf.Starved = func() error {
				if full.Load() {
					return fmt.Errorf("append to the log: %w", artifact.ErrNoSpace)
				}
				return nil
			}
		})
		n := c.Nodes[1]
		c.Set(func() {
			n.Paused = true
			c.Before = func(int, artifact.Publication) { full.Store(true) }
		})
		begin := time.Now()
		n.Want(rig.ZipPath, 503, "append to the log: no space")
		if took := time.Since(begin); took != 0 {
			t.Errorf("it took %v, want no wait", took)
		}
		full.Store(false)
		n.Resume()
		n.Want(rig.ZipPath, 200, "PK")
	})
}

// Requests that wait for a write end when the node stops writing, even if the disk hangs.
func TestNobodyWaitsForADeadDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 2)
		n := c.Nodes[0]
		gate := make(chan struct{})
		defer close(gate)
		c.Set(func() { c.Before = func(int, artifact.Publication) { <-gate } })
		var all sync.WaitGroup
		for range 5 {
			all.Go(func() { n.Want(rig.ZipPath, 503, "input/output error") })
		}
		bring := make(chan error, 1)
		all.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			_, err := n.Parts.Fetcher.FetchForPeer(ctx, rig.HelloV, artifact.Zip)
			bring <- err
		})
		n.WantInFlight(5) // their fetch is at its last step, which hangs
		n.Store.Fault("fsync", syscall.EIO)
		all.Wait()
		if err := <-bring; !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("FetchForPeer = %v", err)
		}
		n.Want("/example.com/new/@v/v1.0.0.mod", 503, "input/output error")
		if _, err := n.Parts.Fetcher.FetchForPeer(t.Context(), module.Version{Path: "example.com/new", Version: "v1.0.0"}, artifact.Mod); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("FetchForPeer of something else = %v", err)
		}
	})
}

// A mirror can be closed even if its disk operations hang.
func TestCloseWhileTheDiskHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1)
		n := c.Nodes[0]
		gate, hangs := make(chan struct{}), make(chan struct{}, 1)
		t.Cleanup(func() { close(gate) }) // before the mirror of the test is closed again
		c.Set(func() { c.Before = func(int, artifact.Publication) { hangs <- struct{}{}; <-gate } })
		go func() {
			_, _ = n.Parts.Fetcher.FetchForPeer(context.WithoutCancel(t.Context()), rig.HelloV, artifact.Zip)
		}()
		<-hangs
		n.Store.Fault("fsync", syscall.EIO)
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
