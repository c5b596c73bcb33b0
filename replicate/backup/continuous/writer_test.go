package continuous

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// The catalog follows within 10 s, also while zips wait. An idle cluster makes few requests.
func TestCatalogFollows(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		s := newSite(t, b)
		release := hangBelow(b, bucket.Blobs)
		var all []version
		for i := range 6 {
			all = append(all, s.publish(fmt.Sprint("m", i)))
			pass(promised)
			s.wantBackedUp()
			if pass(time.Duration(i) * 700 * time.Millisecond); s.confirmed(all[i]) {
				t.Errorf("%s is confirmed before its upload", all[i])
			}
		}
		release()
		pass(time.Minute)
		s.wantBackedUp(all...)
		if st := s.writer.Status(t.Context()); st.Unconfirmed != 0 || time.Since(st.Current) > promised {
			t.Errorf("Status() = %+v", st)
		}

		idle := s.point()
		before := b.Requests()
		pass(15 * time.Minute) // includes a pruning
		if n := b.Requests() - before; n >= 10*15 {
			t.Errorf("%d requests in 15 idle minutes", n)
		}
		if s.point() != idle {
			t.Error("the backup of an idle cluster commits entries")
		}
	})
}

// Under each fault, commits go on, no blob is confirmed falsely, and a problem says so. Afterwards
// the backup completes.
func TestFaults(t *testing.T) {
	writes := []buckettest.Op{buckettest.Put, buckettest.Create, buckettest.Delete}
	for name, c := range map[string]struct {
		begin      func(*buckettest.Memory)
		kind, text string
	}{
		"down":           {func(b *buckettest.Memory) { b.Fail(buckettest.ErrDown) }, "bucket", "is down"},
		"read-only":      {func(b *buckettest.Memory) { b.Fail(buckettest.ErrDenied, writes...) }, "bucket", "access denied"},
		"other bytes":    {func(b *buckettest.Memory) { b.Fail(buckettest.ErrOtherBytes, buckettest.Get) }, "bucket", "has stopped"},
		"ignored writes": {func(b *buckettest.Memory) { b.Fail(buckettest.ErrIgnored, writes...) }, "bucket", "has stopped"},
		"ignored blobs": {func(b *buckettest.Memory) { failBelow(b, buckettest.Put, bucket.Blobs, buckettest.ErrIgnored) },
			"bucket-behind", "lacks the blobs of 1 version"},
		"other bytes of blobs": {func(b *buckettest.Memory) { failBelow(b, buckettest.Get, bucket.Blobs, buckettest.ErrOtherBytes) },
			"bucket-behind", "different bytes"},
		"slow": {func(b *buckettest.Memory) {
			b.SetFault(func(ctx context.Context, _ buckettest.Op, _ string) error {
				task.Sleep(ctx, 7*time.Minute)
				return ctx.Err()
			})
		}, "bucket-behind", "a minute behind"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *buckettest.Memory) {
				s := newSite(t, b, slowRaft)
				c.begin(b)
				begin := time.Now()
				v := s.publish("a")
				if time.Since(begin) > time.Second {
					t.Error("the commit has waited for the bucket")
				}
				pass(6 * time.Minute)
				if s.wantProblem(c.kind, c.text); s.confirmed(v) {
					t.Error("the zip is confirmed")
				}
				b.SetFault(nil)
				pass(7 * time.Minute)
				s.wantBackedUp(v)
			})
		})
	}
}

// A write whose answer is lost is found, and neither repeated nor taken for another cluster's.
func TestLostAnswers(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		b.Fail(buckettest.ErrAnswerLost, buckettest.Create)
		s := newSite(t, b)
		v := s.publish("a")
		pass(time.Minute)
		s.wantBackedUp(v)
		if logs, bases := b.Names(logPrefix), b.Names(basePrefix); len(logs) > 4 || len(bases) != 1 {
			t.Errorf("the bucket has %v and %v", logs, bases)
		}
	})
}

// The writer dies at each of its requests, before or after the effect. The bucket is always
// readable, and the next writer completes it.
func TestCrashAtEachRequest(t *testing.T) {
	bubble(t, func(t *testing.T, _ *buckettest.Memory) {
		s := openSite(t, nil, t.TempDir())
		v := s.publish("a")
		for at, crashed := 0, true; crashed; at++ {
			b := &buckettest.Memory{}
			var left atomic.Int64
			left.Store(int64(at / 2))
			b.SetFault(func(_ context.Context, op buckettest.Op, _ string) error {
				switch n := left.Add(-1); {
				case n >= 0:
					return nil
				case n == -1 && at%2 == 1 && (op == buckettest.Put || op == buckettest.Create):
					return buckettest.ErrAnswerLost
				}
				return buckettest.ErrDown
			})
			b.Address = fmt.Sprint("s3://memory/", at)
			s.bucket = b
			s.start()
			pass(promised)
			s.crash()
			crashed = left.Load() < 0
			b.SetFault(nil)
			if _, err := readAt(t, b, time.Time{}); err != nil && len(b.Names(logPrefix)) > 0 {
				t.Fatalf("after a crash at request %d: %v", at/2, err)
			}
			s.start()
			pass(promised)
			s.wantBackedUp(v)
			s.crash()
		}
	})
}

