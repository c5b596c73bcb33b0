package tend

import (
	"strings"
	"testing"
	"time"

	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
)

func (s *site) wantProblem(text string) {
	s.Helper()
	if got := s.problems(); !strings.Contains(got, text) || text == "" && got != "" {
		s.Errorf("problems = %q, want %q", got, text)
	}
}

func TestArchivedObjectsAreUploadedAgain(t *testing.T) {
	for name, find := range map[string]func(*site){
		"by the listing": func(s *site) {
			s.must((&scrub{Maintainer: s.maintainer, early: true, partSize: namesInPart}).run(s.Context()))
		},
		"by the spot check": func(*site) { pass(probeEvery) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(s *site) {
				z := s.publish("m")
				s.every = 720 * time.Hour
				s.restart()
				s.scrubNow()
				for _, name := range append(s.bucket.Names("catalog/"), z.blob, scrubState) {
					s.bucket.Archive(name)
				}

				find(s)
				pass(3 * soon)
				_, err := s.bucket.Stat(s.Context(), z.blob)
				s.must(err)
				s.restore(time.Time{})
			})
		})
	}
}

func TestScrubReplacesTemporarilyRestoredObject(t *testing.T) {
	run(t, func(s *site) {
		s.bucket.ReadsArchived = true
		s.bucket.Archive(s.publish("m").blob)

		for _, want := range []int{1, 0} {
			if st := s.scrubNow(); st.Found != want {
				t.Errorf("the scrub finds %d versions, want %d", st.Found, want)
			}
			pass(soon)
		}
	})
}

func TestFailedRequestedScrubIsAProblem(t *testing.T) {
	for name, end := range map[string]func(*site){
		"until its cause ends": func(s *site) { s.bucket.SetFault(nil) },
		"until it is stopped":  func(s *site) { s.maintainer.AskScrub(false) },
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(s *site) {
				s.on(buckettest.List, bucket.Blobs, always(buckettest.ErrDenied))
				s.scrubNow()
				s.wantProblem("scrub of the bucket has failed: access denied")
				pass(time.Minute)
				s.wantProblem("scrub of the bucket has failed: access denied")

				end(s)
				pass(2 * time.Minute)
				s.wantProblem("")
			})
		})
	}
}

func TestShortOutageOfSlowScrubIsNoLastingProblem(t *testing.T) {
	run(t, func(s *site) {
		s.publishMany(10)
		s.every = 720 * time.Hour
		s.restart()
		pass(firstScrub + soon)

		s.bucket.Fail(buckettest.ErrDown)
		pass(30 * time.Second)
		s.bucket.SetFault(nil)
		pass(time.Minute)
		s.wantProblem("")
	})
}

func TestArchivedCopyOfRemovedZipIsNotOverlooked(t *testing.T) {
	run(t, func(s *site) {
		z := s.publish("m")
		s.remove(z)
		pass(5 * uploadGracePeriod)
		s.want(z, "trash")

		s.bucket.Set(z.blob, []byte(z.data))
		s.bucket.Archive(z.blob)
		s.scrubNow()
		pass(time.Minute)
		s.wantProblem("not erased in the bucket yet")

		s.bucket.Set(z.blob, []byte(z.data))
		pass(5 * time.Minute)
		s.want(z, "trash")
		s.wantProblem("")
	})
}
