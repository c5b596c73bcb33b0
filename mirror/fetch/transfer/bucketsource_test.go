package transfer_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"sync"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/mirror/store/upkeep"
	"modmirror/mirror/wiring"
)

func withoutUpstream(c *rig.Setup) { c.Upstream = nil }

func TestBucketOneGetForAllClients(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, mv := range []module.Version{rig.HelloV, rig.SecretV} {
			b := new(rig.BucketRig)
			g := rig.NewPrivateRig(t, b.Option)
			path, zip := b.MoveZip(mv, g)
			g.Start(rig.Served, b.Option, withoutUpstream)
			var clients sync.WaitGroup
			for range 64 {
				clients.Go(func() {
					if a := g.Request(path); a.Status != 200 || a.Body != string(zip) {
						t.Errorf("GET %s = %d %q", path, a.Status, a.Body)
					}
				})
			}
			clients.Wait()
			if n := b.Requests(); n != 1 {
				t.Errorf("%s: %d requests to the bucket, want 1", mv, n)
			}
			b.Fail(buckettest.ErrDown)
			g.Want(path, 200, string(zip))
		}
	})
}

// A fault of the bucket falls through to the upstream. Without one, it is 503.
func TestBucketFaults(t *testing.T) {
	for _, tt := range []struct {
		name     string
		fault    func(b *rig.BucketRig, object string)
		reported bool
	}{
		{"down", func(b *rig.BucketRig, _ string) { b.Fail(buckettest.ErrDown) }, false},
		{"denied", func(b *rig.BucketRig, _ string) { b.Fail(buckettest.ErrDenied) }, false},
		{"other bytes", func(b *rig.BucketRig, _ string) { b.Fail(buckettest.ErrOtherBytes) }, true},
		{"another size", func(b *rig.BucketRig, object string) { b.Set(object, []byte("PK")) }, true},
		{"lost", func(b *rig.BucketRig, object string) { b.Set(object, nil) }, true},
	} {
		rig.RunInBubble(t, tt.name, func(t *testing.T) {
			b := new(rig.BucketRig)
			g := rig.New(t, b.Option)
			path, zip := b.MoveZip(rig.HelloV, g)
			ref := artifact.RefOf(zip)
			tt.fault(b, bucket.BlobName(ref.Digest))
			g.Start(b.Option, withoutUpstream)
			g.Want(path, 503, "the bucket")
			if got := b.Reported(rig.HelloV); got != tt.reported || g.Store.Has(ref) {
				t.Errorf("reported: %v, want %v; stored: %v", got, tt.reported, g.Store.Has(ref))
			}
			_, err := g.OpenInBucket(t.Context(), ref, nil)
			if err == nil || errors.Is(err, fs.ErrNotExist) != (tt.name == "lost") {
				t.Errorf("OpenInBucket: %v", err)
			}
			g.Start(b.Option)
			g.Want(path, 200, string(zip))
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
		b := new(rig.BucketRig)
		c := rig.NewCluster(t, 2, b.Option, rig.NoHotCache)
		n := c.Nodes[1]
		n.GoOffline()
		check := func(source string, requests int, peerBytes bool) {
			t.Helper()
			b.MoveZip(rig.HelloV, c.Nodes[0].Rig)
			c.Nodes[0].Want(rig.HelloPath+"v1.0.0.zip", 200, "PK")
			path, zip := b.MoveZip(rig.HelloV, n.Rig)
			if source == "another zone" {
				b.Fail(buckettest.ErrOtherBytes)
			}
			asked, pulled := b.Requests(), n.Metric("peer_bytes_total")
			n.Want(path, 200, string(zip))
			if asked, pulled = b.Requests()-asked, n.Metric("peer_bytes_total")-pulled; asked != requests || pulled > 0 != peerBytes {
				t.Errorf("from %s: %d requests to the bucket, and %v bytes from peers", source, asked, pulled)
			}
		}
		check("this zone", 0, true)
		n.Options = append(n.Options, func(c *rig.Setup) { c.Peers = farPeers{c.Peers} })
		n.Boot()
		check("the bucket", 1, false)
		check("another zone", 1, true)
	})
}

func TestBucketFillsTheSyncerAndABackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := new(rig.BucketRig)
		c := rig.NewCluster(t, 1, b.Option)
		n := c.Nodes[0]
		_, zip := b.MoveZip(rig.HelloV, n.Rig)
		ref := artifact.RefOf(zip)
		n.GoOffline()

		f, err := n.OpenInBucket(t.Context(), ref, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		sent, err := io.ReadAll(f)
		if err != nil || !bytes.Equal(sent, zip) || n.Store.Has(ref) {
			t.Errorf("OpenInBucket: %v, %d bytes, stored: %v", err, len(sent), n.Store.Has(ref))
		}

		defer n.Follow()()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark > 0 && p.Missing == 0 && n.Store.Has(ref) })
	})
}