// The last leader's write arrives while the next leader writes the same segment, or after that.
func TestLateWriteOfTheLastLeader(t *testing.T) {
	for _, lateWins := range []bool{true, false} {
		t.Run(fmt.Sprint(lateWins), func(t *testing.T) {
			bubble(t, func(t *testing.T, b *buckettest.Memory) {
				old := newSite(t, b)
				turns := []chan struct{}{make(chan struct{}), make(chan struct{})}
				var creates atomic.Int32
				b.SetFault(func(_ context.Context, op buckettest.Op, _ string) error {
					if op == buckettest.Create {
						if n := creates.Add(1); n <= 2 {
							<-turns[n-1]
						}
					}
					return nil
				})
				first := old.publish("a")
				pass(promised)
				next := *old
				next.crash = func() {}
				second := next.publish("b")
				next.start()
				defer func() { next.crash() }()
				pass(promised)
				order := slices.Clone(turns)
				if !lateWins {
					slices.Reverse(order)
				}
				for _, turn := range order {
					close(turn)
					pass(time.Second)
				}
				old.crash()
				pass(promised)
				next.wantBackedUp(first, second)
			})
		})
	}
}

func TestCompactionDuringAnOutage(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		s := newSite(t, b, func(c *replicate.Config) { c.TrailingLogs, c.SnapshotThreshold, c.SnapshotInterval = 2, 2, time.Second })
		before, outage := s.point(), time.Now()
		b.Fail(buckettest.ErrDown)
		var all []version
		for i := range 8 {
			pass(5 * time.Second)
			all = append(all, s.publish(fmt.Sprint("m", i)))
		}
		b.SetFault(nil)
		pass(time.Minute)
		s.wantBackedUp(all...)
		if bases := b.Names(basePrefix); len(bases) < 2 {
			t.Errorf("the bases are %v, want a new one", bases)
		}
		if m, err := readAt(t, b, outage.Add(20*time.Second)); err != nil || m.Point.Root != before.Root || m.Time.After(outage.Add(time.Second)) {
			t.Errorf("a time in the gap gives %+v, %v; want the moment before it", m, err)
		}
	})
}

// One zip that no node has does not stop the others. A removed zip is not uploaded. A zip that the
// bucket has lost is uploaded again.
func TestExceptions(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		s := openSite(t, b, t.TempDir(), slowRaft)
		remove := func(v version) {
			_, err := s.replica.Retention.Remove(t.Context(), artifact.Removal{Module: v.Version, Time: time.Now(), By: "root", Reason: "test"})
			must(t, err)
		}
		absent, forever, removed, present := s.commit("absent"), s.commit("forever"), s.publish("removed"), s.publish("present")
		remove(removed)
		s.start()
		pass(promised)
		s.wantBackedUp(present)
		if s.confirmed(absent) || b.Bytes(removed.object()) != nil {
			t.Errorf("an absent zip is confirmed, or a removed one is uploaded: %v", b.Names(bucket.Blobs))
		}
		pass(missingLimit)
		s.wantProblem("bucket-behind", "lacks the blobs of 2 versions")

		s.store(absent)
		remove(forever)
		b.Set(present.object(), []byte("rotten"))
		seq, err := s.replica.Catalog.SeqOf(t.Context(), present.Version)
		must(t, err)
		must(t, s.replica.Bucket.Lost(t.Context(), b.String(), seq))
		pass(maxBlobRetry)
		s.wantBackedUp(absent, present)
		if st := s.writer.Status(t.Context()); st.Unconfirmed != 0 {
			t.Errorf("Status() = %+v", st)
		}
	})
}

// The leader has its damaged copy repaired, and does not upload it.
func TestDamagedCopy(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		s := openSite(t, b, t.TempDir())
		v := s.publish("a")
		s.writeFile(v.object(), bytes.ToUpper(v.data()))
		s.start()
		pass(2 * promised)
		s.wantBackedUp(v)
	})
}

func TestBacklogIsAProblem(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		s := newSite(t, b, slowRaft)
		hangBelow(b, bucket.Blobs)
		s.publish("a")
		pass(backlogLimit + time.Second)
		s.wantProblem("bucket-behind", "30 minutes")
	})
}

// The progress of another bucket, or of a prefix that was emptied, does not count.
func TestProgressBeginsAgain(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		s := openSite(t, b, t.TempDir())
		v := s.publish("a")
		must(t, s.replica.Bucket.Commit(t.Context(), catalog.BucketCommand{Address: "s3://other", Begin: true, To: 1}))
		s.start()
		pass(promised)
		s.wantBackedUp(v)
		for _, name := range b.Names("") {
			b.Set(name, nil)
		}
		pass(checkEvery + 2*promised)
		s.wantLoss()
		s.wantBackedUp(v)
	})
}

