package upstream

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/retry"
	"modmirror/mirror/upstream/git"
	"modmirror/mirror/upstream/git/gittest"
)

func TestIdleNodeSparesAFailingGitHost(t *testing.T) {
	if testing.Short() {
		t.Skip("runs git many times")
	}
	t.Parallel()

	for name, prefix := range map[string]string{"the whole host": "/", "its git service": "/open/"} {
		t.Run(name, func(t *testing.T) {
			h := gittest.New(t)
			for _, repo := range []string{"open/a", "open/b"} {
				h.Create(repo, gittest.Commit{Files: map[string]string{"a.go": ""}, Tags: []string{"v1.0.0"}})
			}

			var failing atomic.Bool
			var requests atomic.Int32
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				requests.Add(1)
				if failing.Load() && strings.HasPrefix(r.URL.Path, prefix) {
					w.WriteHeader(http.StatusServiceUnavailable)
					return
				}
				h.Mux.ServeHTTP(w, r)
			}))
			defer server.Close()

			synctest.Test(t, func(t *testing.T) { playIdleOutage(t, server.URL, &failing, &requests) })
		})
	}
}

func playIdleOutage(t *testing.T, url string, failing *atomic.Bool, requests *atomic.Int32) {
	const match, repos = "git.example.test/*/*", "git.example.test/open/"
	clones, err := git.Open(git.Config{Dir: t.TempDir(), Env: []string{"PATH=" + os.Getenv("PATH")},
		RetryFor: retry.DefaultWindow, Transport: &http.Transport{DisableKeepAlives: true}})
	if err != nil {
		t.Fatal(err)
	}
	p, err := OpenGit(Repositories{Match: match, URL: url + "/{path}"}, clones, Config{RetryFor: retry.DefaultWindow})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	router := NewRouter(nil, nil)
	router.setSources([]*Private{p})
	go p.Watch(t.Context())

	for _, name := range []string{"a", "b"} {
		if _, err := p.Versions(t.Context(), repos+name); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(2 * time.Minute)

	failing.Store(true)
	_ = retry.Loop{Window: retry.DefaultWindow}.Do(t.Context(), func(ctx context.Context) error {
		_, err := p.Versions(ctx, repos+"a")
		return err
	})

	// A streak of failures is forgotten after ten minutes without a new one.
	for minute := range 12 {
		requests.Store(0)
		for range 60 {
			time.Sleep(time.Second)
			router.Probe(match) // a peer reports the outage too
		}
		if got, err := requests.Load(), router.Outage(match); got > 10 || err == nil {
			t.Errorf("minute %d: %d requests and the outage %v, want at most 10 and an outage", minute, got, err)
		}
	}

	failing.Store(false)
	time.Sleep(22 * time.Second)
	if err := router.Outage(match); err != nil {
		t.Errorf("after the recovery: %v, want no outage", err)
	}
}
