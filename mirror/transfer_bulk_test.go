package mirror

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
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
	"modmirror/mirror/store"
	"modmirror/mirror/store/upkeep"
)

// bulkLeast is the least number of missing zips that a [upkeep.Syncer] pulls in bulk.
const bulkLeast = 16

// bulkNet is the network of a cluster for bulk pulls.
type bulkNet struct {
	mu      sync.Mutex
	tamper  func(refs []artifact.Ref, answer []byte) []byte // guarded by mu; nil: none
	unknown bool                                            // guarded by mu; the peer runs an earlier version
	asked   int                                             // guarded by mu; requests
}

// bulkPeers is a fakePeers that sends the blobs of node 0 in bulk.
type bulkPeers struct {
	*fakePeers
	net *bulkNet
}

func (p *bulkPeers) FetchBulk(ctx context.Context, refs []artifact.Ref, take func([]int, io.Reader, string) bulk.Result) error {
	p.net.mu.Lock()
	tamper, unknown := p.net.tamper, p.net.unknown
	p.net.asked++
	p.net.mu.Unlock()
	if unknown {
		return errors.ErrUnsupported
	}
	again, err := bulk.ParseRequest(bulk.AppendRequest(nil, refs))
	if err != nil {
		return err
	}
	var answer bytes.Buffer
	if err := p.c.nodes[0].GiveBulk(ctx, again, &answer); err != nil {
		return err
	}
	b := answer.Bytes()
	if tamper != nil {
		b = tamper(refs, b)
	}
	asked := make([]int, len(refs))
	for i := range asked {
		asked[i] = i
	}
	take(asked, bytes.NewReader(b), name(0))
	return nil
}

// newBulkCluster returns three nodes with bulk pulls, and count zips that node 2 lacks.
func newBulkCluster(t *testing.T, count int, options ...func(*setup)) (*cluster, *bulkNet, []artifact.Ref) {
	t.Helper()
	net := &bulkNet{}
	c := newCluster(t, 3, append(options, func(cf *setup) { cf.Peers = &bulkPeers{cf.Peers.(*fakePeers), net} })...)
	c.set(func() { c.down[2] = true })
	refs := c.fill(count)
	c.set(func() { c.down[2] = false })
	return c, net, refs
}

func (n *node) whole(refs []artifact.Ref) {
	n.t.Helper()
	for i, ref := range refs {
		if err := n.store.Verify(n.t.Context(), ref); err != nil {
			n.t.Errorf("blob %d: %v", i, err)
		}
	}
}

// A node that lacks many zips gets them in few requests, and serves them.
func TestBulk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, net, refs := newBulkCluster(t, 40)
		n := c.nodes[2]
		stop := n.follow()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 40 && p.Missing == 0 })
		if net.asked == 0 || net.asked > 3 || c.fetches(2, 0)+c.fetches(2, 1) > 0 {
			t.Errorf("%d requests in bulk, %d others", net.asked, c.fetches(2, 0)+c.fetches(2, 1))
		}
		n.whole(refs)
		n.want("/example.com/m39/@v/v1.0.0.zip", 200, "PK")
		f, err := n.OpenBlob(t.Context(), refs[38])
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
		stop()
		if got := n.cursor(); got != `{"next":40}` {
			t.Errorf("%s: %s", cursorFile, got)
		}
	})
}

// Few blobs are pulled one by one.
func TestBulkIsForMuch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, net, refs := newBulkCluster(t, bulkLeast-1)
		n := c.nodes[2]
		defer n.follow()()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == int64(len(refs)) })
		if net.asked != 0 {
			t.Errorf("%d requests in bulk", net.asked)
		}
	})
}

// lie stores a zip that does not match its record on the first two nodes, and commits it.
func (c *cluster) lie() artifact.Manifest {
	const honest = "example.com/lie@v1.0.0\n-- go.mod --\nmodule example.com/lie\n"
	lie := c.up.Artifact(c.up.Add(honest+"-- evil.go --\npackage evil\n"), artifact.Zip) // a valid zip of this version, but with the wrong sum
	mv := c.up.Add(honest)
	zip, mod := c.up.Sums(mv)
	c.sums.Set(mv, zip, mod)
	man, err := artifact.NewManifest(mv, c.sums.Records()[mv])
	if err != nil {
		c.t.Fatal(err)
	}
	man.Zip = artifact.RefOf(lie)
	for _, liar := range c.nodes[:2] {
		d, err := liar.store.Create(int64(len(lie)))
		if err != nil {
			c.t.Fatal(err)
		}
		if _, err := d.Write(lie); err != nil {
			c.t.Fatal(err)
		}
		if _, err := d.Commit(); err != nil {
			c.t.Fatal(err)
		}
	}
	c.set(func() {
		p := artifact.Publication{Manifest: man}
		if err := c.agreed.Merge(p); err != nil {
			c.t.Error(err)
		}
		c.commit(c.nodes[0], entry{manifest: &p})
	})
	return man
}

