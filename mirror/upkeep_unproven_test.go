package mirror

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/upkeep"
)

// leaveUnproven makes the directory of unverified bulk pulls that an earlier release could leave.
// Some blobs have their own files, and the others are in a pack.
func (n *node) leaveUnproven(alone int, blobs ...[]byte) {
	n.t.Helper()
	dir := filepath.Join(n.dir, "unproven")
	if err := os.Mkdir(dir, 0o700); err != nil {
		n.t.Fatal(err)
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
			n.t.Fatal(err)
		}
	}
}

// rotUnproven flips a bit of a blob in the directory.
func (n *node) rotUnproven(blob []byte) {
	n.t.Helper()
	files, err := filepath.Glob(filepath.Join(n.dir, "unproven", "*"))
	if err != nil {
		n.t.Fatal(err)
	}
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			n.t.Fatal(err)
		}
		at := bytes.Index(b, blob)
		if at < 0 {
			continue
		}
		b[at+len(blob)/2] ^= 1
		if err := os.WriteFile(file, b, 0o600); err != nil {
			n.t.Fatal(err)
		}
		return
	}
	n.t.Fatalf("no file of %q has it", files)
}

// zips returns the first zips of fill.
func (c *cluster) zips(count int) (all [][]byte) {
	for i := range count {
		all = append(all, c.up.Artifact(module.Version{Path: fmt.Sprintf("example.com/m%d", i), Version: "v1.0.0"}, artifact.Zip))
	}
	return all
}

// unprovenIsGone reports whether nothing is left of the directory.
func (n *node) unprovenIsGone() bool {
	_, err := os.Stat(filepath.Join(n.dir, "unproven"))
	return os.IsNotExist(err)
}

// The unverified blobs of an earlier release are checked, and not pulled again. Wrong and unnamed
// ones are dropped.
func TestUnprovenOfAnEarlierVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, net, refs := newBulkCluster(t, 20)
		n := c.nodes[2]
		n.goOffline()
		lie := c.lie()
		f, err := c.nodes[0].store.Open(lie.Zip)
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
		lying, err := os.ReadFile(f.Name())
		if err != nil {
			t.Fatal(err)
		}
		stray := []byte("nothing names this")
		n.leaveUnproven(2, append(c.zips(20), lying, stray)...)
		n.Unproven().Check(t.Context(), true) // otherwise the puller fetches the blob meanwhile
		defer n.follow()()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Looked == 21 && p.Watermark == 20 && n.unprovenIsGone() })
		n.whole(refs)
		if n.store.Has(lie.Zip) || n.store.Has(artifact.RefOf(stray)) {
			t.Error("what did not pass the checks, or nothing names, is among the blobs")
		}
		if got := c.fetches(2, 0); net.asked > 0 || got > 1 { // the forged blob may be requested once
			t.Errorf("%d requests in bulk, %d others", net.asked, got)
		}
	})
}

// Blobs that rotted in the directory are fetched again, and no others.
func TestRottenUnproven(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, net, refs := newBulkCluster(t, 20)
		n := c.nodes[2]
		zips := c.zips(20)
		n.leaveUnproven(2, zips...)
		n.rotUnproven(zips[1])
		n.rotUnproven(zips[7])
		n.Unproven().Check(t.Context(), false)
		defer n.follow()()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 20 })
		n.whole(refs)
		if !n.unprovenIsGone() {
			t.Error("the directory is still there")
		}
		if got := c.fetches(2, 0) + c.fetches(2, 1); net.asked > 0 || got != 2 {
			t.Errorf("%d requests in bulk, %d others, want 0 and 2", net.asked, got)
		}
	})
}