func TestTiles(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		const dir = "sumdb/sum.example.org/"
		tile := func(hashes int) []byte {
			data := bytes.Repeat([]byte{7}, 32*hashes)
			sum := sha256.Sum256(data)
			return append(data, sum[:]...)
		}
		s := newSite(t, b)
		s.writeFile(dir+".cursor", tile(1))
		s.writeFile(dir+"tile/8/0/002", []byte("damaged"))
		for width := 1; width <= 2; width++ {
			pass(2 * tileScanWindow)
			s.publish(fmt.Sprint("m", width))
			pass(promised) // a node fetches tiles after the commit
			s.writeFile(dir+"tile/8/0/001", tile(width))
			pass(promised)
			if got := b.Names(tilePrefix); len(got) != 1 || !bytes.Equal(b.Bytes(dir+"tile/8/0/001"), tile(width)) {
				t.Errorf("the bucket has %v, want one tile of width %d", got, width)
			}
		}
		before := changes(b)
		s.start()
		pass(promised)
		if n := changes(b) - before; n > 1 { // the marker
			t.Errorf("a new leader repeats %d writes", n)
		}

		b.Set(dir+"tile/8/0/001", nil)
		pass(idleTileScanEvery + 2*tileScanWindow)
		if s.wantLoss(); !bytes.Equal(b.Bytes(dir+"tile/8/0/001"), tile(2)) {
			t.Error("the lost tile was not written again")
		}
	})
}

func TestTileThatWasNeverUploadedIsNoLoss(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		s := newSite(t, b)
		s.writeFile("sumdb/sum.example.org/tile/8/0/002", []byte("damaged"))
		s.publish("m")
		pass(idleTileScanEvery + 2*tileScanWindow)

		if problems := s.problems(); problems != "" {
			t.Errorf("problems = %q, want none", problems)
		}
	})
}

func TestFlush(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		s := newSite(t, b)
		v := s.publish("a")
		must(t, s.writer.Flush(t.Context()))
		s.wantBackedUp(v)

		s.start()
		hangBelow(b, "")
		s.publish("b")
		begin := time.Now()
		if err := s.writer.Flush(t.Context()); err == nil || time.Since(begin) > flushLimit {
			t.Errorf("Flush() to a hanging bucket = %v after %v", err, time.Since(begin))
		}
	})
}

// Pruning keeps every moment within --bucket-keep, and all objects of others. Segments go on during
// the upload of a base.
func TestPruning(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		foreign := []string{"catalog/00000000000000000000-notes", "catalog/x", "log/00000000000000000001.bak", "log/1", "readme"}
		for _, name := range foreign {
			b.Set(name, []byte("foreign"))
		}
		s := openSite(t, b, t.TempDir(), slowRaft)
		s.keep = time.Hour
		s.start()
		release := func() {}
		var times []time.Time
		var points []catalog.Point
		for i := range 10 {
			s.publish(fmt.Sprint("m", i))
			pass(2 * promised)
			s.wantBackedUp()
			times, points = append(times, time.Now()), append(points, s.point())
			switch i {
			case 2:
				release = hangBelow(b, basePrefix)
			case 4:
				release()
			}
			pass(20 * time.Minute)
		}
		span, err := Moments(t.Context(), b)
		if err != nil || !span.First.After(times[0]) || time.Since(span.First) < s.keep {
			t.Fatalf("Moments() = %+v, %v at %v", span, err, time.Now())
		}
		for i, at := range times {
			m, err := readAt(t, b, at)
			if at.Before(span.First) {
				if err == nil || !strings.Contains(err.Error(), formatTime(span.First)) {
					t.Errorf("pruned moment %d: %v, want an error with the first moment", i, err)
				}
			} else if err != nil || m.Point != points[i] {
				t.Errorf("moment %d = %+v, %v; want %+v", i, m.Point, err, points[i])
			}
		}
		if _, err := readAt(t, b, span.First); err != nil {
			t.Errorf("the first moment: %v", err)
		}
		if first := b.Names(basePrefix + "00000000000000000000-"); len(first) != 1 { // the foreign one
			t.Errorf("the first base is not deleted: %v", first)
		}
		for _, name := range foreign {
			if b.Bytes(name) == nil {
				t.Errorf("%s is deleted", name)
			}
		}
	})
}

// If the bucket loses an object of the last moment, the writer makes that moment whole again.
func TestLostObjectsAreReplaced(t *testing.T) {
	for name, pick := range map[string]func(*buckettest.Memory) string{
		"base":          func(b *buckettest.Memory) string { return b.Names(basePrefix)[0] },
		"marker":        func(*buckettest.Memory) string { return markerName },
		"first segment": func(*buckettest.Memory) string { return segmentName(1) },
		"last segment":  func(b *buckettest.Memory) string { return slices.Max(b.Names(logPrefix)) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, b *buckettest.Memory) {
				s := newSite(t, b, slowRaft)
				v := s.publish("a")
				pass(time.Minute)
				b.Set(pick(b), nil)
				pass(2*firstPrune + time.Minute)
				s.wantLoss()
				s.wantBackedUp(v)
			})
		})
	}
}
