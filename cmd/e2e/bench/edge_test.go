//go:build bench && linux

package bench

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// edgeBench is a centre that holds the corpus, with a token for edges.
type edgeBench struct {
	*bench
	centre *server
	token  string // file
}

// edge compares an edge with its centre.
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
	t.Run("hits", e.hits)
	t.Run("empty", e.empty)
}

// startEdge starts an edge on an empty directory, and returns how long it took to become ready.
func (e *edgeBench) startEdge(t *testing.T, centre string, flags ...string) (s *server, stop func(), took time.Duration) {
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
	s, stop = e.spawn(t, append([]string{"edge", centre, "--token-file", e.token, "--cache-size", "20GB", "--data-dir", data,
		"--listen", addr, "--log-level", "warn", "--drain-delay", "0s"}, flags...))
	s.url = "http://" + addr
	if err := waitStatus(e.ctx, s.url+"/readyz", 20*time.Second, isOK); err != nil {
		stop()
		t.Fatal(err)
	}
	return s, stop, time.Since(begin)
}

// hits measures answers that both have stored.
func (e *edgeBench) hits(t *testing.T) {
	edge, stop, _ := e.startEdge(t, e.centre.url, "--no-look-ahead") // it would fetch zips during the measurement
	defer stop()
	mods, err := e.paths("", ".mod")
	if err != nil {
		t.Fatal(err)
	}
	lookups, err := e.paths("sumdb/"+database+"/lookup", "")
	if err != nil {
		t.Fatal(err)
	}
	zip, size, err := e.nearest(6e6)
	if err != nil {
		t.Fatal(err)
	}
	for i, kind := range []struct {
		name        string
		paths       []string
		connections int
	}{{".mod", mods, 32}, {"lookup", lookups, 32}, {"zip of " + harness.Number(float64(size)/1e6) + " MB", []string{zip}, 4}} {
		if err := getAll(e.ctx, edge.url, kind.paths); err != nil {
			t.Fatal(err)
		}
		file, err := e.listFile(fmt.Sprint("edge-", i), kind.paths)
		if err != nil {
			t.Fatal(err)
		}
		atCentre, atEdge := e.loads(t, pair{e.centre, edge}, file, kind.connections)
		perSecond := func(l round) float64 { return l.perSecond }
		e.add(harness.Row{What: kind.name + " at an edge, requests/s (peer: a node)",
			Peer: pick(atCentre, perSecond), Mirror: pick(atEdge, perSecond), Aim: ratioAtLeast(0.95)})
		cpu := func(l round) float64 { return l.cpu }
		e.add(harness.Row{What: kind.name + " at an edge, server CPU µs/request (peer: a node)",
			Peer: pick(atCentre, cpu), Mirror: pick(atEdge, cpu)})
	}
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
