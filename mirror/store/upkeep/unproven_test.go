package upkeep_test

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/upkeep"
)

// leaveUnproven makes the directory of unverified bulk pulls that an earlier release could leave.
// Some blobs have their own files, and the others are in a pack.
func leaveUnproven(n *rig.Node, alone int, blobs ...[]byte) {
	n.T.Helper()
	dir := filepath.Join(n.Dir, "unproven")
	if err := os.Mkdir(dir, 0o700); err != nil {
		n.T.Fatal(err)
	}
	files := map[string][]byte{}
	for i, b := range blobs {
		ref := artifact.RefOf(b)
		if i < alone {
			files[ref.Digest.String()] = b
			continue
		}
		const pack = "draft-qx5.pack"
		files[pack] = append(binary.BigEndian.AppendUint64(append(files[pack], ref.Digest[:]...), uint64(ref.Size)), b...)
	}
	for name, b := range files {
		if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
			n.T.Fatal(err)
		}
	}
}

// rotUnproven flips a bit of a blob in the directory.
func rotUnproven(n *rig.Node, blob []byte) {
	n.T.Helper()
	files, err := filepath.Glob(filepath.Join(n.Dir, "unproven", "*"))
	if err != nil {
		n.T.Fatal(err)
	}
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			n.T.Fatal(err)
		}
		at := bytes.Index(b, blob)
		if at < 0 {
			continue
		}
		b[at+len(blob)/2] ^= 1
		if err := os.WriteFile(file, b, 0o600); err != nil {
			n.T.Fatal(err)
		}
		return
	}
	n.T.Fatalf("no file of %q has it", files)
}

// unprovenIsGone reports whether nothing is left of the directory.
func unprovenIsGone(n *rig.Node) bool {
	_, err := os.Stat(filepath.Join(n.Dir, "unproven"))
	return os.IsNotExist(err)
}

// The unverified blobs of an earlier release are checked, and not pulled again. Wrong and unnamed
// ones are dropped.
func TestUnprovenOfAnEarlierVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, net, refs := rig.NewBulkCluster(t, 20)
		n := c.Nodes[2]
		n.GoOffline()
		lie := c.Lie()
		f, err := c.Nodes[0].Store.Open(lie.Zip)
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
		lying, err := os.ReadFile(f.Name())
		if err != nil {
			t.Fatal(err)
		}
		stray := []byte("nothing names this")
		leaveUnproven(n, 2, append(c.Zips(20), lying, stray)...)
		n.Unproven().Check(t.Context(), true) // otherwise the puller fetches the blob meanwhile
		defer n.Follow()()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Looked == 21 && p.Watermark == 20 && unprovenIsGone(n) })
		n.Whole(refs)
		if n.Store.Has(lie.Zip) || n.Store.Has(artifact.RefOf(stray)) {
			t.Error("what did not pass the checks, or nothing names, is among the blobs")
		}
		if got := c.Fetches(2, 0); net.Asked > 0 || got > 1 { // the forged blob may be requested once
			t.Errorf("%d requests in bulk, %d others", net.Asked, got)
		}
	})
}

// Blobs that rotted in the directory are fetched again, and no others.
func TestRottenUnproven(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, net, refs := rig.NewBulkCluster(t, 20)
		n := c.Nodes[2]
		zips := c.Zips(20)
		leaveUnproven(n, 2, zips...)
		rotUnproven(n, zips[1])
		rotUnproven(n, zips[7])
		n.Unproven().Check(t.Context(), false)
		defer n.Follow()()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 20 })
		n.Whole(refs)
		if !unprovenIsGone(n) {
			t.Error("the directory is still there")
		}
		if got := c.Fetches(2, 0) + c.Fetches(2, 1); net.Asked > 0 || got != 2 {
			t.Errorf("%d requests in bulk, %d others, want 0 and 2", net.Asked, got)
		}
	})
}

