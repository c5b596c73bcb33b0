//go:build long

package git

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/retry"
)

// Two requests in a row meet a fault, and the caller's next attempt succeeds.
func TestFaultsOfAHostPass(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")

	for name, fault := range map[string]http.HandlerFunc{
		"502": func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusBadGateway) },
		"rate limit": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Retry-After", "0")
			w.WriteHeader(http.StatusForbidden)
		},
		"reset": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	} {
		for _, first := range []int32{0, 3} { // of ls-remote, and of the fetch
			server := r.server()
			var asked atomic.Int32
			server.fault.Store(new(func(w http.ResponseWriter, q *http.Request) bool {
				n := asked.Add(1) - 1
				spoiled := n == first || n == first+1
				if spoiled {
					fault(w, q)
				}
				return spoiled
			}))

			if err := getGoMod(t, r.sourceAt(server, credential.Bearer("s3cret"))); err != nil {
				t.Errorf("%s from request %d on: %v", name, first, err)
			}
		}
	}
}

// Every second connection fails, so both ls-remote and the fetch meet a fault.
func TestFaultsOverSSHPass(t *testing.T) {
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")

	dir := t.TempDir()
	const program = `#!/bin/sh
for last; do :; done
rm "$0.failed" 2>/dev/null && exec sh -c "$last"
touch "$0.failed"
echo 'kex_exchange_identification: read: Connection reset by peer' >&2
exit 255
`
	for name, text := range map[string]string{"key": "a key", "hosts": "a host", "ssh": program} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	rule, err := ParseRule("github.com/acme/*", "ssh://git@git.example"+r.dir+"/{path}")
	if err != nil {
		t.Fatal(err)
	}

	s := r.source(func(c *Config) { c.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH")} })
	ssh := SSH{Key: filepath.Join(dir, "key"), KnownHosts: filepath.Join(dir, "hosts")}
	if err := getGoMod(t, s.clones.Source("ssh", rule, nil, ssh)); err != nil {
		t.Error(err)
	}
}

// getGoMod asks for a go.mod as the mirror does for a client.
func getGoMod(t *testing.T, s *Source) error {
	s.clones.config.RetryFor = retry.DefaultWindow
	return retry.Loop{Window: retry.DefaultWindow}.Do(t.Context(), func(ctx context.Context) error {
		_, err := s.GoMod(ctx, module.Version{Path: "github.com/acme/app", Version: "v1.0.0"})
		return err
	})
}

func TestStalledFetchBeginsAnew(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")

	server := r.server()
	var stalled atomic.Bool
	server.fault.Store(new(func(_ http.ResponseWriter, q *http.Request) bool {
		body, _ := io.ReadAll(q.Body)
		q.Body = io.NopCloser(bytes.NewReader(body))
		stalls := bytes.Contains(body, []byte("command=fetch")) && stalled.CompareAndSwap(false, true)
		if stalls {
			<-q.Context().Done()
		}
		return stalls
	}))

	s := r.sourceAt(server, credential.Bearer("s3cret"))
	s.clones.config.firstStallTimeout = time.Second
	if err := getGoMod(t, s); err != nil || !stalled.Load() {
		t.Errorf("stalled: %v; %v", stalled.Load(), err)
	}
}

func TestPageWithoutTag(t *testing.T) {
	status, head := http.StatusOK, `<meta name="go-import" content="git.example/seen git https://git.example/seen">`
	s := newRig(t).source(func(c *Config) {
		c.Transport = pageHost(func() *http.Response { return htmlPage(status, head) })
		c.Recorded = func(_ context.Context, path string) ([]string, error) {
			return map[string][]string{"git.example/stored": {"v1.0.0"}}[path], nil
		}
	})
	read := func(path string) error {
		_, err := s.pages.place(t.Context(), path, &s.login, time.Now())
		return err
	}
	if err := read("git.example/seen"); err != nil {
		t.Fatal(err)
	}

	head = "<title>One moment, please</title>"
	for path, known := range map[string]bool{"git.example/seen": true, "git.example/stored": true, "git.example/other": false} {
		err := read(path)
		if errors.Is(err, artifact.ErrUnavailable) != known || artifact.IsAbsent(err) == known || retry.Of(err) != nil != known {
			t.Errorf("behind a bot check, %s: %v", path, err)
		}
		if known {
			wantTransient(t, err, false)
		}
	}

	status = http.StatusNotFound
	if err := read("git.example/stored"); !artifact.IsAbsent(err) {
		t.Errorf("a deleted repository: %v", err)
	}
}