// The process may die after any blob. The next process continues, and fetches no blob.
func TestUnprovenSurvivesCrashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, net, refs := newBulkCluster(t, 6, func(cf *setup) {
			store := cf.Store
			cf.OnEvent = func(e gate.Event) {
				if e.What == gate.Stored && e.Source == "unproven/" {
					_ = store.Fault("test", errors.New("the process is dead"))
				}
			}
		})
		n := c.nodes[2]
		n.leaveUnproven(3, c.zips(6)...)
		crashes := 0
		for ; !n.Unproven().Check(t.Context(), true); crashes++ {
			if crashes == 6 {
				t.Fatalf("it never ends\n%s", n.logs)
			}
			n.boot()
		}
		if crashes != 6 || !n.unprovenIsGone() {
			t.Errorf("%d crashes, want 6; the directory is gone: %v", crashes, n.unprovenIsGone())
		}
		n.whole(refs)
		if got := c.fetches(2, 0) + c.fetches(2, 1); net.asked+got > 0 {
			t.Errorf("%d requests in bulk, %d others", net.asked, got)
		}
	})
}

// A node with an empty catalog keeps the unverified blobs, and checks them when the catalog names
// them.
func TestUnprovenAwaitsTheCatalog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		n := c.nodes[2]
		c.set(func() { c.down[2], n.paused = true, true })
		c.fill(5)
		n.leaveUnproven(1, c.zips(5)...)
		c.set(func() { c.quorum = false }) // without a quorum, no node knows whether its catalog is complete
		if n.Unproven().Check(t.Context(), n.Unproven().Settled(t.Context())) || n.unprovenIsGone() {
			t.Fatal("it is gone before the catalog could name it")
		}
		n.resume()
		if !n.Unproven().Check(t.Context(), false) || !n.unprovenIsGone() {
			t.Error("it is not checked when the catalog names it")
		}
		for _, b := range c.zips(5) {
			if !n.store.Has(artifact.RefOf(b)) {
				t.Error("a blob that was right is gone")
			}
		}
	})
}

// The syncer runs during the check, and reports the missing blobs.
func TestFollowBesideUnproven(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		looked := make(chan struct{})
		c, _, _ := newBulkCluster(t, 3, func(cf *setup) {
			cf.OnEvent = func(e gate.Event) {
				if e.What == gate.Stored && e.Source == "unproven/" {
					<-looked
				}
			}
		})
		n := c.nodes[2]
		n.leaveUnproven(1, c.zips(3)...)
		defer n.follow()()
		defer close(looked)
		n.wantProgress(func(p upkeep.Progress) bool { return p.Looked == 3 })
	})
}

// On a full disk, a pass ends at the first blob with one warning. A canceled pass ends without a
// warning.
func TestUnprovenWithoutRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		enough := func(int64) error { return nil }
		checkSpace := enough
		c, _, refs := newBulkCluster(t, 5)
		n := c.nodes[2]
		n.options = append(n.options, func(cf *setup) { cf.CheckSpace = func(need int64) error { return checkSpace(need) } })
		n.boot()
		n.leaveUnproven(2, c.zips(5)...)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		tries := 0
		checkSpace = func(int64) error { tries++; return artifact.ErrNoSpace }
		if n.Unproven().Check(ctx, true) || tries != 1 || strings.Count(n.logs.String(), "level=WARN") != 1 {
			t.Errorf("full disk: %d blobs are tried\n%s", tries, n.logs)
		}
		checkSpace = func(int64) error { tries++; cancel(); return nil }
		if n.Unproven().Check(ctx, true) || tries != 2 || strings.Count(n.logs.String(), "level=WARN") != 1 {
			t.Errorf("the context ends: %d blobs are tried\n%s", tries-1, n.logs)
		}
		checkSpace = enough
		if !n.Unproven().Check(t.Context(), true) || !n.unprovenIsGone() {
			t.Errorf("they are not checked when there is room\n%s", n.logs)
		}
		n.whole(refs)
	})
}

// The check goes on when a disk that hung works again.
func TestUnprovenOnADiskThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, refs := newBulkCluster(t, 3)
		n := c.nodes[2]
		n.leaveUnproven(2, c.zips(3)...)

		go n.store.Watch("write", func() error { time.Sleep(disk.Hung + time.Minute); return nil })
		time.Sleep(disk.Hung)
		synctest.Wait()
		if n.store.Err() == nil {
			t.Fatal("the test needs a disk that hangs")
		}
		n.Unproven().Run(t.Context())
		if !n.unprovenIsGone() {
			t.Errorf("the blobs are not checked\n%s", n.logs)
		}
		n.whole(refs)
	})
}
