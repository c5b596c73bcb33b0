//go:build bench && linux

package bench

import (
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
)

// edgeBench is a centre that holds the corpus, with a token for edges.
type edgeBench struct {
	*bench
	centre *server
	token  string // file
}

// edge compares a client that has an edge with one that uses the distant centre.
func (b *bench) edge(t *testing.T) {
	origin, err := startNginx(b.ctx, "static", filepath.Join(b.work, "edge-origin"), b.tree, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, origin.stop()) })
	data := filepath.Join(b.work, "centre") // a copy, because the edges leave rows in its ledger
	if out, err := exec.CommandContext(b.ctx, "cp", "-a", b.stocked, data).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	e := &edgeBench{bench: b, token: filepath.Join(b.work, "edge-token")}
	if e.centre, err = b.startMirror(data, origin.url); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, e.centre.stop()) })
	token, err := exec.CommandContext(b.ctx, b.bin, "token", "add", "bench-edge", "--edge", "--data-dir", data).Output()
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(e.token, token, 0o600); err != nil {
		t.Fatal(err)
	}
	e.empty(t)
}

// startEdge starts an edge on an empty directory, and returns how long it took to become ready.
func (e *edgeBench) startEdge(t *testing.T, centre string) (s *server, stop func(), took time.Duration) {
	t.Helper()
	addr, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	data, err := os.MkdirTemp(e.work, "edge-")
	if err != nil {
		t.Fatal(err)
	}
	syscall.Sync() // do not measure the writes of earlier rounds
	begin := time.Now()
	s, stop = e.spawn(t, []string{"edge", centre, "--token-file", e.token, "--cache-size", "20GB", "--data-dir", data,
		"--sumdb", databaseKey, "--listen", addr, "--log-level", "warn", "--drain-delay", "0s"})
	s.url = "http://" + addr
	if err := waitStatus(e.ctx, s.url+"/readyz", 20*time.Second, isOK); err != nil {
		stop()
		t.Fatal(err)
	}
	return s, stop, time.Since(begin)
}

// empty measures a new edge that is 80 ms from the centre.
func (e *edgeBench) empty(t *testing.T) {
	far := delayed(t, e.centre.url, 80*time.Millisecond)
	download := func(proxy string) float64 {
		took, err := e.goDownload(proxy)
		if err != nil {
			t.Error(err)
		}
		return took.Seconds()
	}
	var start, direct, through harness.Samples
	for range e.coldRounds() {
		direct = append(direct, download(far))
		edge, stop, took := e.startEdge(t, far)
		start, through = append(start, took.Seconds()*1e3), append(through, download(edge.url))
		stop()
	}
	e.add(harness.Row{What: "start of an empty edge to ready, centre + 80ms, ms", Mirror: start, Aim: harness.LessThan(1000)})
	e.add(harness.Row{What: "go mod download all, empty edge, centre + 80ms, s (peer: the centre itself)",
		Peer: direct, Mirror: through, Aim: ratioAtMost(0.4)})
}

// delayed starts a proxy for origin that delays every answer, and returns its URL.
func delayed(t *testing.T, origin string, delay time.Duration) string {
	t.Helper()
	u, err := url.Parse(origin)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httputil.NewSingleHostReverseProxy(u)
	proxy.Transport = &http.Transport{MaxIdleConnsPerHost: 256, DisableCompression: true}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	srv := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		timer := time.NewTimer(delay)
		defer timer.Stop()
		select {
		case <-timer.C:
			proxy.ServeHTTP(w, r)
		case <-r.Context().Done():
		}
	})}
	var g errgroup.Group
	g.Go(func() error { return srv.Serve(ln) })
	t.Cleanup(func() {
		_ = srv.Close() // ends Serve, whose error is known
		_ = g.Wait()
	})
	return "http://" + ln.Addr().String()
}
