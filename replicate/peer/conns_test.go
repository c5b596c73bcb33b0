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

	"modmirror/mirror/mirrortest/memnet"
)

// dialCounter counts the connections that a host opens.
type dialCounter struct {
	*memnet.Host
	dials atomic.Int32
}

func (n *dialCounter) Dial(ctx context.Context, addr string) (net.Conn, error) {
	n.dials.Add(1)
	return n.Host.Dial(ctx, addr)
}

func TestBulkConnectionMayIdleButNotStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := &dialCounter{Host: memnet.New(memnet.Config{}).Host("127.0.0.1")}
		a := start(t, "a", func(c *Config, _ *Hello) { c.Network, c.Listen = network, "127.0.0.1:1" })
		b := start(t, "b", func(c *Config, _ *Hello) { c.Network, c.Listen = network, "127.0.0.1:2" })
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

func TestClosingBodyEndsTransferAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := memnet.New(memnet.Config{}).Host("127.0.0.1")
		a := start(t, "a", func(c *Config, _ *Hello) { c.Network, c.Listen = network, "127.0.0.1:1" })
		b := start(t, "b", func(c *Config, _ *Hello) { c.Network, c.Listen = network, "127.0.0.1:2" })
		ended := make(chan time.Time, 1)
		b.Handle("/stalls", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_ = http.NewResponseController(w).Flush()
			<-r.Context().Done()
			ended <- time.Now()
		}))

		resp, err := a.Do(t.Context(), Request{Addr: b.addr(), Method: http.MethodGet, Path: "/stalls", Bulk: true})
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()

		closed := time.Now()
		resp.Body.Close()
		if delay := (<-ended).Sub(closed); delay > 0 {
			t.Errorf("the transfer went on for %v", delay)
		}
	})
}
