//go:build long

package mirror_test

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
)

// nothing is an upstream and a checksum database that have only the list of example.com/m.
type nothing struct{}

func (nothing) no(what any) error {
	return fmt.Errorf("the upstream: %w", artifact.NotExist("http://127.0.0.1:1/%v: 404 Not Found: not found: nobody has %v", what, what))
}
func (n nothing) Record(_ context.Context, m module.Version) (artifact.Record, error) {
	return artifact.Record{}, n.no(m)
}
func (n nothing) Open(m module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(_ context.Context, _ artifact.Kind, _ *artifact.Resume,
		_ artifact.AcceptFunc) error {
		return n.no(m)
	})
}
func (n nothing) Ask(_ context.Context, q artifact.Question) (artifact.Reply, error) {
	if q.Op == artifact.OpList && q.Module.Path == "example.com/m" {
		return fetchtest.Reply(q, "v1.0.0\n", nil)
	}
	return artifact.Reply{}, n.no(q.Module)
}

// Requests for 100,000 missing names do not grow the memory, and evict no other answer.
func TestRandomPathsLeaveMemoryFlat(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	// On the real clock, a slower machine would commit more batches to the index, which is in memory.
	synctest.Test(t, testRandomPathsLeaveMemoryFlat)
}

func testRandomPathsLeaveMemoryFlat(t *testing.T) {
	b := rig.NewBench(t, nil, fetchtest.NewMemIndex(), func(c *rig.Setup) {
		c.ListTTL, c.ListBytes, c.Upstream, c.Checksums = time.Hour, 64<<10, nothing{}, nothing{}
	})
	b.Want(rig.ListOf, 200, "v1.0.0\n")
	sizes := b.Parts.Resolver.CacheSizes()
	oneList := sizes["list"]()
	modules := 0
	ask := func(paths int) int64 {
		serve := b.ServeUnlogged(&discard{make(http.Header)})
		for range paths / 4 {
			modules++
			for _, file := range []string{"@v/list", "@latest", "@v/main.info", "@v/v1.0.0.mod"} {
				r := &http.Request{Method: "GET", URL: &url.URL{Path: fmt.Sprintf("/example.com/x%d/%s", modules, file)}}
				if err := serve(r); !artifact.IsAbsent(err) {
					t.Fatalf("%s: %v", file, err)
				}
			}
		}

		time.Sleep(5 * time.Second) // lets the last batch of responses commit
		return heap()
	}
	for i := range 20_000 { // also fill look-ahead's cache of requested files
		b.Parts.Prefetcher.Asked(t.Context(), modFile(module.Version{Path: fmt.Sprintf("example.com/y%d", i), Version: "v1.0.0"}), true)
	}
	before := ask(60_000) // until the maps of the caches have reached their final size
	if grown := ask(100_000) - before; grown > 1<<20 {
		t.Errorf("%d bytes more are in use", grown)
	}
	if bytes := sizes["absent"](); bytes > 4<<20 || bytes < 3<<20 {
		t.Errorf("the missing names take %d bytes", bytes)
	}
	if bytes := sizes["list"](); bytes != oneList {
		t.Errorf("the lists take %d bytes, want the %d of one", bytes, oneList)
	}
	b.Want(rig.ListOf, 200, "v1.0.0\n")
}
