package transfer_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/bulk"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store"
	"modmirror/mirror/store/upkeep"
)

// bulkLeast is the least number of missing zips that a [upkeep.Syncer] pulls in bulk.
const bulkLeast = 16

// A node that lacks many zips gets them in few requests, and serves them.
func TestBulk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, net, refs := rig.NewBulkCluster(t, 40)
		n := c.Nodes[2]
		stop := n.Follow()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 40 && p.Missing == 0 })
		if net.Asked == 0 || net.Asked > 3 || c.Fetches(2, 0)+c.Fetches(2, 1) > 0 {
			t.Errorf("%d requests in bulk, %d others", net.Asked, c.Fetches(2, 0)+c.Fetches(2, 1))
		}
		n.Whole(refs)
		n.Want("/example.com/m39/@v/v1.0.0.zip", 200, "PK")
		f, err := n.OpenBlob(t.Context(), refs[38])
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
		stop()
		if got := n.Cursor(); got != `{"next":40}` {
			t.Errorf("%s: %s", rig.CursorFile, got)
		}
	})
}

// Few blobs are pulled one by one.
func TestBulkIsForMuch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, net, refs := rig.NewBulkCluster(t, bulkLeast-1)
		n := c.Nodes[2]
		defer n.Follow()()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == int64(len(refs)) })
		if net.Asked != 0 {
			t.Errorf("%d requests in bulk", net.Asked)
		}
	})
}

// A committed zip whose go.sum hash differs from the record raises an alarm. It is quarantined,
// counts as missing, and is never served.
func TestBulkLieOfTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, refs := rig.NewBulkCluster(t, 20)
		n := c.Nodes[2]
		n.GoOffline()
		man := c.Lie()
		defer n.Follow()()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Looked == 21 && p.Missing == 1 && p.Watermark == 20 })
		if got := n.Alarms(); got != 1 {
			t.Errorf("%v alarms", got)
		}
		q, err := n.Store.Quarantined()
		if err != nil || len(q) != 1 || q[0].Digest != man.Zip.Digest.String() || !strings.Contains(q[0].Reason, "example.com/lie@v1.0.0") {
			t.Errorf("in quarantine: %+v, %v", q, err)
		}
		n.Want("/example.com/lie/@v/v1.0.0.zip", 403, "the cluster has committed")
		if n.Store.Has(man.Zip) {
			t.Error("the lie is among the blobs")
		}
		n.Whole(refs)
	})
}

// A node does not serve a zip from a bulk pull that differs from its record, even if all peers
// have it.
func TestBulkOfWhatNoRecordHas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, _ := rig.NewBulkCluster(t, 20)
		n := c.Nodes[2]
		n.GoOffline()
		man := c.Lie()
		defer n.Follow()()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Looked == 21 && p.Watermark >= 20 })
		if a := n.Request("/example.com/lie/@v/v1.0.0.zip"); a.Status == 200 {
			t.Errorf("the lie is served: %v", a)
		}
		if n.Store.Has(man.Zip) {
			t.Error("the lie is among the blobs")
		}
	})
}

// A verified blob that cannot be made durable counts as missing.
func TestBulkIsHeldOnceDurable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, refs := rig.NewBulkCluster(t, 20)
		n := c.Nodes[2]
		fail := sync.OnceFunc(func() { _ = n.Store.Fault("test", errors.New("broken")) })
		n.Step = func(s string) {
			if s == "received" {
				fail()
			}
		}
		stop := n.Follow()
		synctest.Wait()
		stop()

		if n.Store.Err() == nil {
			t.Fatal("the node has received no blob")
		}
		if p := n.Progress(); p.Missing != len(refs) || p.Watermark != 0 {
			t.Errorf("Progress = %+v, want %d missing", p, len(refs))
		}
	})
}

// parts splits an answer that has all of refs.
func parts(refs []artifact.Ref, answer []byte) (all [][]byte) {
	for _, ref := range refs {
		n := 9 + int(ref.Size)
		all, answer = append(all, answer[:n:n]), answer[n:]
	}
	return all
}

