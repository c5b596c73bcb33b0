package layout

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// pacedSite is a site beside a steady rate of downloads. It needs a synctest bubble.
type pacedSite struct {
	*Site
	worked atomic.Int64 // nanoseconds in turns
}

func newPacedSite(rate float64) *pacedSite {
	start := time.Now()
	s := &pacedSite{Site: New(Config{Downloads: func() uint64 { return uint64(rate * time.Since(start).Seconds()) },
		Visitor: func(r *http.Request) Visitor { return Visitor{Name: r.Header.Get("From")} },
		Client:  func(*http.Request) netip.Addr { return netip.MustParseAddr("192.0.2.1") }})}
	s.pacer.isBusy(0)
	time.Sleep(time.Second)
	return s
}

// get asks for a page that works in a turn, and is then streamed without a Content-Length.
func (s *pacedSite) get(login, path string, work time.Duration, body []byte) (status int, took time.Duration) {
	r, w, start := httptest.NewRequest("GET", path, nil), httptest.NewRecorder(), time.Now()
	r.Header.Set("From", login)
	w.Body = nil
	s.Handler(func(w http.ResponseWriter, r *http.Request) error {
		if work > 0 {
			_, done, err := s.AcquireSlot(r)
			if err != nil {
				return err
			}
			time.Sleep(work)
			s.worked.Add(int64(work))
			done()
		}
		_, err := w.Write(body)
		return err
	}).ServeHTTP(w, r)
	return w.Code, time.Since(start)
}

// After the credit, each streamed page waits for the size of the last one, but only on a busy node.
func TestPaceBySize(t *testing.T) {
	t.Parallel()
	body := make([]byte, 1000<<10)
	for rate, want := range map[float64]time.Duration{0: 0, busyRate / 2: 0, 1000: debtFactor * (pageCost + 1000*kibCost)} {
		synctest.Test(t, func(t *testing.T) {
			s := newPacedSite(rate)
			for range 100 {
				s.get("", "/", 0, body)
			}
			if status, took := s.get("", "/", 0, body); status != http.StatusOK || took != want {
				t.Errorf("beside %v downloads/s: %d after %v, want 200 after %v", rate, status, took, want)
			}
		})
	}
}

// A crawler with many connections works for less than 1% of the time. A person behind the same
// address signs in, and is not paced.
func TestCrawlerGivesWay(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const crawl, work = 5 * time.Minute, 20 * time.Millisecond
		s, start := newPacedSite(1000), time.Now()
		var crawlers sync.WaitGroup
		for range 16 {
			crawlers.Go(func() {
				for time.Since(start) < crawl {
					s.get("", "/", work, nil)
				}
			})
		}
		time.Sleep(time.Minute)
		before := s.worked.Load()
		if status, took := s.get("", "/signin", 0, nil); status != http.StatusOK || took != 0 {
			t.Errorf("the sign-in is %d after %v", status, took)
		}
		for range 30 {
			if status, took := s.get("person", "/", 0, make([]byte, 500<<10)); status != http.StatusOK || took != 0 {
				t.Errorf("a person got %d after %v", status, took)
			}
		}
		crawlers.Wait()
		if worked := time.Duration(s.worked.Load() - before); worked == 0 || worked > (crawl-time.Minute)/100 {
			t.Errorf("the crawler worked for %v of %v", worked, crawl-time.Minute)
		}
	})
}

// Behind a balancer that the node does not trust, one crawler must not lock out all other readers.
func TestUnknownAddressesAreNotRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newPacedSite(1000)
		s.config.Client = nil
		var longest time.Duration
		for range 100 {
			status, took := s.get("", "/", 0, make([]byte, 4<<20))
			if status != http.StatusOK {
				t.Fatalf("status %d", status)
			}
			longest = max(longest, took)
		}
		if longest != sharedWait {
			t.Errorf("the longest page took %v, want %v", longest, sharedWait)
		}
	})
}
