//go:build long

package git

import (
	"context"
	"crypto/rand"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
	"modmirror/mirror/upstream/git/gittest"
)

// sendSlowly makes the host send packs at 80 KB/s, until finish is called.
func sendSlowly(t *testing.T, h *gittest.Host) (finish func()) {
	hook := filepath.Join(h.Dir, "hook")
	writeProgram(t, hook, `#!/bin/sh
"$@" | { while [ -e "$0.slow" ]; do dd bs=40000 count=1 2>/dev/null; sleep 0.5; done; cat; }
`)
	for name, text := range map[string]string{"hook.slow": "", ".gitconfig": "[uploadpack]\npackObjectsHook = " + hook} {
		if err := os.WriteFile(filepath.Join(h.Dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return func() { os.Remove(hook + ".slow") }
}

// One request runs the fetch, and the other waits behind it. The pack has one large object.
func TestWaitingRequestsSeeProgressOfFetch(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"https", "ssh"} {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			data := make([]byte, 2<<20)
			rand.Read(data)
			h := gittest.New(t)
			h.Create("a/lib", gittest.Commit{Files: map[string]string{"data": string(data)}, Tags: []string{"v1.0.0"}})

			url, keys := "https://git.example.test", SSH{}
			if way == "ssh" {
				server := h.ServeSSH()
				url, keys = server.URL, SSH{Key: server.Key, KnownHosts: server.KnownHosts}
			}
			s := entry(t, h, "git.example.test/*/*", url+"/{path}", keys)

			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			var g sync.WaitGroup
			defer g.Wait()
			defer sendSlowly(t, h)()

			requests := map[string]context.Context{"v1.0.0": stall.Track(ctx), "main": stall.Track(ctx)}
			for query, ctx := range requests {
				g.Go(func() {
					if _, err := s.Query(ctx, "git.example.test/a/lib", query); err != nil {
						t.Errorf("%s: %v", query, err)
					}
				})
			}

			for query, ctx := range requests {
				for stall.Latest(ctx).Stage != stall.Cloning {
					if !task.Sleep(ctx, 50*time.Millisecond) {
						t.Fatalf("%s: got no progress", query)
					}
				}
			}
		})
	}
}
