//go:build long

package mirror_test

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
)

// Each cache takes about as much memory as it reports, when it is full of small entries.
func TestCachesTakeWhatTheySay(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	const child = "TEST_OWN_HEAP"
	if os.Getenv(child) == "" { // in this process, earlier tests may free memory during the measurement
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), child+"=1")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v:\n%s", err, out)
		}
		return
	}
	const limit = 4 << 20
	info := `{"Version":"v1.0.0","Time":"2020-01-01T00:00:00Z"}`
	index := fetchtest.NewMemIndex()
	index.Edit(func(s *fetchtest.IndexState) {
		s.Publishing = func(artifact.Listing) error { return artifact.ErrNoQuorum } // so only the caches grow
	})
	b := rig.NewBench(t, &rig.Lister{List: "v1.0.0\nv1.1.0\nv1.10.0-rc.1\n", LatestInfo: info}, index, func(c *rig.Setup) { c.HotBytes, c.ListBytes = limit, limit })
	sizes := b.Parts.Resolver.CacheSizes()
	sizes["hot"], sizes["asked"] = b.HotBytes, b.Parts.Prefetcher.CacheSizes()["asked"]
	for name, fill := range map[string]func(module.Version){
		"hot":    func(mv module.Version) { b.PutHotInfo(mv, info) },
		"list":   func(mv module.Version) { _, _ = b.Parts.Resolver.List(t.Context(), mv.Path, false) },
		"latest": func(mv module.Version) { _, _, _ = b.Parts.Resolver.Latest(t.Context(), mv.Path, false) },
		"absent": func(mv module.Version) {
			err := artifact.NotExist("%s: the source: http://127.0.0.1:1/%s: 404 Not Found: not found", mv, mv)
			_ = b.Parts.Resolver.NoteAbsent(flight.Key(artifact.Mod, mv), mv.Path, err)
		},
		"asked": func(mv module.Version) { b.Parts.Prefetcher.Asked(t.Context(), modFile(mv), true) },
	} {
		before := heap()
		n := 0
		for last := int64(-1); ; n++ {
			bytes := sizes[name]()
			if bytes < last {
				break // an entry was evicted, so the cache is full
			}
			last = bytes
			fill(module.Version{Path: fmt.Sprintf("example.com/m%d", n), Version: "v1.0.0"})
		}
		took := heap() - before
		count, says := n, sizes[name]()
		if took > says*5/4 || took < says/2 {
			t.Errorf("%s: %d entries take %d bytes, and it says %d", name, count, took, says)
		}
		t.Logf("%s: %d entries of %d bytes; it says %d", name, count, took/int64(count), says/int64(count))
	}
}