// The process may die after any blob. The next process continues, and fetches no blob.
func TestUnprovenSurvivesCrashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, net, refs := rig.NewBulkCluster(t, 6, func(cf *rig.Setup) {
			store := cf.Store
			cf.OnEvent = func(e gate.Event) {
				if e.What == gate.Stored && e.Source == "unproven/" {
					_ = store.Fault("test", errors.New("the process is dead"))
				}
			}
		})
		n := c.Nodes[2]
		leaveUnproven(n, 3, c.Zips(6)...)
		crashes := 0
		for ; !n.Unproven().Check(t.Context(), true); crashes++ {
			if crashes == 6 {
				t.Fatalf("it never ends\n%s", n.Logs)
			}
			n.Boot()
		}
		if crashes != 6 || !unprovenIsGone(n) {
			t.Errorf("%d crashes, want 6; the directory is gone: %v", crashes, unprovenIsGone(n))
		}
		n.Whole(refs)
		if got := c.Fetches(2, 0) + c.Fetches(2, 1); net.Asked+got > 0 {
			t.Errorf("%d requests in bulk, %d others", net.Asked, got)
		}
	})
}

// A node with an empty catalog keeps the unverified blobs, and checks them when the catalog names
// them.
func TestUnprovenAwaitsTheCatalog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		n := c.Nodes[2]
		c.Set(func() { c.Down[2], n.Paused = true, true })
		c.Fill(5)
		leaveUnproven(n, 1, c.Zips(5)...)
		c.Set(func() { c.Quorum = false }) // without a quorum, no node knows whether its catalog is complete
		if n.Unproven().Check(t.Context(), n.Unproven().Settled(t.Context())) || unprovenIsGone(n) {
			t.Fatal("it is gone before the catalog could name it")
		}
		n.Resume()
		if !n.Unproven().Check(t.Context(), false) || !unprovenIsGone(n) {
			t.Error("it is not checked when the catalog names it")
		}
		for _, b := range c.Zips(5) {
			if !n.Store.Has(artifact.RefOf(b)) {
				t.Error("a blob that was right is gone")
			}
		}
	})
}

// The syncer runs during the check, and reports the missing blobs.
func TestFollowBesideUnproven(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		looked := make(chan struct{})
		c, _, _ := rig.NewBulkCluster(t, 3, func(cf *rig.Setup) {
			cf.OnEvent = func(e gate.Event) {
				if e.What == gate.Stored && e.Source == "unproven/" {
					<-looked
				}
			}
		})
		n := c.Nodes[2]
		leaveUnproven(n, 1, c.Zips(3)...)
		defer n.Follow()()
		defer close(looked)
		n.WantProgress(func(p upkeep.Progress) bool { return p.Looked == 3 })
	})
}

// On a full disk, a pass ends at the first blob with one warning. A canceled pass ends without a
// warning.
func TestUnprovenWithoutRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		enough := func(int64) error { return nil }
		checkSpace := enough
		c, _, refs := rig.NewBulkCluster(t, 5)
		n := c.Nodes[2]
		n.Options = append(n.Options, func(cf *rig.Setup) { cf.CheckSpace = func(need int64) error { return checkSpace(need) } })
		n.Boot()
		leaveUnproven(n, 2, c.Zips(5)...)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		tries := 0
		checkSpace = func(int64) error { tries++; return artifact.ErrNoSpace }
		if n.Unproven().Check(ctx, true) || tries != 1 || strings.Count(n.Logs.String(), "level=WARN") != 1 {
			t.Errorf("full disk: %d blobs are tried\n%s", tries, n.Logs)
		}
		checkSpace = func(int64) error { tries++; cancel(); return nil }
		if n.Unproven().Check(ctx, true) || tries != 2 || strings.Count(n.Logs.String(), "level=WARN") != 1 {
			t.Errorf("the context ends: %d blobs are tried\n%s", tries-1, n.Logs)
		}
		checkSpace = enough
		if !n.Unproven().Check(t.Context(), true) || !unprovenIsGone(n) {
			t.Errorf("they are not checked when there is room\n%s", n.Logs)
		}
		n.Whole(refs)
	})
}

// The check goes on when a disk that hung works again.
func TestUnprovenOnADiskThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, refs := rig.NewBulkCluster(t, 3)
		n := c.Nodes[2]
		leaveUnproven(n, 2, c.Zips(3)...)

		go n.Store.Watch("write", func() error { time.Sleep(disk.Hung + time.Minute); return nil })
		time.Sleep(disk.Hung)
		synctest.Wait()
		if n.Store.Err() == nil {
			t.Fatal("the test needs a disk that hangs")
		}
		n.Unproven().Run(t.Context())
		if !unprovenIsGone(n) {
			t.Errorf("the blobs are not checked\n%s", n.Logs)
		}
		n.Whole(refs)
	})
}
