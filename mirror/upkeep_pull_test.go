package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/upkeep"
)

// fill commits count versions through node 0, and returns their zips in the order of the log.
func (c *cluster) fill(count int) (refs []artifact.Ref) {
	c.t.Helper()
	for i := range count {
		mv := c.up.Add(fmt.Sprintf("example.com/m%d@v1.0.0\n-- go.mod --\nmodule example.com/m%d\n-- a.go --\npackage a\n", i, i))
		zip, mod := c.up.Sums(mv)
		c.sums.Set(mv, zip, mod)
		c.nodes[0].want("/"+mv.Path+"/@v/v1.0.0.zip", 200, "PK")
		refs = append(refs, artifact.RefOf(c.up.Artifact(mv, artifact.Zip)))
	}
	return refs
}

// follow runs the syncer in the background. The returned function stops it, as if the process had
// ended.
func (n *node) follow() (stop func()) {
	ctx, cancel := context.WithCancel(n.t.Context())
	done := make(chan error, 1)
	syncer := n.Syncer
	go func() { done <- syncer.Run(ctx) }()
	return func() {
		cancel()
		if err := <-done; err != nil {
			n.t.Error(err)
		}
	}
}

// wantProgress checks a condition on the syncer's progress, after the background work has ended.
func (n *node) wantProgress(ok func(upkeep.Progress) bool) {
	n.t.Helper()
	synctest.Wait()
	if p := n.Progress(); !ok(p) {
		n.t.Fatalf("%s stays at %+v, with %+v\n%s", name(n.id), p, n.Health(), n.logs)
	}
}

// pullRetry is the longest time until the syncer retries a pull that has failed once, or that a
// client's own repair has overtaken.
const pullRetry = time.Second

const cursorFile = "follow.json"

func (n *node) cursor() string {
	b, _ := os.ReadFile(filepath.Join(n.dir, cursorFile))
	return string(b)
}

// An empty node gets every blob, also those of later commits.
func TestFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.set(func() { c.down[2] = true })
		refs := c.fill(12)
		c.set(func() { c.down[2] = false })
		n := c.nodes[2]
		if n.store.Has(refs[0]) {
			t.Fatal("the test needs a node without blobs")
		}
		stop := n.follow()
		n.wantProgress(func(p upkeep.Progress) bool {
			return p.Watermark == 12 && p.Missing == 0 && p.Bytes == 0 && p.Since.IsZero()
		})
		for _, ref := range refs {
			if err := n.store.Verify(t.Context(), ref); err != nil {
				t.Error(err)
			}
		}
		c.nodes[0].want(zipPath, 200, "PK")
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 13 })
		stop()
		if got := n.cursor(); got != `{"next":13}` {
			t.Errorf("%s: %s", cursorFile, got)
		}
	})
}

// A blob that no node has stops only the watermark. The node reports the blob, and since when it
// is missing.
func TestFollowHole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.set(func() { c.down[2] = true })
		refs := c.fill(8)
		c.set(func() { c.down[2] = false })
		c.nodes[0].lose(refs[3])
		c.nodes[1].lose(refs[3])
		c.up.Down(true) // otherwise the blob would be fetched from the upstream
		n := c.nodes[2]
		begin := time.Now()
		stop := n.follow()
		hole := func(p upkeep.Progress) bool {
			return p.Watermark == 3 && p.Looked > 3 && p.Missing == 1 && p.Bytes == refs[3].Size && p.Since.Equal(begin)
		}
		n.wantProgress(hole)
		for i, ref := range refs {
			if n.store.Has(ref) != (i != 3) {
				t.Errorf("blob %d: %v", i, n.store.Has(ref))
			}
		}
		stop()
		if got := n.cursor(); got != `{"next":3}` {
			t.Errorf("%s: %s", cursorFile, got)
		}
		// After a restart, the node still knows the missing blob, and pulls it when it is available.
		n.boot()
		defer n.follow()()
		n.wantProgress(hole)
		mv := helloV
		mv.Path = "example.com/m3"
		zip := c.up.Artifact(mv, artifact.Zip)
		if err := c.nodes[1].Admit(t.Context(), c.manifestOf(mv), artifact.Zip, refs[3], bytes.NewReader(zip), "node9"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(pullRetry)
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 8 && p.Missing == 0 })
	})
}

// With any content of the cursor file, no missing blob is skipped and no stored one is pulled.
func TestFollowRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, content := range []string{"", "{", "null", `{"next":-5}`, `{"next":"x"}`, strings.Repeat("9", 5<<10), `{"next":2}`, `{"next":4,"node":"of a node before"}`, `{"format":2,"next":4}`, `{"next":4,"databases":"others"}`, "none"} {
			c := newCluster(t, 3)
			refs := c.fill(4)
			n := c.nodes[2]
			for _, ref := range refs {
				n.lose(ref)
			}
			if content != "none" {
				if err := os.WriteFile(filepath.Join(n.dir, cursorFile), []byte(content), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			before := c.fetches(2, 0) + c.fetches(2, 1)
			stop := n.follow()
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 4 })
			stop()
			want := 4
			if content == `{"next":2}` {
				want = 2
			}
			if got := c.fetches(2, 0) + c.fetches(2, 1) - before; got != want {
				t.Errorf("%.20q: %d pulls, want %d", content, got, want)
			}
			n.boot()
			stop = n.follow()
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 4 })
			stop()
			if got := c.fetches(2, 0) + c.fetches(2, 1) - before; got != want {
				t.Errorf("%.20q: %d pulls after a restart, want %d", content, got, want)
			}
		}
	})
}

