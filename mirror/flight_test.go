package mirror_test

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
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/upstream"
)

// When Close times out, waiting clients are answered before the cancelled work has ended.
func TestCloseAnswersFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stubborn, asked := make(chan struct{}), make(chan struct{})
		g := rig.New(t, func(c *rig.Setup) {
			c.Upstream = rig.Source{OnFetch: func(context.Context, module.Version, artifact.Kind, func(io.Reader, int64, string) error) error {
				close(asked)
				<-stubborn
				return artifact.ErrUnavailable
			}}
		})
		answered := make(chan struct{})
		go func() {
			defer close(answered)
			g.Want(rig.HelloPath+"v1.0.0.zip", 503, "shutting down")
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
		g := rig.New(t, func(c *rig.Setup) { c.MaxFetches, c.MaxQueue = 1, 2 })
		a := g.Add("example.com/a@v1.0.0\n-- go.mod --\nmodule example.com/a\n")
		g.Add("example.com/b@v1.0.0\n-- go.mod --\nmodule example.com/b\n")
		g.Want(rig.HelloPath+"v1.0.0.mod", 200, "")
		g.Up.Stall(a, artifact.Mod, 1)
		var wg sync.WaitGroup
		wg.Go(func() { g.Want("/example.com/a/@v/v1.0.0.mod", 200, "") })
		g.WantAsked("/example.com/a/@v/v1.0.0.mod", 1)
		wg.Go(func() { g.Want("/example.com/b/@v/v1.0.0.mod", 200, "") })
		synctest.Wait()
		if held := g.Parts.Flights.Queue.Held(); held != 2 {
			t.Fatalf("%d fetches are running or queued, want 2", held)
		}
		g.Want("/example.com/a/@v/v1.0.0.info", 503, "running or queued")
		g.Want(rig.HelloPath+"v1.0.0.mod", 200, "")
		g.Start(func(c *rig.Setup) { c.MaxQueue = 2 })
		g.Want(rig.HelloPath+"v1.0.0.mod", 200, "")
		g.Up.Heal()
		wg.Wait()
	})
}

// Close waits for fetches, and cancels them when its context ends. Stored artifacts are served
// throughout.
func TestClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Want(rig.HelloPath+"v1.0.0.mod", 200, "")
		g.Up.Stall(rig.HelloV, artifact.Zip, 1)
		var wg sync.WaitGroup
		for range 3 { // the first client and two that joined; all get an error response
			wg.Go(func() {
				if a := g.Want(rig.HelloPath+"v1.0.0.zip", 503, "shutting down"); a.Header.Get("Retry-After") == "" {
					t.Error("no Retry-After")
				}
			})
		}
		g.WantAsked(rig.HelloPath+"v1.0.0.zip", 1)
		g.WantInFlight(3)
		g.Want("/readyz", 200, "ready")
		ctx, cancel := context.WithCancelCause(t.Context())
		why := errors.New("time is up")
		cancel(why)
		if err := g.Close(ctx); !errors.Is(err, why) {
			t.Errorf("Close = %v", err)
		}
		wg.Wait()
		g.Want("/readyz", 503, "draining")
		g.Want("/healthz", 200, "ok")
		g.Want(rig.HelloPath+"v1.0.0.mod", 200, "")
		g.Want(rig.HelloPath+"v1.1.0.info", 503, "shutting down")
		nothingPending(g)
	})
}

// A client with as many hanging fetches as there are slots delays no other client.
func TestGreedyClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
			g := rig.New(t, func(c *rig.Setup) {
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
				mv := g.Add(fmt.Sprintf("example.com/slow%d@v1.0.0\n", i))
				g.Up.Stall(mv, k, 1)
				greedy.Go(func() { ask("greedy", fmt.Sprintf("/%s/@v/v1.0.0.%s", mv.Path, k)) })
			}
			synctest.Wait()
			flights := g.Parts.Flights
			if all, running := flights.Queue.Held(), flights.Small.Held()+flights.Zips.Held(); all != 6 || running != 4 {
				t.Fatalf("%s: %d of %d fetches are running, want 4 of 6", k, running, all)
			}

			begin := time.Now()
			if got := ask("other", rig.HelloPath+"v1.0.0."+k.String()); got != string(g.Up.Artifact(rig.HelloV, k)) {
				t.Errorf("%s: another client gets %q", k, got)
			}
			if took := time.Since(begin); took != 0 {
				t.Errorf("%s: another client waited for %v, want no wait", k, took)
			}
			g.Up.Release()
			greedy.Wait()
		}
	})
}

func nothingPending(g *rig.Rig) {
	g.T.Helper()
	if n := g.Parts.Flights.Queue.Held() + g.Parts.Flights.Small.Held() + g.Parts.Flights.Zips.Held() + g.Parts.Flights.Checks.Held(); n != 0 {
		g.T.Errorf("%d places are still taken", n)
	}
}
