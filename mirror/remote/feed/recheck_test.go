package feed

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
)

const refusedZip = "example.com/m4@v1.0.0 zip"

// ruled is a source that offers only the go.mod of example.com/m4, until allow is called.
type ruled struct {
	*place
	policy string // guarded by mu; "": a release without the header
	old    error  // guarded by mu; the answer for the first page
}

func newRuled(t *testing.T, policy string) *ruled {
	s := &ruled{place: newPlace(t, t.TempDir()), policy: policy}
	for i := range 10 {
		s.publish(fmt.Sprintf("example.com/m%d", i), "mod", "zip")
	}
	s.entries[4].Parts = []string{"mod"}
	s.tb = lenient{t}
	return s
}

// lenient switches off checkCursor, which does not expect an entry to gain parts without moving.
type lenient struct{ *testing.T }

func (lenient) Failed() bool { return true }

func (s *ruled) allow(policy string) {
	s.set(func() { s.entries[4].Parts, s.policy = []string{"mod", "zip"}, policy })
}

func (s *ruled) Ask(ctx context.Context, path, query string, limit int64) ([]byte, http.Header, error) {
	body, h, err := s.place.Ask(ctx, path, query, limit)
	s.mu.Lock()
	defer s.mu.Unlock()
	if q, _ := ParseQuery(query); q.Since.IsZero() && s.old != nil {
		return nil, nil, s.old
	}
	if err == nil && s.policy != "" {
		h.Set(HeaderPolicy, s.policy)
	}
	return body, h, err
}

func (s *ruled) newFollower(change func(*Config)) *Follower {
	return s.follower(func(c *Config) {
		if c.Source = s; change != nil {
			change(c)
		}
	})
}

func isComplete(st Status) bool {
	return st.State == StateFollowing && st.Behind == 0 && !st.Rechecking && st.Failed+st.Refused == 0
}

// A withdrawn advisory, for example, changes neither the feed's end nor the policy's version.
func TestRecheckRepeats(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newRuled(t, "")
		defer s.run(s.newFollower(nil))()
		time.Sleep(time.Minute)
		s.allow("")
		time.Sleep(minRecheckPause + 2*time.Second)
		if !s.has(refusedZip) {
			t.Error("the version that is allowed again is missing")
		}
	})
}

// In a long feed, rechecks are rare. A new policy on either side starts one, and the status says so.
func TestRecheckAfterNewPolicy(t *testing.T) {
	for _, side := range []string{"source", "target"} {
		synctest.Test(t, func(t *testing.T) {
			s, own := newRuled(t, "1"), int64(1)
			if side == "target" {
				s.allow("1")
				s.broken[refusedZip] = artifact.ErrPolicy
			}
			f := s.newFollower(func(c *Config) {
				c.Cluster.(*fakeCluster).policy = func() int64 { s.mu.Lock(); defer s.mu.Unlock(); return own }
			})
			f.status.Entries = 100_000
			defer s.run(f)()
			time.Sleep(time.Hour)
			if st := f.Status(); !isComplete(st) || !st.Rechecked.IsZero() || s.has(refusedZip) {
				t.Errorf("%s: before the new policy: %+v", side, st)
			}
			s.set(func() { s.delay = time.Minute })
			if side == "target" {
				s.set(func() { own++; clear(s.broken) })
			} else {
				s.allow("2")
			}
			time.Sleep(pollWait + 2*time.Second)
			if st := f.Status(); !st.Rechecking || st.Behind < 1 {
				t.Errorf("%s: while the version is missing: %+v", side, st)
			}
			time.Sleep(10 * time.Minute)
			if st := f.Status(); !isComplete(st) || !s.has(refusedZip) {
				t.Errorf("%s: after the recheck: %+v", side, st)
			}
		})
	}
}

// The rules may change while the follower is stopped. With Once, Run succeeds only after a complete
// recheck.
func TestRecheckAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newRuled(t, "")
		once := func() error { return s.newFollower(func(c *Config) { c.Once = true }).Run(t.Context()) }
		if err := once(); err != nil {
			t.Fatal(err)
		}
		s.allow("")
		s.old = errors.New("damaged row")
		if err := once(); !errors.Is(err, s.old) {
			t.Errorf("with an unreadable first page: %v", err)
		}
		s.old, s.broken[refusedZip] = nil, artifact.ErrUnavailable
		if err := once(); !errors.Is(err, ErrIncomplete) {
			t.Errorf("with an unavailable zip: %v", err)
		}
		clear(s.broken)
		if err := once(); err != nil || !s.has(refusedZip) {
			t.Errorf("%v; the zip is here: %v", err, s.has(refusedZip))
		}
	})
}

// A recheck that fails shows in the status, and new entries still arrive.
func TestRecheckFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newRuled(t, "1")
		f := s.newFollower(nil)
		defer s.run(f)()
		time.Sleep(time.Minute)
		s.set(func() { s.old = errors.New("damaged row") })
		s.publish("example.com/new", "zip")
		time.Sleep(time.Minute)
		if st := f.Status(); st.State != StateFailing || !f.isFailing() || !s.has("example.com/new@v1.0.0 zip") {
			t.Errorf("status %+v", st)
		}
		s.set(func() { s.old = nil })
		s.await("a complete copy", func() bool { return isComplete(f.Status()) })
	})
}

// The source lists a version in its feed, and then refuses the request for its zip.
func TestRecheckEndsRetriesOfRefusedVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newRuled(t, "1")
		s.allow("1")
		s.broken[refusedZip] = artifact.ErrUnavailable
		f := s.newFollower(nil)
		defer s.run(f)()
		s.await("a retry", func() bool { return f.Status().Failed == 1 })
		s.set(func() { s.entries[4].Parts, s.policy = []string{"mod"}, "2" })
		s.await("an empty retry list", func() bool { return isComplete(f.Status()) })
	})
}