// A node gets the right bytes whatever a peer answers, and names the peer that sent wrong ones.
func TestBulkLiesOfAPeer(t *testing.T) {
	for _, test := range []struct {
		name   string
		tamper func(refs []artifact.Ref, answer []byte) []byte
		alarms bool
	}{
		{"a wrong byte in the middle", func(refs []artifact.Ref, b []byte) []byte {
			p := parts(refs, b)
			p[len(p)/2][20] ^= 1
			return bytes.Join(p, nil)
		}, true},
		{"another order", func(refs []artifact.Ref, b []byte) []byte {
			p := parts(refs, b)
			p[1], p[2] = p[2], p[1]
			return bytes.Join(p, nil)
		}, true},
		{"a size that is huge", func(refs []artifact.Ref, b []byte) []byte {
			p := parts(refs, b)
			binary.BigEndian.PutUint64(p[3][1:], 1<<63)
			return bytes.Join(p, nil)
		}, true},
		{"a byte less than it says", func(refs []artifact.Ref, b []byte) []byte {
			p := parts(refs, b)
			p[4] = p[4][:len(p[4])-1]
			return bytes.Join(p, nil)
		}, true},
		{"a part that is no part", func(refs []artifact.Ref, b []byte) []byte {
			p := parts(refs, b)
			p[5][0] = 9
			return bytes.Join(p, nil)
		}, true},
		{"more than was asked for", func(refs []artifact.Ref, b []byte) []byte { return append(b, b...) }, true},
		{"the first half", func(refs []artifact.Ref, b []byte) []byte { return b[:len(b)/2] }, false},
		{"nothing at all", func(refs []artifact.Ref, b []byte) []byte { return nil }, false},
		{"that it has nothing", func(refs []artifact.Ref, b []byte) []byte { return make([]byte, len(refs)) }, false},
		{"not now", func(refs []artifact.Ref, b []byte) []byte { return bytes.Repeat([]byte{bulk.Later}, len(refs)) }, false},
	} {
		rig.RunInBubble(t, test.name, func(t *testing.T) {
			c, net, refs := rig.NewBulkCluster(t, 24)
			net.Tamper = test.tamper
			n := c.Nodes[2]
			defer n.Follow()()
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 24 && p.Missing == 0 })
			n.Whole(refs)
			if got := n.Metric("verification_failures_total", "peer"); (got > 0) != test.alarms {
				t.Errorf("%v alarms", got)
			}
		})
	}
}

// Peers of an earlier release are asked for one blob at a time.
func TestBulkOfAnEarlierVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, net, refs := rig.NewBulkCluster(t, 40)
		net.Unknown = true
		n := c.Nodes[2]
		defer n.Follow()()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 40 && p.Missing == 0 })
		n.Whole(refs)
		if got := c.Fetches(2, 0) + c.Fetches(2, 1); got != 40 || net.Asked > 2 {
			t.Errorf("%d pulls, and %d requests in bulk", got, net.Asked)
		}
	})
}

// Pulls in bulk keep to the limit.
func TestBulkKeepsToTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, _ := rig.NewBulkCluster(t, 0, func(cf *rig.Setup) { cf.PullLimit = 1 << 20 })
		c.Set(func() { c.Down[2] = true })
		r := rand.NewChaCha8([32]byte{1})
		total := 0
		for i := range bulkLeast {
			noise := make([]byte, 96<<10)
			_, _ = r.Read(noise) // never fails
			mv := c.Up.Add(fmt.Sprintf("example.com/n%d@v1.0.0\n-- go.mod --\nmodule example.com/n%d\n-- a.go --\n%x\n", i, i, noise))
			zip, mod := c.Up.Sums(mv)
			c.Sums.Set(mv, zip, mod)
			c.Nodes[0].Want("/"+mv.Path+"/@v/v1.0.0.zip", 200, "PK")
			total += len(c.Up.Artifact(mv, artifact.Zip))
		}

		// A handler may still run after its client has the response, and node 0 would delay the bulk
		// response for it.
		synctest.Wait()
		c.Set(func() { c.Down[2] = false })
		n := c.Nodes[2]
		defer n.Follow()()

		// The first MiB is the limiter's burst.
		due := time.Duration(total-1<<20) * time.Second / (1 << 20)
		time.Sleep(due - time.Millisecond)
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark < bulkLeast })
		time.Sleep(2 * time.Millisecond)
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == bulkLeast })
	})
}

// hold blocks one read of the disk after it was armed.
type hold struct {
	armed       atomic.Bool
	begun, over chan struct{}
}

// heldDisk is a disk whose reads a hold may stop.
type heldDisk struct {
	disk.Disk
	*hold
}

func (d heldDisk) Create(name string) (disk.File, error) {
	f, err := d.Disk.Create(name)
	return heldFile{f, d.hold}, err
}

type heldFile struct {
	disk.File
	*hold
}

func (f heldFile) ReadAt(p []byte, off int64) (int, error) {
	if f.armed.CompareAndSwap(true, false) {
		close(f.begun)
		<-f.over
	}
	return f.File.ReadAt(p, off)
}

// A refill leaves one slot for zip checks to clients.
func TestRefillLeavesChecksToClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &hold{begun: make(chan struct{}), over: make(chan struct{})}
		c, _, _ := rig.NewBulkCluster(t, 20, func(cf *rig.Setup) {
			cf.MaxChecks, cf.ClientWait = 2, 20*time.Second
			on, err := store.OpenOn(cf.Store.Dir(), func(root *os.Root) disk.Disk { return heldDisk{disk.New(root), h} })
			if err != nil {
				t.Fatal(err)
			}
			cf.Store = on
		})
		n := c.Nodes[2]
		leave, err := n.Parts.Flights.Checks.Take(fairshare.For(t.Context(), "refill")) // takes a slot as another bulk pull would
		if err != nil {
			t.Fatal(err)
		}
		defer leave()
		h.armed.Store(true)
		defer n.Follow()()
		defer close(h.over)
		<-h.begun
		n.Want(rig.ZipPath, 200, "PK")
	})
}
