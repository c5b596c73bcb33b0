package layout

import (
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

// Costly pages follow each other at once on a quiet node, and rest while clients download.
func TestCostlyGivesWay(t *testing.T) {
	t.Parallel()
	for _, downloading := range []uint64{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			var downloads uint64
			s := New(Config{Downloads: func() uint64 { downloads += downloading; return downloads }})
			for len(s.limiter.freeSlots) > 1 {
				<-s.limiter.freeSlots
			}
			const pages, work = 11, 10 * time.Millisecond
			start := time.Now()
			for range pages {
				_, done, err := s.AcquireSlot(httptest.NewRequest("GET", "/", nil))
				if err != nil {
					t.Fatal(err)
				}
				time.Sleep(work)
				done()
			}
			if got, want := time.Since(start), pages*work+time.Duration(downloading)*(pages-1)*cooldownFactor*work; got != want {
				t.Errorf("with %d downloads for each check, the pages took %v, want %v", downloading, got, want)
			}
		})
	}
}

// A page that gets no turn in time is 503, and leaves the queue.
func TestCostlyIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, r := New(Config{}), httptest.NewRequest("GET", "/", nil)
		for range cap(s.limiter.freeSlots) {
			_, done, _ := s.AcquireSlot(r)
			defer done()
		}
		if _, _, err := s.AcquireSlot(r); err == nil || ErrorOf(err).Status != http.StatusServiceUnavailable || s.limiter.requests.taken() != cap(s.limiter.freeSlots) {
			t.Errorf("AcquireSlot = %v, with %d pages in the queue", err, s.limiter.requests.taken())
		}
	})
}

func TestLocalPath(t *testing.T) {
	t.Parallel()
	for path, want := range map[string]string{"/a?b=//c": "/a?b=//c", "": "/", "//example.com": "/", `/\example.com`: "/",
		"/\t/example.com": "/", "https://example.com": "/"} {
		if got := LocalPath(path); got != want {
			t.Errorf("LocalPath(%q) = %q, want %q", path, got, want)
		}
	}
}

// taken returns the number of slots in use.
func (s *Slots) taken() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inUse
}
