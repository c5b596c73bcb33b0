package upkeep_test

import (
	"bytes"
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
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/upkeep"
)

// An empty node gets every blob, also those of later commits.
func TestFollow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		c.Set(func() { c.Down[2] = true })
		refs := c.Fill(12)
		c.Set(func() { c.Down[2] = false })
		n := c.Nodes[2]
		if n.Store.Has(refs[0]) {
			t.Fatal("the test needs a node without blobs")
		}
		stop := n.Follow()
		n.WantProgress(func(p upkeep.Progress) bool {
			return p.Watermark == 12 && p.Missing == 0 && p.Bytes == 0 && p.Since.IsZero()
		})
		for _, ref := range refs {
			if err := n.Store.Verify(t.Context(), ref); err != nil {
				t.Error(err)
			}
		}
		c.Nodes[0].Want(rig.ZipPath, 200, "PK")
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 13 })
		stop()
		if got := n.Cursor(); got != `{"next":13}` {
			t.Errorf("%s: %s", rig.CursorFile, got)
		}
	})
}

// A blob that no node has stops only the watermark. The node reports the blob, and since when it
// is missing.
func TestFollowHole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		c.Set(func() { c.Down[2] = true })
		refs := c.Fill(8)
		c.Set(func() { c.Down[2] = false })
		c.Nodes[0].Lose(refs[3])
		c.Nodes[1].Lose(refs[3])
		c.Up.Down(true) // otherwise the blob would be fetched from the upstream
		n := c.Nodes[2]
		begin := time.Now()
		stop := n.Follow()
		hole := func(p upkeep.Progress) bool {
			return p.Watermark == 3 && p.Looked > 3 && p.Missing == 1 && p.Bytes == refs[3].Size && p.Since.Equal(begin)
		}
		n.WantProgress(hole)
		for i, ref := range refs {
			if n.Store.Has(ref) != (i != 3) {
				t.Errorf("blob %d: %v", i, n.Store.Has(ref))
			}
		}
		stop()
		if got := n.Cursor(); got != `{"next":3}` {
			t.Errorf("%s: %s", rig.CursorFile, got)
		}
		// After a restart, the node still knows the missing blob, and pulls it when it is available.
		n.Boot()
		defer n.Follow()()
		n.WantProgress(hole)
		mv := rig.HelloV
		mv.Path = "example.com/m3"
		zip := c.Up.Artifact(mv, artifact.Zip)
		if err := c.Nodes[1].Admit(t.Context(), c.ManifestOf(mv), artifact.Zip, refs[3], bytes.NewReader(zip), "node9"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(rig.PullRetry)
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 8 && p.Missing == 0 })
	})
}

// With any content of the cursor file, no missing blob is skipped and no stored one is pulled.
func TestFollowRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, content := range []string{"", "{", "null", `{"next":-5}`, `{"next":"x"}`, strings.Repeat("9", 5<<10), `{"next":2}`, `{"next":4,"node":"of a node before"}`, `{"format":2,"next":4}`, `{"next":4,"databases":"others"}`, "none"} {
			c := rig.NewCluster(t, 3)
			refs := c.Fill(4)
			n := c.Nodes[2]
			for _, ref := range refs {
				n.Lose(ref)
			}
			if content != "none" {
				if err := os.WriteFile(filepath.Join(n.Dir, rig.CursorFile), []byte(content), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			before := c.Fetches(2, 0) + c.Fetches(2, 1)
			stop := n.Follow()
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 4 })
			stop()
			want := 4
			if content == `{"next":2}` {
				want = 2
			}
			if got := c.Fetches(2, 0) + c.Fetches(2, 1) - before; got != want {
				t.Errorf("%.20q: %d pulls, want %d", content, got, want)
			}
			n.Boot()
			stop = n.Follow()
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 4 })
			stop()
			if got := c.Fetches(2, 0) + c.Fetches(2, 1) - before; got != want {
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
			c := rig.NewCluster(t, 3)
			refs := c.Fill(4)
			n := c.Nodes[2]
			stop := n.Follow()
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 4 })
			stop()
			before := c.Fetches(2, 0) + c.Fetches(2, 1)
			n.Boot() // a process that has read nothing yet
			n.Rot(refs[1])
			if err := os.WriteFile(filepath.Join(n.Dir, rig.CursorFile), []byte(begin), 0o600); err != nil {
				t.Fatal(err)
			}
			stop = n.Follow()
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 4 })
			stop()
			if got := c.Fetches(2, 0) + c.Fetches(2, 1) - before; got != 1 {
				t.Errorf("%s: %d pulls, want that of the damaged one", begin, got)
			}
			if err := n.Store.Verify(t.Context(), refs[1]); err != nil {
				t.Error(err)
			}
			if got := n.Cursor(); !strings.Contains(got, `"doubt":true`) {
				t.Errorf("the cursor is %s", got)
			}
		}
	})
}

