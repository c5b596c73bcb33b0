package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus/promhttp"

	"modmirror/mirror"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
)

// The pages get their own paths and no others.
func TestPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		paths := []string{"/", "/search?q=x", "/events", "/modules/example.com/hello", "/assets/page.css"}
		g := rig.New(t)
		for _, path := range paths {
			g.Want(path, 404, "")
		}
		during, busy := int64(-1), false
		g.Start(func(c *rig.Setup) {
			c.Pages = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				during, busy = g.Traffic.Serving(), g.Traffic.Busy()
				if r.URL.Path == "/search" {
					w.WriteHeader(http.StatusServiceUnavailable)
				}
				fmt.Fprintf(w, "page %s", r.URL.Path)
			})
		})
		for _, path := range paths {
			status, serving := 200, int64(1)
			switch path {
			case "/search?q=x":
				status = 503
			case "/events":
				serving = 0 // the scrub does not wait for its end
			}
			w := httptest.NewRecorder()
			g.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
			if want := "page " + strings.TrimSuffix(path, "?q=x"); w.Code != status || w.Body.String() != want {
				t.Errorf("%s: %d %q, want %d %q", path, w.Code, w.Body, status, want)
			}
			if during != serving {
				t.Errorf("%s counts as %d requests, want %d", path, during, serving)
			}
			if busy != (serving > 0) {
				t.Errorf("%s: the scrub gives way: %v", path, busy)
			}
		}
		if n := g.Traffic.Serving(); n != 0 {
			t.Errorf("%d requests are being answered", n)
		}
		for _, path := range []string{"/searching", "/events/", "/modules", "/assets"} {
			if a := g.Request(path); a.Status != 404 && a.Status != 400 {
				t.Errorf("%s: %d %q", path, a.Status, a.Body)
			}
		}
		g.Want(rig.HelloPath+"v1.0.0.zip", 200, "")
		for labels, n := range map[[3]string]float64{{"page", "hit", "200"}: 3, {"page", "error", "503"}: 1, {"events", "hit", "200"}: 1} {
			if got := g.Metric("requests_total", labels[:]...); got != n {
				t.Errorf("requests %v = %v, want %v", labels, got, n)
			}
		}
	})
}

func TestOperations(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Want("/healthz", 200, "ok")
		g.Want("/readyz", 200, "ready")
		g.Want("/status", 404, "")
		g.Want("/metrics", 404, "")
		g.Want("/sumdb/sum.golang.org/supported", 404, "")
		g.Start(func(c *rig.Setup) {
			c.Status = func(context.Context) any { return map[string]int{"nodes": 1} }
			c.MetricsHandler = promhttp.HandlerFor(g.Reg, promhttp.HandlerOpts{})
			c.Ready = func(_ context.Context, writes bool) error {
				if writes {
					return errors.New("frozen by a fork")
				}
				return nil
			}
		})
		if a := g.Want("/status", 200, `"nodes": 1`); a.Header.Get("Content-Type") != "application/json" {
			t.Errorf("status has %v", a.Header)
		}
		g.Want("/readyz", 200, "ready")
		g.Want("/readyz?writes", 503, "frozen by a fork")
		g.Want("/metrics", 200, "")
		g.Drain()
		g.Want("/readyz", 503, "draining")
		g.Want(rig.HelloPath+"v1.0.0.zip", 200, "") // requests are still answered meanwhile
	})
}

// The labels are a fixed set, so a client cannot create a series.
func TestMetrics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// A failed download is a stage of the ingest only if it outlasts the checksum lookup.
		g := rig.New(t, slowUpstream(time.Second), func(c *rig.Setup) {
			c.Pages = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "page") })
		})
		for _, p := range []string{rig.HelloPath + "list", rig.HelloPath + "v1.0.0.info", rig.HelloPath + "v1.0.0.info", rig.HelloPath + "v0.9.0.mod", "/x%00", "/nope", "/", "/healthz"} {
			g.Request(p)
		}
		for _, want := range []struct {
			n      float64
			labels []string
		}{
			{1, []string{"list", "fetched", "200"}}, {1, []string{"info", "fetched", "200"}}, {1, []string{"info", "hit", "200"}},
			{1, []string{"mod", "miss", "404"}}, {1, []string{"bad", "miss", "404"}}, {1, []string{"bad", "refused", "400"}}, {2, []string{"page", "hit", "200"}},
		} {
			if got := g.Metric("requests_total", want.labels...); got != want.n {
				t.Errorf("requests %v = %v, want %v", want.labels, got, want.n)
			}
		}
		if n := g.Traffic.Answered(); n != 4 { // imports do not pause for pages and probes
			t.Errorf("%d requests count as those of go commands, want 4", n)
		}
		// The missing version has waited for the first two stages too.
		for stage, want := range map[string]float64{"record": 2, "download": 2, "check": 1, "store": 1, "publish": 1} {
			if n := g.Metric("ingest_seconds", stage); n != want {
				t.Errorf("stage %s observed %v times, want %v", stage, n, want)
			}
		}
		if n := g.Gauge("requests_in_flight"); n != 0 {
			t.Errorf("in flight: %v", n)
		}
		families, err := g.Reg.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			for _, s := range f.GetMetric() {
				for _, l := range s.GetLabel() {
					if strings.Contains(l.GetValue(), "example") {
						t.Errorf("%s has the label %v", f.GetName(), l)
					}
				}
			}
		}
		if _, err := mirror.NewTraffic(g.Reg); err == nil {
			t.Error("two mirrors share a registry")
		}
	})
}

func TestNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if _, err := mirror.New(mirror.Config{}); err == nil {
			t.Error("New works without anything")
		}
		if _, err := rig.Assemble(rig.Setup{Config: fetchtest.Config{Index: fetchtest.NewMemIndex(), Store: rig.New(t).Store, Upstream: &rig.Lister{}}}); err == nil {
			t.Error("New works without a checksum database")
		}
	})
}