// A committed zip whose go.sum hash differs from the record raises an alarm. It is quarantined,
// counts as missing, and is never served.
func TestBulkLieOfTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, refs := newBulkCluster(t, 20)
		n := c.nodes[2]
		n.goOffline()
		man := c.lie()
		defer n.follow()()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Looked == 21 && p.Missing == 1 && p.Watermark == 20 })
		if got := n.alarms(); got != 1 {
			t.Errorf("%v alarms", got)
		}
		q, err := n.store.Quarantined()
		if err != nil || len(q) != 1 || q[0].Digest != man.Zip.Digest.String() || !strings.Contains(q[0].Reason, "example.com/lie@v1.0.0") {
			t.Errorf("in quarantine: %+v, %v", q, err)
		}
		n.want("/example.com/lie/@v/v1.0.0.zip", 403, "the cluster has committed")
		if n.store.Has(man.Zip) {
			t.Error("the lie is among the blobs")
		}
		n.whole(refs)
	})
}

// A node does not serve a zip from a bulk pull that differs from its record, even if all peers
// have it.
func TestBulkOfWhatNoRecordHas(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, _ := newBulkCluster(t, 20)
		n := c.nodes[2]
		n.goOffline()
		man := c.lie()
		defer n.follow()()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Looked == 21 && p.Watermark >= 20 })
		if a := n.get("/example.com/lie/@v/v1.0.0.zip"); a.status == 200 {
			t.Errorf("the lie is served: %v", a)
		}
		if n.store.Has(man.Zip) {
			t.Error("the lie is among the blobs")
		}
	})
}

// A verified blob that cannot be made durable counts as missing.
func TestBulkIsHeldOnceDurable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, refs := newBulkCluster(t, 20)
		n := c.nodes[2]
		fail := sync.OnceFunc(func() { _ = n.store.Fault("test", errors.New("broken")) })
		n.step = func(s string) {
			if s == "received" {
				fail()
			}
		}
		stop := n.follow()
		synctest.Wait()
		stop()

		if n.store.Err() == nil {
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
		runInBubble(t, test.name, func(t *testing.T) {
			c, net, refs := newBulkCluster(t, 24)
			net.tamper = test.tamper
			n := c.nodes[2]
			defer n.follow()()
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 24 && p.Missing == 0 })
			n.whole(refs)
			if got := n.metric("verification_failures_total", "peer"); (got > 0) != test.alarms {
				t.Errorf("%v alarms", got)
			}
		})
	}
}

// Peers of an earlier release are asked for one blob at a time.
func TestBulkOfAnEarlierVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, net, refs := newBulkCluster(t, 40)
		net.unknown = true
		n := c.nodes[2]
		defer n.follow()()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 40 && p.Missing == 0 })
		n.whole(refs)
		if got := c.fetches(2, 0) + c.fetches(2, 1); got != 40 || net.asked > 2 {
			t.Errorf("%d pulls, and %d requests in bulk", got, net.asked)
		}
	})
}

// Pulls in bulk keep to the limit.
func TestBulkKeepsToTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _, _ := newBulkCluster(t, 0, func(cf *setup) { cf.PullLimit = 1 << 20 })
		c.set(func() { c.down[2] = true })
		r := rand.NewChaCha8([32]byte{1})
		total := 0
		for i := range bulkLeast {
			noise := make([]byte, 96<<10)
			_, _ = r.Read(noise) // never fails
			mv := c.up.Add(fmt.Sprintf("example.com/n%d@v1.0.0\n-- go.mod --\nmodule example.com/n%d\n-- a.go --\n%x\n", i, i, noise))
			zip, mod := c.up.Sums(mv)
			c.sums.Set(mv, zip, mod)
			c.nodes[0].want("/"+mv.Path+"/@v/v1.0.0.zip", 200, "PK")
			total += len(c.up.Artifact(mv, artifact.Zip))
		}
		c.set(func() { c.down[2] = false })
		n := c.nodes[2]
		defer n.follow()()

		// The first MiB is the limiter's burst.
		due := time.Duration(total-1<<20) * time.Second / (1 << 20)
		time.Sleep(due - time.Millisecond)
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark < bulkLeast })
		time.Sleep(2 * time.Millisecond)
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == bulkLeast })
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
		c, _, _ := newBulkCluster(t, 20, func(cf *setup) {
			cf.MaxChecks, cf.ClientWait = 2, 20*time.Second
			on, err := store.OpenOn(cf.Store.Dir(), func(root *os.Root) disk.Disk { return heldDisk{disk.New(root), h} })
			if err != nil {
				t.Fatal(err)
			}
			cf.Store = on
		})
		n := c.nodes[2]
		leave, err := n.parts.Flights.Checks.Take(fairshare.For(t.Context(), "refill")) // takes a slot as another bulk pull would
		if err != nil {
			t.Fatal(err)
		}
		defer leave()
		h.armed.Store(true)
		defer n.follow()()
		defer close(h.over)
		<-h.begun
		n.want(zipPath, 200, "PK")
	})
}
