package tend

import (
	"context"
	"fmt"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

func (s *site) publishMany(n int) (all []zip) {
	for i := range n {
		all = append(all, s.commit(s.newZip(fmt.Sprint("m", i))))
	}
	pass(soon)
	return all
}

// scrubNow returns the status at the end of a scrub on request.
func (s *site) scrubNow() *Status {
	s.maintainer.AskScrub(true)
	pass(soon)
	return s.maintainer.Status(s.Context())
}

func TestScrubRepairs(t *testing.T) {
	run(t, func(s *site) {
		all := s.publishMany(5)
		s.bucket.Set(all[0].blob, nil)
		s.bucket.Set(all[1].blob, []byte("short"))
		s.bucket.Set(all[2].blob, []byte(strings.ToUpper(all[2].data)))
		if st := s.scrubNow(); st.Asked || !st.Complete || st.Listed != 4 || st.Found != 3 || st.Unrepaired != 0 {
			s.Errorf("status = %+v", st)
		}
		for _, z := range all {
			if s.want(z, "blobs"); !s.confirmed(z) {
				s.Errorf("%s is not confirmed", z.module)
			}
		}
	})
}

func TestScrubRepairsBackupOfCatalog(t *testing.T) {
	flip := func(b []byte) []byte {
		b = slices.Clone(b)
		b[len(b)/2]++
		return b
	}
	lose := func([]byte) []byte { return nil }

	for name, tt := range map[string]struct {
		prefix  string
		fromEnd int
		damage  func([]byte) []byte
	}{
		"a lost segment":         {"log/0", 2, lose},
		"a damaged segment":      {"log/0", 2, flip},
		"a damaged last segment": {"log/0", 1, flip},
		"a damaged base":         {"catalog/", 1, flip},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(s *site) {
				s.publish("a")
				s.publish("b")
				if st := s.scrubNow(); !st.Complete || st.LostHistory {
					s.Errorf("status = %+v, want an intact backup", st)
				}

				names := s.bucket.Names(tt.prefix)
				victim := names[len(names)-tt.fromEnd]
				s.bucket.Set(victim, tt.damage(s.bucket.Bytes(victim)))
				s.scrubNow()
				pass(soon)

				if st := s.maintainer.Status(s.Context()); !st.Complete || !st.LostHistory {
					s.Errorf("status = %+v, want a complete scrub that reports the loss", st)
				}
				s.restore(time.Time{})
			})
		})
	}
}

func TestScrubFailsUntilBackupOfCatalogIsRepaired(t *testing.T) {
	run(t, func(s *site) {
		s.publish("a")
		s.publish("b")
		s.bucket.Set(s.bucket.Names("log/0")[1], nil)
		s.bucket.Fail(buckettest.ErrDenied, buckettest.Create)

		s.scrubNow()
		pass(time.Minute)
		if st := s.maintainer.Status(s.Context()); st.Complete || !strings.Contains(st.Error, "a restore fails") {
			s.Errorf("status = %+v, want a failure that names the restore", st)
		}
	})
}

// Nodes drop only confirmed zips.
func TestBadObjectIsUnconfirmedUntilRepaired(t *testing.T) {
	for name, find := range map[string]func(*site, zip){
		"by a scrub":  func(s *site, _ zip) { s.maintainer.AskScrub(true) },
		"by a reader": func(s *site, z zip) { s.maintainer.Report(z.module) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(s *site) {
				z, other := s.publish("m"), s.publish("other")
				s.bucket.Set(z.blob, nil)
				s.on(buckettest.Put, z.blob, always(buckettest.ErrDenied))
				find(s, z)
				pass(time.Minute)
				if st := s.maintainer.Status(s.Context()); s.confirmed(z) || !s.confirmed(other) || st.Unrepaired != 1 {
					s.Errorf("progress = %+v, status = %+v", s.progress(), st)
				}
				s.bucket.SetFault(nil)
				pass(2 * time.Minute)
				if s.want(z, "blobs"); !s.confirmed(z) {
					s.Error("the repaired zip is not confirmed")
				}
			})
		})
	}
}

