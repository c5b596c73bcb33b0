package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http/httptest"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/upstream"
)

// When Close times out, waiting clients are answered before the cancelled work has ended.
func TestCloseAnswersFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stubborn, asked := make(chan struct{}), make(chan struct{})
		g := newRig(t, func(c *setup) {
			c.Upstream = source{fetch: func(context.Context, module.Version, artifact.Kind, func(io.Reader, int64, string) error) error {
				close(asked)
				<-stubborn
				return artifact.ErrUnavailable
			}}
		})
		answered := make(chan struct{})
		go func() {
			defer close(answered)
			g.want(helloPath+"v1.0.0.zip", 503, "shutting down")
		}()
		<-asked
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		closed := make(chan error)
		go func() { closed <- g.Close(ctx) }()
		<-answered
		close(stubborn)
		if err := <-closed; !errors.Is(err, context.Canceled) {
			t.Errorf("Close = %v", err)
		}
	})
}

// The running and queued fetches are bounded. Requests for stored artifacts do not wait behind
// them.
func TestQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, func(c *setup) { c.MaxFetches, c.MaxQueue = 1, 2 })
		a := g.add("example.com/a@v1.0.0\n-- go.mod --\nmodule example.com/a\n")
		g.add("example.com/b@v1.0.0\n-- go.mod --\nmodule example.com/b\n")
		g.want(helloPath+"v1.0.0.mod", 200, "")
		g.up.Stall(a, artifact.Mod, 1)
		var wg sync.WaitGroup
		wg.Go(func() { g.want("/example.com/a/@v/v1.0.0.mod", 200, "") })
		g.wantAsked("/example.com/a/@v/v1.0.0.mod", 1)
		wg.Go(func() { g.want("/example.com/b/@v/v1.0.0.mod", 200, "") })
		synctest.Wait()
		if held := g.parts.Flights.Queue.Held(); held != 2 {
			t.Fatalf("%d fetches are running or queued, want 2", held)
		}
		g.want("/example.com/a/@v/v1.0.0.info", 503, "running or queued")
		g.want(helloPath+"v1.0.0.mod", 200, "")
		g.start(func(c *setup) { c.MaxQueue = 2 })
		g.want(helloPath+"v1.0.0.mod", 200, "")
		g.up.Heal()
		wg.Wait()
	})
}

// Close waits for fetches, and cancels them when its context ends. Stored artifacts are served
// throughout.
func TestClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.want(helloPath+"v1.0.0.mod", 200, "")
		g.up.Stall(helloV, artifact.Zip, 1)
		var wg sync.WaitGroup
		for range 3 { // the first client and two that joined; all get an error response
			wg.Go(func() {
				if a := g.want(helloPath+"v1.0.0.zip", 503, "shutting down"); a.header.Get("Retry-After") == "" {
					t.Error("no Retry-After")
				}
			})
		}
		g.wantAsked(helloPath+"v1.0.0.zip", 1)
		g.wantInFlight(3)
		g.want("/readyz", 200, "ready")
		ctx, cancel := context.WithCancelCause(t.Context())
		why := errors.New("time is up")
		cancel(why)
		if err := g.Close(ctx); !errors.Is(err, why) {
			t.Errorf("Close = %v", err)
		}
		wg.Wait()
		g.want("/readyz", 503, "draining")
		g.want("/healthz", 200, "ok")
		g.want(helloPath+"v1.0.0.mod", 200, "")
		g.want(helloPath+"v1.1.0.info", 503, "shutting down")
		g.nothingPending()
	})
}

// A client with as many hanging fetches as there are slots delays no other client.
func TestGreedyClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
			g := newRig(t, func(c *setup) {
				c.MaxFetches, c.MaxZipFetches = 4, 4
				proxies := c.Upstream.(*fetchtest.Proxies)
				up, err := upstream.Parse(proxies.URLs[0], upstream.Config{MaxPerHost: 8, Transport: proxies.Transport})
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(up.Close)
				c.Upstream = up
			})
			ask := func(client, path string) string {
				ctx, cancel := context.WithTimeout(fairshare.For(t.Context(), client), 20*time.Second)
				defer cancel()
				w := httptest.NewRecorder()
				g.ServeHTTP(w, httptest.NewRequest("GET", path, nil).WithContext(ctx))
				return w.Body.String()
			}
			var greedy sync.WaitGroup
			for i := range 6 {
				mv := g.add(fmt.Sprintf("example.com/slow%d@v1.0.0\n", i))
				g.up.Stall(mv, k, 1)
				greedy.Go(func() { ask("greedy", fmt.Sprintf("/%s/@v/v1.0.0.%s", mv.Path, k)) })
			}
			synctest.Wait()
			flights := g.parts.Flights
			if all, running := flights.Queue.Held(), flights.Small.Held()+flights.Zips.Held(); all != 6 || running != 4 {
				t.Fatalf("%s: %d of %d fetches are running, want 4 of 6", k, running, all)
			}

			begin := time.Now()
			if got := ask("other", helloPath+"v1.0.0."+k.String()); got != string(g.up.Artifact(helloV, k)) {
				t.Errorf("%s: another client gets %q", k, got)
			}
			if took := time.Since(begin); took != 0 {
				t.Errorf("%s: another client waited for %v, want no wait", k, took)
			}
			g.up.Release()
			greedy.Wait()
		}
	})
}

// fill takes n slots, and returns a function that frees them.
func fill(t *testing.T, p *fairshare.Pool, n int) (undo func()) {
	t.Helper()
	var all []func()
	for range n {
		leave, ok := p.Try(t.Context())
		if !ok {
			t.Fatalf("only %d places are free", len(all))
		}
		all = append(all, leave)
	}
	return func() {
		for _, leave := range all {
			leave()
		}
	}
}

func (g *rig) nothingPending() {
	g.t.Helper()
	if n := g.parts.Flights.Queue.Held() + g.parts.Flights.Small.Held() + g.parts.Flights.Zips.Held() + g.parts.Flights.Checks.Held(); n != 0 {
		g.t.Errorf("%d places are still taken", n)
	}
}
