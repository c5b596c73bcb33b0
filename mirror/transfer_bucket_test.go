package mirror

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/transfer"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/wiring"
)

// bucketRig is a bucket for mirrors. All versions count as confirmed.
type bucketRig struct {
	buckettest.Memory

	mu     sync.Mutex
	faulty []module.Version // guarded by mu
}

func (b *bucketRig) option(c *setup) {
	c.Bucket = transfer.NewBucket(transfer.BucketConfig{Store: &b.Memory, Log: slog.New(slog.DiscardHandler),
		Confirmed: func(context.Context, module.Version) bool { return true },
		Faulty: func(mv module.Version) {
			b.mu.Lock()
			defer b.mu.Unlock()
			b.faulty = append(b.faulty, mv)
		}})
}

func (b *bucketRig) reported(mv module.Version) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Contains(b.faulty, mv)
}

// moveZip publishes a zip, and moves it from the disks to the bucket, as after a restore.
func (b *bucketRig) moveZip(mv module.Version, from ...*rig) (path string, zip []byte) {
	path = "/" + mv.Path + "/@v/" + mv.Version + ".zip"
	zip = []byte(from[0].want(path, 200, "PK").body)
	synctest.Wait() // a prefetch may still read the zip

	d := artifact.RefOf(zip).Digest
	b.Set(bucket.BlobName(d), zip)
	for _, g := range from {
		if err := g.store.Remove(d); err != nil {
			g.t.Fatal(err)
		}
	}
	return path, zip
}

func noHotCache(c *setup) { c.HotBytes = 1 }

func withoutUpstream(c *setup) { c.Upstream = nil }

func TestBucketOneGetForAllClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, mv := range []module.Version{helloV, secretV} {
			b := new(bucketRig)
			g := newPrivateRig(t, b.option)
			path, zip := b.moveZip(mv, g)
			g.start(served, b.option, withoutUpstream)
			var clients sync.WaitGroup
			for range 64 {
				clients.Go(func() {
					if a := g.get(path); a.status != 200 || a.body != string(zip) {
						t.Errorf("GET %s = %d %q", path, a.status, a.body)
					}
				})
			}
			clients.Wait()
			if n := b.Requests(); n != 1 {
				t.Errorf("%s: %d requests to the bucket, want 1", mv, n)
			}
			b.Fail(buckettest.ErrDown)
			g.want(path, 200, string(zip))
		}
	})
}

// A fault of the bucket falls through to the upstream. Without one, it is 503.
func TestBucketFaults(t *testing.T) {
	for _, tt := range []struct {
		name     string
		fault    func(b *bucketRig, object string)
		reported bool
	}{
		{"down", func(b *bucketRig, _ string) { b.Fail(buckettest.ErrDown) }, false},
		{"denied", func(b *bucketRig, _ string) { b.Fail(buckettest.ErrDenied) }, false},
		{"other bytes", func(b *bucketRig, _ string) { b.Fail(buckettest.ErrOtherBytes) }, true},
		{"another size", func(b *bucketRig, object string) { b.Set(object, []byte("PK")) }, true},
		{"lost", func(b *bucketRig, object string) { b.Set(object, nil) }, true},
	} {
		runInBubble(t, tt.name, func(t *testing.T) {
			b := new(bucketRig)
			g := newRig(t, b.option)
			path, zip := b.moveZip(helloV, g)
			ref := artifact.RefOf(zip)
			tt.fault(b, bucket.BlobName(ref.Digest))
			g.start(b.option, withoutUpstream)
			g.want(path, 503, "the bucket")
			if got := b.reported(helloV); got != tt.reported || g.store.Has(ref) {
				t.Errorf("reported: %v, want %v; stored: %v", got, tt.reported, g.store.Has(ref))
			}
			_, err := g.OpenInBucket(t.Context(), ref, nil)
			if err == nil || errors.Is(err, fs.ErrNotExist) != (tt.name == "lost") {
				t.Errorf("OpenInBucket: %v", err)
			}
			g.start(b.option)
			g.want(path, 200, string(zip))
		})
	}
}

// farPeers has all peers in another zone.
type farPeers struct{ wiring.Peers }

func (p farPeers) Fetch(ctx context.Context, w artifact.Want, accept func(io.Reader, int64, string) error) error {
	if w.Reach == artifact.ZonePeers {
		return fs.ErrNotExist
	}
	return p.Peers.Fetch(ctx, w, accept)
}

func TestBucketOrderOfSources(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := new(bucketRig)
		c := newCluster(t, 2, b.option, noHotCache)
		n := c.nodes[1]
		n.goOffline()
		check := func(source string, requests int, peerBytes bool) {
			t.Helper()
			b.moveZip(helloV, c.nodes[0].rig)
			c.nodes[0].want(helloPath+"v1.0.0.zip", 200, "PK")
			path, zip := b.moveZip(helloV, n.rig)
			if source == "another zone" {
				b.Fail(buckettest.ErrOtherBytes)
			}
			asked, pulled := b.Requests(), n.metric("peer_bytes_total")
			n.want(path, 200, string(zip))
			if asked, pulled = b.Requests()-asked, n.metric("peer_bytes_total")-pulled; asked != requests || pulled > 0 != peerBytes {
				t.Errorf("from %s: %d requests to the bucket, and %v bytes from peers", source, asked, pulled)
			}
		}
		check("this zone", 0, true)
		n.options = append(n.options, func(c *setup) { c.Peers = farPeers{c.Peers} })
		n.boot()
		check("the bucket", 1, false)
		check("another zone", 1, true)
	})
}

func TestBucketFillsTheSyncerAndABackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := new(bucketRig)
		c := newCluster(t, 1, b.option)
		n := c.nodes[0]
		_, zip := b.moveZip(helloV, n.rig)
		ref := artifact.RefOf(zip)
		n.goOffline()

		f, err := n.OpenInBucket(t.Context(), ref, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		sent, err := io.ReadAll(f)
		if err != nil || !bytes.Equal(sent, zip) || n.store.Has(ref) {
			t.Errorf("OpenInBucket: %v, %d bytes, stored: %v", err, len(sent), n.store.Has(ref))
		}

		defer n.follow()()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark > 0 && p.Missing == 0 && n.store.Has(ref) })
	})
}