func TestOutageIsNoLoss(t *testing.T) {
	run(t, func(s *site) {
		z := s.publish("m")
		for _, fault := range []func(){
			func() { s.on(buckettest.List, bucket.Blobs, always(buckettest.ErrDown)) },
			func() { s.on(buckettest.Get, z.blob, always(buckettest.ErrDown)) },
		} {
			fault()
			if st := s.scrubNow(); st.Complete || st.Found != 0 || !strings.Contains(st.Error, "down") || !s.confirmed(z) {
				s.Errorf("status = %+v", st)
			}
		}
		s.every = time.Hour
		s.restart()
		if pass(firstScrub + 2*time.Minute); !strings.Contains(s.problems(), "scrub of the bucket is failing") {
			s.Errorf("problems = %q", s.problems())
		}
	})
}

// Each blob belongs to exactly one part of the listing, even if it is lost.
func TestScrubInParts(t *testing.T) {
	run(t, func(s *site) {
		all := s.publishMany(12)
		for part := 1; part <= 7; part++ {
			for _, z := range all[part%2*6:][:6] {
				s.bucket.Set(z.blob, nil)
			}
			s.maintainer.updateStatus(func(st *Status) { *st = Status{} })
			scrub := &scrub{Maintainer: s.maintainer, partSize: part, seed: maphash.MakeSeed()}
			s.bucket.Fail(buckettest.ErrDown, buckettest.Put) // no repair during the comparison
			for more := true; more; more = scrub.state.Listed != "" {
				s.must(scrub.comparePart(s.Context()))
			}
			if st := s.maintainer.Status(s.Context()); st.Listed != 6 || st.Found != 6 {
				s.Fatalf("parts of %d names: %+v", part, st)
			}
			s.bucket.SetFault(nil)
			pass(time.Minute)
		}
	})
}

// The test also shows that the pace and the period outlast a change of the leader.
func TestBackgroundScrubIsSlowAndPeriodic(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	run(t, func(s *site) {
		all := s.publishMany(20)
		var mu sync.Mutex
		var reads []time.Time
		s.bucket.SetFault(func(_ context.Context, op buckettest.Op, name string) error {
			if mu.Lock(); strings.HasPrefix(name, bucket.Blobs) && op != buckettest.Stat { // not a probe
				reads = append(reads, time.Now())
			}
			mu.Unlock()
			return nil
		})
		s.every = 720 * time.Hour
		for range 2 {
			s.restart()
			pass(firstScrub + 10*time.Minute)
		}
		mu.Lock()
		got := reads
		mu.Unlock()
		if len(got) != 1+len(all) || got[len(all)].Sub(got[0]) != time.Duration(len(all))*maxPause {
			s.Errorf("requests for blobs at %v, want one listing and %d reads, %v apart", got, len(all), maxPause)
		}

		s.every = time.Hour
		s.restart()
		s.bucket.Set(all[0].blob, []byte(strings.ToUpper(all[0].data))) // a probe does not see this
		pass(firstScrub + time.Minute)
		s.want(all[0], "blobs(damaged)")
		pass(time.Hour)
		s.want(all[0], "blobs")
	})
}

// A mass loss does not wait for the period of the scrub, and stays in the status after its repair.
func TestLossIsFoundAndReported(t *testing.T) {
	run(t, func(s *site) {
		all := s.publishMany(5)
		s.every = 720 * time.Hour
		s.restart()
		s.scrubNow()
		for _, z := range all {
			s.bucket.Set(z.blob, nil)
		}

		pass(probeEvery + 2*soon)
		for _, z := range all {
			s.want(z, "blobs")
		}
		reported := func() bool {
			var found problem.List
			s.writer.Problems(s.Context(), &found)
			return len(found) > 0 && strings.Contains(found[len(found)-1].Remedy, "modmirror scrub")
		}
		s.restart()
		if pass(soon); !reported() {
			s.Error("the loss is no problem")
		}
		if s.scrubNow(); reported() {
			s.Error("the advice does not end the problem")
		}
	})
}

