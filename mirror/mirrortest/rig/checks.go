package rig

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/fairshare"
)

// UncommittedAnswer expects an answer that is marked as uncommitted and not cacheable.
func (n *Node) UncommittedAnswer(path, part string, edit ...func(*http.Request)) string {
	n.T.Helper()
	a := n.Want(path, 200, part, edit...)
	h := a.Header
	if h.Get("Cache-Control") != "no-store" || h.Get("Modmirror-Committed") != "false" || h.Get("Etag") != "" || h.Get("Accept-Ranges") != "" || h.Get("Content-Range") != "" {
		n.T.Errorf("GET %s at %s: %v", path, Name(n.ID), h)
	}
	return a.Body
}

// Fill takes n slots, and returns a function that frees them.
func Fill(t *testing.T, p *fairshare.Pool, n int) (undo func()) {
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

// Begin returns an answer whose body is not read yet.
func (g *Rig) Begin(path string) *http.Response {
	g.T.Helper()
	ctx, cancel := context.WithTimeout(g.T.Context(), 30*time.Second)
	g.T.Cleanup(cancel)
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, g.Srv.URL+path, nil)
	if err != nil {
		g.T.Fatal(err)
	}
	resp, err := g.Net.Transport.RoundTrip(r)
	if err != nil {
		g.T.Fatal(err)
	}
	g.T.Cleanup(func() { resp.Body.Close() })
	return resp
}

// WantInFlight checks the number of requests that wait in the mirror.
func (g *Rig) WantInFlight(want int) {
	g.T.Helper()
	if got := g.Gauge("requests_in_flight"); got != float64(want) {
		g.T.Fatalf("%v requests are in flight, want %d", got, want)
	}
}

// Gauge returns the value of a gauge, after the background work has ended.
func (g *Rig) Gauge(name string) (v float64) {
	synctest.Wait()
	families, _ := g.Reg.Gather()
	for _, f := range families {
		if f.GetName() == "modmirror_mirror_"+name {
			v += f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	return v
}
