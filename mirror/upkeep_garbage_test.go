package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/upkeep"
)

const trashKeep = 7 * 24 * time.Hour

// Next lets a node of the test cluster serve as the collector's catalog.
func (n *node) Next(context.Context) (int64, error) {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	return int64(len(n.changes)), nil
}

func (n *node) Manifests(context.Context) iter.Seq2[artifact.Manifest, error] {
	return func(yield func(artifact.Manifest, error) bool) {
		for _, m := range n.index.State().Manifests {
			if !yield(m, nil) {
				return
			}
		}
	}
}

func (n *node) Settle(context.Context) error {
	n.c.mu.Lock()
	defer n.c.mu.Unlock()
	switch {
	case !n.c.quorum:
		return fmt.Errorf("no leader: %w", artifact.ErrNoQuorum)
	case n.applied < len(n.c.log):
		return fmt.Errorf("entry %d is not here: %w", n.applied, artifact.ErrUnavailable)
	}
	return nil
}

// orphan stores bytes that no manifest names.
func (n *node) orphan(data []byte) artifact.Ref {
	n.t.Helper()
	d, err := n.store.Create(1 << 20)
	if err != nil {
		n.t.Fatal(err)
	}
	if _, err := d.Write(data); err != nil {
		n.t.Fatal(err)
	}
	ref, err := d.Commit()
	if err != nil {
		n.t.Fatal(err)
	}
	return ref
}

// helloZip is the zip that the upstream has for hello.
func (n *node) helloZip() []byte { return n.c.up.Artifact(helloV, artifact.Zip) }

// pass advances the clock of n, and runs a pass of the collector.
func (n *node) pass(after time.Duration) upkeep.Garbage {
	n.t.Helper()
	g, err := n.tryPass(after)
	if err != nil {
		n.t.Fatal(err)
	}
	return g
}

func (n *node) tryPass(after time.Duration) (upkeep.Garbage, error) {
	n.lives(after)
	return n.parts.Collector.Collect(n.t.Context(), false)
}

// lives advances the collector's clock.
func (n *node) lives(d time.Duration) { n.lived.Add(int64(d)) }

func (n *node) clock() time.Time { return time.Now().Add(time.Duration(n.lived.Load())) }

// due stores an orphan that is old enough for the next pass to collect it.
func (n *node) due(data []byte) artifact.Ref {
	n.t.Helper()
	ref := n.orphan(data)
	n.pass(0)
	n.lives(upkeep.Leftover)
	return ref
}

// isCollected runs a pass, and checks that it collects ref if and only if want is true.
func (n *node) isCollected(what string, ref artifact.Ref, want bool) {
	n.t.Helper()
	_, err := n.tryPass(0)
	if got := n.store.Trash.Size(ref.Digest) > 0; got != want {
		n.t.Errorf("%s: collected %v, want %v; %v", what, got, want, err)
	}
}

// A blob stays while its publication waits for a quorum, and for a day after that.
func TestWaitingBlobIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, func(cf *setup) { cf.PassThrough = true })
		n := c.nodes[0]
		c.set(func() { c.quorum = false })
		n.uncommittedAnswer(zipPath, "PK")
		c.set(func() { c.quorum, c.refuse = true, artifact.ErrPolicy }) // the collector needs a quorum
		ref := n.due(n.helloZip())
		n.isCollected("waits for a quorum", ref, false)
		if !n.fetcher.CommitOnce(t.Context()) {
			t.Fatal("a refused artifact is still pending")
		}
		n.pass(0) // the blob's day of protection starts now
		n.lives(upkeep.Leftover)
		n.isCollected("a day later", ref, true)
	})
}

// manifestOf returns a manifest without parts, in the form that is sent to peers with a blob.
func (n *node) manifestOf(mv module.Version) artifact.Manifest {
	n.t.Helper()
	rec, err := n.c.sums.Record(n.t.Context(), mv)
	if err != nil {
		n.t.Fatal(err)
	}
	man := artifact.Manifest{Module: mv, Record: rec}
	man.ZipSum, man.ModSum = n.c.up.Sums(mv)
	return man
}

// An ack for an old leftover keeps the blob for another day, even if the node crashes right
// afterwards. So does a publication of this node.
func TestAckRenews(t *testing.T) {
	unread := iotest.ErrReader(errors.New("the bytes are here"))
	for what, ack := range map[string]func(n *node, ref artifact.Ref) error{
		"an ack": func(n *node, ref artifact.Ref) error {
			return n.Admit(n.t.Context(), n.manifestOf(helloV), artifact.Zip, ref, unread, "peer")
		},
		"a publication that fails": func(n *node, ref artifact.Ref) error {
			n.c.set(func() { n.c.enough = 5 })
			if a := n.get(zipPath); a.status < 500 {
				return fmt.Errorf("%d %s", a.status, a.body)
			}
			return nil
		},
	} {
		runInBubble(t, what, func(t *testing.T) {
			c := newCluster(t, 3)
			n := c.nodes[0]
			ref := n.due(n.helloZip())
			if err := ack(n, ref); err != nil {
				t.Fatal(err)
			}
			n.boot() // restart from the disk's state, as after a crash
			n.lives(upkeep.Leftover)
			n.isCollected("just acked", ref, false)
			n.lives(upkeep.Leftover - time.Minute)
			n.isCollected("a minute less than a day later", ref, false)
			n.lives(time.Minute)
			n.isCollected("a day later", ref, true)
		})
	}
}