// An archived object, and one with a lock, end no scrub and no erasure of the others.
func TestOneBadObjectStopsNoOthers(t *testing.T) {
	run(t, func(s *site) {
		all := s.publishMany(6)
		archived, flaky, locked, damaged, removed := all[0], all[1], all[2], all[4], all[5]
		s.loseOnDisk(archived)
		s.bucket.Set(damaged.blob, []byte(strings.ToUpper(damaged.data)))
		s.bucket.SetFault(func(_ context.Context, op buckettest.Op, name string) error {
			switch {
			case name == archived.blob, name == locked.blob && op == buckettest.Delete:
				return buckettest.ErrDenied
			case name == flaky.blob && op == buckettest.Get:
				return buckettest.ErrDown
			}
			return nil
		})

		if st := s.scrubNow(); st.Found != 2 || st.Complete || s.confirmed(archived) {
			s.Errorf("status = %+v", st)
		}
		for _, z := range []zip{archived, flaky, locked, removed} {
			s.remove(z)
		}
		fresh := s.commit(s.newZip("fresh"))
		pass(time.Minute)
		s.want(damaged, "blobs")
		s.want(removed, "trash")
		if s.want(fresh, "blobs"); !strings.Contains(s.problems(), "not erased") {
			s.Errorf("problems = %q", s.problems())
		}
	})
}

func TestSampleRotates(t *testing.T) {
	run(t, func(s *site) {
		all := s.publishMany(5)
		for _, z := range all {
			s.bucket.Set(z.blob, []byte(strings.ToUpper(z.data)))
		}
		for round, want := range []string{"++---", "++++-", "+++++"} {
			s.must((&scrub{Maintainer: s.maintainer, partSize: namesInPart, sampleSize: 2}).run(s.Context()))
			pass(soon)
			got := ""
			for _, z := range all {
				got += map[bool]string{true: "+", false: "-"}[string(s.bucket.Bytes(z.blob)) == z.data]
			}
			if st := s.maintainer.Status(s.Context()); got != want || st.Read != 2 {
				s.Errorf("after scrub %d, %d blobs were read, and the repaired ones are %s, want %s", round+1, st.Read, got, want)
			}
		}
	})
}

func TestOnlyScheduledScrubIsPaced(t *testing.T) {
	run(t, func(s *site) {
		z := s.publishMany(1)[0]
		var paced atomic.Int64
		s.every = 720 * time.Hour
		s.pace = func(_ context.Context, n int) error {
			paced.Add(int64(n))
			return nil
		}
		s.restart()

		pass(firstScrub + 2*time.Minute)
		want := len(z.data) + len(s.bucket.Bytes(s.bucket.Names("catalog/")[0]))
		if got := paced.Swap(0); got < int64(want) {
			s.Errorf("%d bytes were paced, want at least the %d of the zip and the catalog", got, want)
		}

		if st := s.scrubNow(); !st.Complete || paced.Load() != 0 {
			s.Errorf("status = %+v with %d paced bytes, want a complete scrub with none", st, paced.Load())
		}
	})
}

func TestRequestedScrubDoesNotWaitForAPacedOne(t *testing.T) {
	run(t, func(s *site) {
		s.publishMany(1)
		var steps atomic.Int64
		requested := make(chan struct{})
		s.every = 720 * time.Hour
		s.pace = func(ctx context.Context, _ int) error {
			steps.Add(1)
			select {
			case <-requested:
			case <-ctx.Done():
			}
			return ctx.Err()
		}
		s.restart()
		pass(firstScrub + 2*time.Minute)

		s.maintainer.AskScrub(true)
		close(requested)
		pass(soon)
		if st := s.maintainer.Status(s.Context()); !st.Complete || steps.Load() != 1 {
			s.Errorf("status = %+v after %d paced reads, want a complete scrub after one", st, steps.Load())
		}
	})
}
