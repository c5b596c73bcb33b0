//go:build slow

package e2e

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/poll"
)

// 500 clients request the same cold zip, and the first one leaves during the fetch. The zip is
// fetched once, all other clients get it whole, and memory does not grow with their number. The zip
// has only 4 MB, which makes 2 GB in all. TestLargeZipStreams has a large one.
func TestCrowdForOneColdZip(t *testing.T) {
	const crowd, path = 500, "/example.com/wanted/@v/v1.0.0.zip"
	s := harness.NewSite(t)
	s.UsePlainBinary()
	s.Add("example.com/hello@v1.0.0\n-- go.mod --\nmodule example.com/hello\n")
	wanted := module.Version{Path: "example.com/wanted", Version: "v1.0.0"}
	file := filepath.Join(s.Dir, "wanted.zip")
	writeLargeZip(t, file, wanted, 4)
	sum, err := dirhash.HashZip(file, dirhash.Hash1)
	if err != nil {
		t.Fatal(err)
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	s.DB.Add(wanted, sum, mirrortest.ModSum([]byte("module example.com/wanted\n")))
	var fetches atomic.Int32
	begun, release := make(chan struct{}, crowd), make(chan struct{})
	s.Upstream.Mount(path, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fetches.Add(1)
		begun <- struct{}{}
		// The zip trickles until all clients wait. A silent upstream would be given up on a slow machine.
		for rest := want; len(rest) > 0; rest = rest[min(len(rest), 32<<10):] {
			w.Write(rest[:min(len(rest), 32<<10)])
			w.(http.Flusher).Flush()
			select {
			case <-release:
			case <-time.After(time.Second):
			case <-r.Context().Done():
				return
			}
		}
	}))
	p := s.Start()
	s.WantStatus(p, "/example.com/hello/@v/v1.0.0.zip", 200)
	// The record comes first, because a lookup that takes more than gate.SlowRecord adds a probe of the zip.
	s.WantStatus(p, lookupPath(wanted), 200)
	before := harness.RSS(t, p, "VmHWM")

	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	first := make(chan error, 1)
	go func() { first <- fetchEqual(ctx, p.URL+path, want) }()
	<-begun
	g, others := errgroup.WithContext(t.Context())
	for range crowd - 1 {
		g.Go(func() error { return fetchEqual(others, p.URL+path, want) })
	}
	waitMetrics(t, s, p, func(text string) bool {
		return harness.MetricIn(text, "modmirror_mirror_requests_in_flight ") >= crowd+1
	}) // the +1 is the request for /metrics itself
	leave()
	if err := <-first; err == nil {
		t.Error("the first client got an answer")
	}
	gone := `modmirror_mirror_requests_total{class="zip",code="other",outcome="gone"} `
	waitMetrics(t, s, p, func(text string) bool { return harness.MetricIn(text, gone) == 1 })
	close(release)
	if err := g.Wait(); err != nil {
		t.Error(err)
	}
	if n := fetches.Load(); n != 1 {
		t.Errorf("%d fetches", n)
	}
	joined := `modmirror_mirror_requests_total{class="zip",code="200",outcome="joined"} ` // counted after the answer is sent
	waitMetrics(t, s, p, func(text string) bool { return harness.MetricIn(text, joined) == crowd-1 })
	if most := harness.RSS(t, p, "VmHWM"); most-before > 64 {
		t.Errorf("%.0f MB of memory, %.0f before", most, before)
	}
}

// waitMetrics waits until /metrics satisfies the condition.
func waitMetrics(t *testing.T, s *harness.Site, p *harness.Process, good func(text string) bool) {
	t.Helper()
	poll.WaitValue(t, "the metrics", func() string { return s.WantStatus(p, "/metrics", 200) }, good)
}

// fetchEqual compares the body at url with want.
func fetchEqual(ctx context.Context, url string, want []byte) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	rest, part := want, make([]byte, 64<<10)
	for {
		n, err := resp.Body.Read(part)
		if n > len(rest) || !bytes.Equal(part[:n], rest[:n]) {
			return fmt.Errorf("%s: %s: other bytes after %d", url, resp.Status, len(want)-len(rest))
		}
		if rest = rest[n:]; err == io.EOF && len(rest) == 0 {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%s: %s: %d of %d bytes: %w", url, resp.Status, len(want)-len(rest), len(want), err)
		}
	}
}
