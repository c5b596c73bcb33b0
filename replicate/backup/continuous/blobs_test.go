package continuous

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

// Each zip takes three round trips. The time is simulated.
func TestSmallZipsShareTheirRoundTrips(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		s := newSite(t, b)
		b.SetFault(func(ctx context.Context, _ buckettest.Op, name string) error {
			if strings.HasPrefix(name, bucket.Blobs) {
				task.Sleep(ctx, time.Second)
			}
			return ctx.Err()
		})

		var versions []version
		for i := range 60 {
			versions = append(versions, s.publish(fmt.Sprint("m", i)))
		}
		pass(2 * promised)

		s.wantBackedUp(versions...)
	})
}

func TestArchivedBlobsThatCannotBeReplacedDelayNoOthers(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		b.KeepsArchived = true
		s := newSite(t, b)
		var uploads atomic.Int32
		b.SetFault(func(_ context.Context, op buckettest.Op, name string) error {
			if op == buckettest.Put && strings.HasPrefix(name, bucket.Blobs) {
				uploads.Add(1)
			}
			return nil
		})

		var old []version
		for i := range 2 * parallelUploads {
			v := s.publish(fmt.Sprint("m", i))
			b.Set(v.object(), v.data())
			b.Archive(v.object())
			old = append(old, v)
		}
		later := s.publish("later")
		pass(promised)
		if !s.confirmed(later) {
			t.Error("a later zip is not in the bucket")
		}

		pass(time.Minute)
		s.wantProblem("bucket", "a restore cannot read the blobs of 96 versions")
		if got := int(uploads.Load()); got != len(old)+1 {
			t.Errorf("got %d uploads, want one for each of %d zips", got, len(old)+1)
		}

		for _, v := range old {
			b.Set(v.object(), b.Bytes(v.object()))
		}
		pass(2 * time.Minute)
		s.wantBackedUp(old...)
	})
}

func TestArchivedTilesThatCannotBeReplacedDelayNoOthers(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		b.KeepsArchived = true
		s := openSite(t, b, t.TempDir())
		hash := make([]byte, 32)
		sum := sha256.Sum256(hash)
		tile := append(hash, sum[:]...)

		const tiles, archived = 500, 480
		for i := range tiles {
			name := fmt.Sprintf("sumdb/sum.example.org/tile/8/0/%03d", i)
			s.writeFile(name, tile)
			if i < archived {
				b.Set(name, tile)
				b.Archive(name)
			}
		}
		s.start()
		pass(promised)
		if got := len(b.Names(tilePrefix)); got != tiles {
			t.Errorf("the bucket has %d tiles, want %d", got, tiles)
		}

		pass(time.Minute)
		s.wantProblem("bucket", "archived")
	})
}
