package transfer_test

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/wiring"
)

// wantZip returns a peer's request for the zip of hello.
func wantZip(n *rig.Node) artifact.Want {
	return artifact.Want{Module: rig.HelloV, Kind: artifact.Zip, Ref: n.ZipRef()}
}

// A relay pulls a blob once for all peers that ask, also if they ask again.
func TestRelay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		n := c.Nodes[2]
		c.Nodes[0].Want(rig.ZipPath, 200, "PK")
		n.Lose(n.ZipRef())
		w := wantZip(n)
		stall := make(chan struct{})
		c.Set(func() { c.Tamper = func(_ int, body io.Reader) io.Reader { <-stall; return body } })
		gone, cancel := context.WithCancel(t.Context())
		cancel()
		if err := n.Relay(gone, w); !errors.Is(err, context.Canceled) {
			t.Fatalf("whoever asks is gone: %v", err)
		}
		done := make(chan error, 2)
		for range 2 {
			go func() { done <- n.Relay(t.Context(), w) }()
		}
		synctest.Wait()
		close(stall)
		if err := errors.Join(<-done, <-done); err != nil {
			t.Fatal(err)
		}
		if err := n.Store.Durable(w.Ref); err != nil {
			t.Error(err)
		}
		if err := n.Relay(t.Context(), w); err != nil {
			t.Errorf("what is here: %v", err)
		}
		got := 0
		c.Set(func() {
			for _, f := range c.Fetched {
				if strings.HasPrefix(f, "2<") {
					got++
				}
			}
		})
		if got != 1 {
			t.Errorf("it is taken %d times", got)
		}
	})
}

// The errors of a relay keep their class. A version that its catalog lacks is unavailable, not
// absent.
func TestRelayFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		n := c.Nodes[2]
		w := artifact.Want{Module: rig.HelloV, Kind: artifact.Zip, Ref: artifact.RefOf([]byte("x"))}
		if err := n.Relay(t.Context(), w); !errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a version that is not known here: %v", err)
		}
		c.Nodes[0].Want(rig.ZipPath, 200, "PK")
		if err := n.Relay(t.Context(), w); !errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("another blob than that of the catalog: %v", err)
		}
		w = wantZip(n)
		w.Background = artifact.NewBackground()
		for _, n := range c.Nodes {
			n.Lose(w.Ref)
		}
		if err := n.Relay(t.Context(), w); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("what nobody has: %v", err)
		}
		c.Set(func() { c.Down[0], c.Down[1] = true, true })
		if err := n.Relay(t.Context(), w); !errors.Is(err, artifact.ErrUnavailable) || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("while nobody answers: %v", err)
		}
	})
}

// stuckPeers never answer a pull for a client.
type stuckPeers struct {
	wiring.Peers
	asked, release chan struct{}
}

func (p stuckPeers) Fetch(ctx context.Context, w artifact.Want, accept func(io.Reader, int64, string) error) error {
	if !w.Relayed {
		close(p.asked)
		<-p.release
	}
	return p.Peers.Fetch(ctx, w, accept)
}

// All of a node's pulls for clients may be waiting for peers to relay a blob. Those peers may be
// waiting for this node to relay one, so a relay must not wait for these pulls.
func TestRelaysWaitForNoPulls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked, release := make(chan struct{}), make(chan struct{})
		c := rig.NewCluster(t, 3, func(cf *rig.Setup) { cf.MaxZipFetches, cf.Peers = 1, stuckPeers{cf.Peers, asked, release} })
		n := c.Nodes[2]
		c.Nodes[0].Want(rig.ZipPath, 200, "PK")
		n.Lose(n.ZipRef())
		var client sync.WaitGroup
		client.Go(func() { n.Request(rig.ZipPath) })
		<-asked
		if err := n.Relay(t.Context(), wantZip(n)); err != nil {
			t.Errorf("Relay = %v", err)
		}
		close(release)
		client.Wait()
	})
}