// A new node in another node's directory reads the blobs there and pulls the damaged ones, also
// across a restart. It does not read its own blobs again.
func TestFollowDoubts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, begin := range []string{`{"next":4,"node":"of a node before"}`, `{"next":0,"doubt":true}`} {
			c := newCluster(t, 3)
			refs := c.fill(4)
			n := c.nodes[2]
			stop := n.follow()
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 4 })
			stop()
			before := c.fetches(2, 0) + c.fetches(2, 1)
			n.boot() // a process that has read nothing yet
			n.rot(refs[1])
			if err := os.WriteFile(filepath.Join(n.dir, cursorFile), []byte(begin), 0o600); err != nil {
				t.Fatal(err)
			}
			stop = n.follow()
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 4 })
			stop()
			if got := c.fetches(2, 0) + c.fetches(2, 1) - before; got != 1 {
				t.Errorf("%s: %d pulls, want that of the damaged one", begin, got)
			}
			if err := n.store.Verify(t.Context(), refs[1]); err != nil {
				t.Error(err)
			}
			if got := n.cursor(); !strings.Contains(got, `"doubt":true`) {
				t.Errorf("the cursor is %s", got)
			}
		}
	})
}

// After a crash during pulls, the cursor is still before these pulls.
func TestFollowCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.set(func() { c.down[2] = true })
		refs := c.fill(9)
		c.set(func() { c.down[2] = false })
		n := c.nodes[2]
		gate := make(chan struct{})
		var begun, most atomic.Int64
		c.set(func() {
			c.tamper = func(from int, body io.Reader) io.Reader {
				now := begun.Add(1)
				if now <= 2 {
					return body
				}
				most.Store(max(most.Load(), now-2))
				return io.MultiReader(body, &waiting{gate}) // all bytes arrive, but EOF is delayed
			}
		})
		stop := n.follow()
		n.wantProgress(func(p upkeep.Progress) bool { return begun.Load() == 6 && p.Missing == 7 })
		c.set(func() { // waits until the hook has returned
			if most.Load() != upkeep.Pulls {
				t.Errorf("%d pulls at a time", most.Load())
			}
		})
		stop()
		close(gate)
		for _, ref := range refs[:n.Progress().Watermark] {
			if !n.store.Has(ref) {
				t.Error("the watermark is after a blob that is missing")
			}
		}
		if got, want := n.cursor(), fmt.Sprintf(`{"next":%d}`, n.Progress().Watermark); got != want && n.Progress().Watermark > 0 {
			t.Errorf("%s: %s, want %s", cursorFile, got, want)
		}
		c.set(func() { c.tamper = nil })
		n.boot()
		defer n.follow()()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 9 })
		for _, ref := range refs {
			if err := n.store.Verify(t.Context(), ref); err != nil {
				t.Error(err)
			}
		}
	})
}

// A peer that sends wrong bytes is named, and does not delay the syncer.
func TestFollowLies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.set(func() { c.down[2] = true })
		c.fill(3)
		c.set(func() {
			c.down[2] = false
			c.tamper = func(from int, body io.Reader) io.Reader {
				if from == 0 {
					return io.MultiReader(strings.NewReader("x"), body)
				}
				return body
			}
		})
		n := c.nodes[2]
		defer n.follow()()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 3 })
		if got := n.metric("verification_failures_total", "peer"); got != 3 {
			t.Errorf("%v refused", got)
		}
	})
}

// A version that a peer publishes is in this node's lists as soon as the syncer has read the
// change.
func TestFollowLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		n := c.nodes[1]
		defer n.follow()()
		for range 2 { // the second request checks that the memory cache has the change
			n.want(helloPath+"list", 200, "v1.0.0\n")
		}
		c.up.Add("example.com/hello@v1.9.0\n-- go.mod --\nmodule example.com/hello\n")
		mv := helloV
		mv.Version = "v1.9.0"
		zip, mod := c.up.Sums(mv)
		c.sums.Set(mv, zip, mod)
		c.nodes[0].want(helloPath+"v1.9.0.zip", 200, "")
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 })
		n.want(helloPath+"list", 200, "v1.0.0\nv1.9.0\n")
	})
}

// A node whose catalog has diverged serves no module, not even from memory. Its pages say why.
func TestStopServing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		n := c.nodes[0]
		for range 2 { // the second time from memory
			n.want(zipPath, 200, "PK")
		}
		n.StopServing(fmt.Errorf("another root than the others: %w", artifact.ErrDamaged))
		n.StopServing(errors.New("a later reason"))
		for _, path := range []string{zipPath, "/example.com/hello/@v/list", "/sumdb/sum.example.org/latest"} {
			n.want(path, 503, "another root")
		}
		n.want("/healthz", 200, "ok")
	})
}
