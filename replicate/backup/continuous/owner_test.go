package continuous

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/replicate"
)

// wantFenced checks that s writes nothing but notes to the bucket, and says why. No other writer may run.
func (s *site) wantFenced(why string) {
	s.t.Helper()
	s.bucket.SetFault(func(_ context.Context, op buckettest.Op, name string) error {
		isWrite := op == buckettest.Put || op == buckettest.Create || op == buckettest.Delete
		if isWrite && (!strings.HasPrefix(name, logPrefix) || strings.HasPrefix(name, logPrefix+"0")) {
			s.t.Errorf("a fenced cluster makes a %s of %s", op, name)
		}
		return nil
	})
	defer s.bucket.SetFault(nil)

	pass(promised)
	v := s.commit("fenced")
	pass(promised)
	s.store(v)
	pass(time.Minute)
	s.wantProblem("bucket-owner", why)
	if err := Owner(s.t.Context(), s.bucket, s.cluster()); !errors.Is(err, ErrForeign) && !errors.Is(err, ErrUnclaimed) {
		s.t.Errorf("Owner() = %v", err)
	}
	if s.confirmed(v) {
		s.t.Error("a fenced cluster has confirmed a zip")
	}
}

func TestTwoClustersOnOnePrefix(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		winner, loser := openSite(t, b, t.TempDir()), openSite(t, b, t.TempDir())
		if err := Owner(t.Context(), b, winner.cluster()); !errors.Is(err, ErrUnclaimed) {
			t.Errorf("Owner() of an empty prefix = %v", err)
		}
		winner.start()
		loser.start()
		pass(promised)
		if Owner(t.Context(), b, loser.cluster()) == nil {
			winner, loser = loser, winner
		}
		v := winner.publish("a")
		pass(promised)
		winner.crash()
		loser.wantFenced("belongs to cluster")
		winner.wantBackedUp(v)
	})
}

func TestOrdinaryBackupIsRefused(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		b.Set(backupMarkerName, []byte("modmirror backup 1\n"))
		newSite(t, b).wantFenced("holds a backup")
		if is, err := Exists(t.Context(), b); is || err != nil || changes(b) > 0 {
			t.Errorf("Is() = %v, %v after %d writes", is, err, changes(b))
		}
	})
}

// A restored cluster takes over, also at a moment before an earlier restore. The old one stops
// when it comes back.
func TestTakeover(t *testing.T) {
	for _, unconditional := range []bool{false, true} {
		t.Run(fmt.Sprint("unconditional=", unconditional), func(t *testing.T) {
			bubble(t, func(t *testing.T, b *buckettest.Memory) {
				b.Unconditional = unconditional
				first := newSite(t, b)
				a := first.publish("a")
				pass(time.Minute)
				early, atEarly := time.Now(), first.point()

				second := restore(t, b, time.Time{})
				if err := Owner(t.Context(), b, second.cluster()); !errors.Is(err, ErrUnclaimed) || !second.confirmed(a) {
					t.Errorf("after a restore, Owner() = %v, and the zip is confirmed: %v", err, second.confirmed(a))
				}
				first.crash()
				second.start()
				v := second.publish("b")
				pass(ClaimWait + promised)
				second.crash()
				first.start()
				first.wantFenced("cluster reset")
				second.wantBackedUp(a, v)

				third := restore(t, b, early)
				if got := third.point(); got.Root != atEarly.Root {
					t.Errorf("the earlier moment is %+v, want %+v", got, atEarly)
				}
				third.start()
				pass(ClaimWait + promised)
				third.crash()
				second.start()
				second.wantFenced("has a second history")
				third.wantBackedUp(a)
			})
		})
	}
}

// The bucket has lost all segments of its owner. A restore of the last good moment takes over.
func TestTakeoverAfterLoss(t *testing.T) {
	bubble(t, func(t *testing.T, b *buckettest.Memory) {
		newSite(t, b).close()
		kept := b.Names(logPrefix)
		second := restore(t, b, time.Time{})
		second.start()
		pass(ClaimWait + promised)
		second.close()
		for _, name := range b.Names(logPrefix)[len(kept):] {
			b.Set(name, nil)
		}
		span, err := Moments(t.Context(), b)
		must(t, err)
		third := restore(t, b, span.Last)
		third.start()
		pass(ClaimWait + promised)
		third.wantBackedUp()
	})
}

// An old copy of the data directory must not hide the newer commits in the bucket, however many
// entries it adds. With 16, its log no longer has the entry at which the bucket ends.
func TestRolledBackDirectory(t *testing.T) {
	for _, added := range []int{0, 8, 16} {
		t.Run(fmt.Sprint(added), func(t *testing.T) {
			bubble(t, func(t *testing.T, b *buckettest.Memory) {
				s, old := newSite(t, b), t.TempDir()
				s.close()
				must(t, os.CopyFS(old, os.DirFS(s.dir)))
				s = openSite(t, b, s.dir)
				s.start()
				s.publish("a")
				s.publish("b")
				pass(promised)
				s.wantBackedUp()
				s.close()

				s = openSite(t, b, old, func(c *replicate.Config) {
					if added == 16 {
						c.TrailingLogs, c.SnapshotThreshold, c.SnapshotInterval = 2, 2, time.Second
					}
				})
				for i := range added {
					s.publish(fmt.Sprint("m", i))
				}
				pass(promised)
				s.start()
				s.wantFenced("this one lacks (2 versions)")
			})
		})
	}
}
