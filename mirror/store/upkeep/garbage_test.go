package upkeep_test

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

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/upkeep"
)

// helloZip is the zip that the upstream has for hello.
func helloZip(n *rig.Node) []byte { return n.Cluster.Up.Artifact(rig.HelloV, artifact.Zip) }

// isCollected runs a pass, and checks that it collects ref if and only if want is true.
func isCollected(n *rig.Node, what string, ref artifact.Ref, want bool) {
	n.T.Helper()
	_, err := n.TryPass(0)
	if got := n.Store.Trash.Size(ref.Digest) > 0; got != want {
		n.T.Errorf("%s: collected %v, want %v; %v", what, got, want, err)
	}
}

// A blob stays while its publication waits for a quorum, and for a day after that.
func TestWaitingBlobIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, func(cf *rig.Setup) { cf.PassThrough = true })
		n := c.Nodes[0]
		c.Set(func() { c.Quorum = false })
		n.UncommittedAnswer(rig.ZipPath, "PK")
		c.Set(func() { c.Quorum, c.Refuse = true, artifact.ErrPolicy }) // the collector needs a quorum
		ref := n.Due(helloZip(n))
		isCollected(n, "waits for a quorum", ref, false)
		if !n.Parts.Fetcher.CommitOnce(t.Context()) {
			t.Fatal("a refused artifact is still pending")
		}
		n.Pass(0) // the blob's day of protection starts now
		n.Lives(upkeep.Leftover)
		isCollected(n, "a day later", ref, true)
	})
}

// An ack for an old leftover keeps the blob for another day, even if the node crashes right
// afterwards. So does a publication of this node.
func TestAckRenews(t *testing.T) {
	unread := iotest.ErrReader(errors.New("the bytes are here"))
	for what, ack := range map[string]func(n *rig.Node, ref artifact.Ref) error{
		"an ack": func(n *rig.Node, ref artifact.Ref) error {
			return n.Admit(n.T.Context(), n.ManifestOf(rig.HelloV), artifact.Zip, ref, unread, "peer")
		},
		"a publication that fails": func(n *rig.Node, ref artifact.Ref) error {
			n.Cluster.Set(func() { n.Cluster.Enough = 5 })
			if a := n.Request(rig.ZipPath); a.Status < 500 {
				return fmt.Errorf("%d %s", a.Status, a.Body)
			}
			return nil
		},
	} {
		rig.RunInBubble(t, what, func(t *testing.T) {
			c := rig.NewCluster(t, 3)
			n := c.Nodes[0]
			ref := n.Due(helloZip(n))
			if err := ack(n, ref); err != nil {
				t.Fatal(err)
			}
			n.Boot() // restart from the disk's state, as after a crash
			n.Lives(upkeep.Leftover)
			isCollected(n, "just acked", ref, false)
			n.Lives(upkeep.Leftover - time.Minute)
			isCollected(n, "a minute less than a day later", ref, false)
			n.Lives(time.Minute)
			isCollected(n, "a day later", ref, true)
		})
	}
}

// A node gives no ack if it cannot durably reset the blob's age. The old age on the disk must not
// count after a restart.
func TestAckNeedsTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		n := c.Nodes[0]
		ref := n.Due(helloZip(n))
		file := filepath.Join(n.Dir, "leftovers.json")
		if err := errors.Join(os.Remove(file), os.MkdirAll(filepath.Join(file, "x"), 0o700)); err != nil { // a nonempty directory in place of the file cannot be removed
			t.Fatal(err)
		}
		for range 2 {
			if err := n.Admit(t.Context(), n.ManifestOf(rig.HelloV), artifact.Zip, ref, bytes.NewReader(helloZip(n)), "peer"); !errors.Is(err, artifact.ErrUnavailable) {
				t.Errorf("acked: %v", err)
			}
		}
	})
}

// meanwhile is a catalog that runs a function when the collector reads its last changes.
type meanwhile struct {
	*rig.Node
	f func()
}

func (x *meanwhile) Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error] {
	if x.f != nil {
		x.f()
	}
	return x.Node.Changes(ctx, from)
}