// A node gives no ack if it cannot durably reset the blob's age. The old age on the disk must not
// count after a restart.
func TestAckNeedsTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		n := c.nodes[0]
		ref := n.due(n.helloZip())
		file := filepath.Join(n.dir, "leftovers.json")
		if err := errors.Join(os.Remove(file), os.MkdirAll(filepath.Join(file, "x"), 0o700)); err != nil { // a nonempty directory in place of the file cannot be removed
			t.Fatal(err)
		}
		for range 2 {
			if err := n.Admit(t.Context(), n.manifestOf(helloV), artifact.Zip, ref, bytes.NewReader(n.helloZip()), "peer"); !errors.Is(err, artifact.ErrUnavailable) {
				t.Errorf("acked: %v", err)
			}
		}
	})
}

// meanwhile is a catalog that runs a function when the collector reads its last changes.
type meanwhile struct {
	*node
	f func()
}

func (x *meanwhile) Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error] {
	if x.f != nil {
		x.f()
	}
	return x.node.Changes(ctx, from)
}

// A commit at any moment of a pass keeps its blob, or restores it from the trash. No node pulls
// the blob again.
func TestCommitDuringPass(t *testing.T) {
	for at := 1; at <= 3; at++ { // commit at the shard's check, before the move, or after it
		runInBubble(t, fmt.Sprint(at), func(t *testing.T) {
			c := newCluster(t, 3, func(cf *setup) { cf.Garbage.Names = &meanwhile{node: cf.Garbage.Names.(*node)} })
			n := c.nodes[2]
			ref := n.due(n.helloZip())
			c.set(func() { c.down[2] = true }) // node 2 gives no ack
			defer n.follow()()
			looks := 0
			commit := func() {
				if looks++; looks == at {
					c.nodes[0].want(zipPath, 200, "PK")
				}
			}
			n.parts.Config.Garbage.Names.(*meanwhile).f = commit
			n.isCollected("committed during a pass", ref, at == 3)
			n.parts.Config.Garbage.Names.(*meanwhile).f = nil
			if at == 3 {
				commit()
			}
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 && p.Missing == 0 })
			if err := n.store.Verify(t.Context(), ref); err != nil {
				t.Error(err)
			}
			if len(c.fetched) != 0 {
				t.Errorf("fetched from others: %v", c.fetched)
			}
		})
	}
}

// A named blob in the trash is restored by a client, the syncer, an ack or the next pass. If it is
// damaged, it is pulled from a peer.
func TestTrashIsBroughtBack(t *testing.T) {
	for what, need := range map[string]func(n *node, ref artifact.Ref){
		"a client": func(n *node, _ artifact.Ref) { n.want(zipPath, 200, "PK") },
		"an ack": func(n *node, ref artifact.Ref) {
			if err := n.Admit(n.t.Context(), n.manifestOf(helloV), artifact.Zip, ref, iotest.ErrReader(errors.New("the bytes are here")), "peer"); err != nil {
				n.t.Error(err)
			}
		},
		"the follower": func(n *node, _ artifact.Ref) {
			stop := n.follow()
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 && p.Missing == 0 })
			stop()
		},
		"a pass": func(n *node, _ artifact.Ref) { n.pass(2 * trashKeep) },
		"a client, and it rotted": func(n *node, ref artifact.Ref) {
			name := filepath.Join(n.dir, "trash", ref.Digest.String()[:2], ref.Digest.String())
			if err := os.WriteFile(name, bytes.Repeat([]byte("x"), int(ref.Size)), 0o600); err != nil {
				n.t.Fatal(err)
			}
			n.want(zipPath, 200, "PK")
		},
	} {
		runInBubble(t, what, func(t *testing.T) {
			c := newCluster(t, 3)
			n := c.nodes[2]
			ref := n.due(n.helloZip())
			n.isCollected("due", ref, true)
			c.set(func() { c.down[2] = true })
			c.nodes[0].want(zipPath, 200, "PK")
			need(n, ref)
			if err := n.store.Verify(t.Context(), ref); err != nil {
				t.Error(err)
			}
			if got := len(c.fetched) > 0; got != strings.Contains(what, "rotted") {
				t.Errorf("fetched from others: %v", c.fetched)
			}
			n.pass(2 * trashKeep)
			if err := n.store.Verify(t.Context(), ref); err != nil {
				t.Error(err)
			}
		})
	}
}

// All nodes collect continuously, with a day between passes, while versions are published. No
// committed blob is lost, and no answer is wrong.
func TestCollectorsRace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for _, n := range c.nodes {
			stopFollowing := n.follow()
			defer stopFollowing()
			wg.Go(func() {
				for ctx.Err() == nil {
					if _, err := n.tryPass(upkeep.Leftover); err != nil {
						t.Errorf("pass: %v", err)
						return
					}
				}
			})
		}
		refs := c.fill(30)
		stop()
		wg.Wait()
		for _, n := range c.nodes {
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == int64(len(refs)) && p.Missing == 0 })
			for _, ref := range refs {
				f, err := n.store.Open(ref)
				if err != nil {
					t.Errorf("%s: %v", name(n.id), err)
					continue
				}
				if got, _ := io.ReadAll(f); artifact.RefOf(got) != ref {
					t.Errorf("%s: %v has other bytes", name(n.id), ref)
				}
				f.Close()
			}
		}
	})
}
