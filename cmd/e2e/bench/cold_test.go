//go:build bench && linux

package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
)

// coldRounds returns the number of rounds for measurements that take many seconds each.
func (b *bench) coldRounds() int { return min(b.rounds, 3) }

// cold measures the go command with empty caches against empty servers. One is nginx as a cache.
// The other is a modmirror, which verifies and stores each file before it answers.
func (b *bench) cold(t *testing.T) {
	origin, err := startNginx(b.ctx, "static", filepath.Join(b.work, "origin"), b.tree, "")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, origin.stop()) })
	for _, c := range []struct {
		delay  time.Duration
		aim    harness.Aim // against a cache that verifies nothing
		direct harness.Aim // against no cache at all
	}{{0, ratioAtMost(1.2), harness.Aim{}}, {50 * time.Millisecond, ratioAtMost(0.35), ratioAtMost(1)}} {
		upstream := origin.url
		if c.delay > 0 {
			upstream = delayed(t, origin.url, c.delay)
		}
		var took [2]harness.Samples // for the baseline and for modmirror
		var direct harness.Samples  // of the go command without any proxy in between
		for round := range b.coldRounds() {
			for i, start := range []startFunc{b.startCache, b.startFresh} {
				d, err := b.coldOnce(start, upstream, fmt.Sprintf("cold-%v-%d-%d", c.delay, i, round))
				if err != nil {
					t.Fatal(err)
				}
				took[i] = append(took[i], d.Seconds())
			}
			d, err := b.goDownload(upstream)
			if err != nil {
				t.Fatal(err)
			}
			direct = append(direct, d.Seconds())
		}
		b.add(harness.Row{What: fmt.Sprintf("go mod download all, cold, upstream + %v, s (peer: proxy_cache)", c.delay), Peer: took[0], Mirror: took[1], Aim: c.aim})
		b.add(harness.Row{What: fmt.Sprintf("the same, upstream + %v, s (peer: the upstream itself)", c.delay), Peer: direct, Mirror: took[1], Aim: c.direct})
	}
}

// startFunc starts an empty server, with its files in the new directory name of b.work.
type startFunc func(upstream, name string) (*server, error)

func (b *bench) startCache(upstream, name string) (*server, error) {
	return startNginx(b.ctx, "cache", filepath.Join(b.work, name), "", upstream)
}

func (b *bench) startFresh(upstream, name string) (*server, error) {
	return b.startMirror(filepath.Join(b.work, name), upstream)
}

func (b *bench) coldOnce(start startFunc, upstream, name string) (time.Duration, error) {
	defer os.RemoveAll(filepath.Join(b.work, name)) // the other files are removed with b.work
	s, err := start(upstream, name)
	if err != nil {
		return 0, err
	}
	syscall.Sync() // do not measure the writes of earlier rounds
	took, err := b.goDownload(s.url)
	return took, errors.Join(err, s.stop())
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

// swallow downloads url and checks that the body has size bytes.
func swallow(ctx context.Context, client *http.Client, url string, size int64) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	n, err := io.Copy(io.Discard, resp.Body)
	if err == nil && (n != size || resp.StatusCode != http.StatusOK) {
		err = fmt.Errorf("%s: %s, %d bytes, want %d", url, resp.Status, n, size)
	}
	return err
}
