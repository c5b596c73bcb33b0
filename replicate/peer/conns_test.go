package peer

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// pipeNetwork connects all callers to one listener, in memory.
type pipeNetwork struct {
	*handoff
	dials atomic.Int32
}

func (n *pipeNetwork) Listen(string) (net.Listener, error) { return n.handoff, nil }

func (n *pipeNetwork) Dial(ctx context.Context, _ string) (net.Conn, error) {
	n.dials.Add(1)
	client, server := net.Pipe()
	n.deliver(ctx, server)
	return client, nil
}

// callerNetwork is a pipeNetwork for a node that gets no connections.
type callerNetwork struct{ *pipeNetwork }

func (n callerNetwork) Listen(string) (net.Listener, error) { return newHandoff(n.Addr()), nil }

func TestBulkConnectionMayIdleButNotStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := &pipeNetwork{handoff: newHandoff(&net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1})}
		a := start(t, "a", func(c *Config, _ *Hello) { c.Network = callerNetwork{network} })
		b := start(t, "b", func(c *Config, _ *Hello) { c.Network = network })
		b.Handle("/answers", http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
		b.Handle("/stalls", http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
		put := func(path string) error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			_, err := a.Call(ctx, Request{Addr: b.addr(), Method: http.MethodPut, Path: path, Bulk: true}, nil, 100)
			return err
		}

		for range 2 {
			if err := put("/answers"); err != nil {
				t.Fatal(err)
			}
			time.Sleep(100 * time.Second)
		}
		if got := network.dials.Load(); got != 1 {
			t.Errorf("got %d connections, want 1", got)
		}

		if err := put("/stalls"); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("a stalled transfer: got %v, want %v", err, os.ErrDeadlineExceeded)
		}
	})
}