// After a crash during pulls, the cursor is still before these pulls.
func TestFollowCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		c.Set(func() { c.Down[2] = true })
		refs := c.Fill(9)
		c.Set(func() { c.Down[2] = false })
		n := c.Nodes[2]
		gate := make(chan struct{})
		var begun, most atomic.Int64
		c.Set(func() {
			c.Tamper = func(from int, body io.Reader) io.Reader {
				now := begun.Add(1)
				if now <= 2 {
					return body
				}
				most.Store(max(most.Load(), now-2))
				return io.MultiReader(body, &rig.Waiting{Gate: gate}) // all bytes arrive, but EOF is delayed
			}
		})
		stop := n.Follow()
		n.WantProgress(func(p upkeep.Progress) bool { return begun.Load() == 6 && p.Missing == 7 })
		c.Set(func() { // waits until the hook has returned
			if most.Load() != upkeep.Pulls {
				t.Errorf("%d pulls at a time", most.Load())
			}
		})
		stop()
		close(gate)
		for _, ref := range refs[:n.Progress().Watermark] {
			if !n.Store.Has(ref) {
				t.Error("the watermark is after a blob that is missing")
			}
		}
		if got, want := n.Cursor(), fmt.Sprintf(`{"next":%d}`, n.Progress().Watermark); got != want && n.Progress().Watermark > 0 {
			t.Errorf("%s: %s, want %s", rig.CursorFile, got, want)
		}
		c.Set(func() { c.Tamper = nil })
		n.Boot()
		defer n.Follow()()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 9 })
		for _, ref := range refs {
			if err := n.Store.Verify(t.Context(), ref); err != nil {
				t.Error(err)
			}
		}
	})
}

// A peer that sends wrong bytes is named, and does not delay the syncer.
func TestFollowLies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		c.Set(func() { c.Down[2] = true })
		c.Fill(3)
		c.Set(func() {
			c.Down[2] = false
			c.Tamper = func(from int, body io.Reader) io.Reader {
				if from == 0 {
					return io.MultiReader(strings.NewReader("x"), body)
				}
				return body
			}
		})
		n := c.Nodes[2]
		defer n.Follow()()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 3 })
		if got := n.Metric("verification_failures_total", "peer"); got != 3 {
			t.Errorf("%v refused", got)
		}
	})
}

// A version that a peer publishes is in this node's lists as soon as the syncer has read the
// change.
func TestFollowLists(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 2)
		n := c.Nodes[1]
		defer n.Follow()()
		for range 2 { // the second request checks that the memory cache has the change
			n.Want(rig.HelloPath+"list", 200, "v1.0.0\n")
		}
		c.Up.Add("example.com/hello@v1.9.0\n-- go.mod --\nmodule example.com/hello\n")
		mv := rig.HelloV
		mv.Version = "v1.9.0"
		zip, mod := c.Up.Sums(mv)
		c.Sums.Set(mv, zip, mod)
		c.Nodes[0].Want(rig.HelloPath+"v1.9.0.zip", 200, "")
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 })
		n.Want(rig.HelloPath+"list", 200, "v1.0.0\nv1.9.0\n")
	})
}

// A node whose catalog has diverged serves no module, not even from memory. Its pages say why.
func TestStopServing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1)
		n := c.Nodes[0]
		for range 2 { // the second time from memory
			n.Want(rig.ZipPath, 200, "PK")
		}
		n.StopServing(fmt.Errorf("another root than the others: %w", artifact.ErrDamaged))
		n.StopServing(errors.New("a later reason"))
		for _, path := range []string{rig.ZipPath, "/example.com/hello/@v/list", "/sumdb/sum.example.org/latest"} {
			n.Want(path, 503, "another root")
		}
		n.Want("/healthz", 200, "ok")
	})
}