// A commit at any moment of a pass keeps its blob, or restores it from the trash. No node pulls
// the blob again.
func TestCommitDuringPass(t *testing.T) {
	for at := 1; at <= 3; at++ { // commit at the shard's check, before the move, or after it
		rig.RunInBubble(t, fmt.Sprint(at), func(t *testing.T) {
			c := rig.NewCluster(t, 3, func(cf *rig.Setup) { cf.Garbage.Names = &meanwhile{Node: cf.Garbage.Names.(*rig.Node)} })
			n := c.Nodes[2]
			ref := n.Due(helloZip(n))
			c.Set(func() { c.Down[2] = true }) // node 2 gives no ack
			defer n.Follow()()
			looks := 0
			commit := func() {
				if looks++; looks == at {
					c.Nodes[0].Want(rig.ZipPath, 200, "PK")
				}
			}
			n.Parts.Config.Garbage.Names.(*meanwhile).f = commit
			isCollected(n, "committed during a pass", ref, at == 3)
			n.Parts.Config.Garbage.Names.(*meanwhile).f = nil
			if at == 3 {
				commit()
			}
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 && p.Missing == 0 })
			if err := n.Store.Verify(t.Context(), ref); err != nil {
				t.Error(err)
			}
			if len(c.Fetched) != 0 {
				t.Errorf("fetched from others: %v", c.Fetched)
			}
		})
	}
}

// A named blob in the trash is restored by a client, the syncer, an ack or the next pass. If it is
// damaged, it is pulled from a peer.
func TestTrashIsBroughtBack(t *testing.T) {
	for what, need := range map[string]func(n *rig.Node, ref artifact.Ref){
		"a client": func(n *rig.Node, _ artifact.Ref) { n.Want(rig.ZipPath, 200, "PK") },
		"an ack": func(n *rig.Node, ref artifact.Ref) {
			if err := n.Admit(n.T.Context(), n.ManifestOf(rig.HelloV), artifact.Zip, ref, iotest.ErrReader(errors.New("the bytes are here")), "peer"); err != nil {
				n.T.Error(err)
			}
		},
		"the follower": func(n *rig.Node, _ artifact.Ref) {
			stop := n.Follow()
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 && p.Missing == 0 })
			stop()
		},
		"a pass": func(n *rig.Node, _ artifact.Ref) { n.Pass(2 * rig.TrashKeep) },
		"a client, and it rotted": func(n *rig.Node, ref artifact.Ref) {
			name := filepath.Join(n.Dir, "trash", ref.Digest.String()[:2], ref.Digest.String())
			if err := os.WriteFile(name, bytes.Repeat([]byte("x"), int(ref.Size)), 0o600); err != nil {
				n.T.Fatal(err)
			}
			n.Want(rig.ZipPath, 200, "PK")
		},
	} {
		rig.RunInBubble(t, what, func(t *testing.T) {
			c := rig.NewCluster(t, 3)
			n := c.Nodes[2]
			ref := n.Due(helloZip(n))
			isCollected(n, "due", ref, true)
			c.Set(func() { c.Down[2] = true })
			c.Nodes[0].Want(rig.ZipPath, 200, "PK")
			need(n, ref)
			if err := n.Store.Verify(t.Context(), ref); err != nil {
				t.Error(err)
			}
			if got := len(c.Fetched) > 0; got != strings.Contains(what, "rotted") {
				t.Errorf("fetched from others: %v", c.Fetched)
			}
			n.Pass(2 * rig.TrashKeep)
			if err := n.Store.Verify(t.Context(), ref); err != nil {
				t.Error(err)
			}
		})
	}
}

// All nodes collect continuously, with a day between passes, while versions are published. No
// committed blob is lost, and no answer is wrong.
func TestCollectorsRace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for _, n := range c.Nodes {
			stopFollowing := n.Follow()
			defer stopFollowing()
			wg.Go(func() {
				for ctx.Err() == nil {
					if _, err := n.TryPass(upkeep.Leftover); err != nil {
						t.Errorf("pass: %v", err)
						return
					}
				}
			})
		}
		refs := c.Fill(30)
		stop()
		wg.Wait()
		for _, n := range c.Nodes {
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == int64(len(refs)) && p.Missing == 0 })
			for _, ref := range refs {
				f, err := n.Store.Open(ref)
				if err != nil {
					t.Errorf("%s: %v", rig.Name(n.ID), err)
					continue
				}
				if got, _ := io.ReadAll(f); artifact.RefOf(got) != ref {
					t.Errorf("%s: %v has other bytes", rig.Name(n.ID), ref)
				}
				f.Close()
			}
		}
	})
}
