package layout

import (
	"context"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/base/lru"
)

// A download takes less than a millisecond, so its p99 rises if pages use a processor for 1% of the
// time. So on a busy node, each page earns its reader a pause of pauseFactor times its cost. A
// reader has some credit, so a person seldom waits.
const (
	pauseFactor = 200
	pageCost    = 400 * time.Microsecond // estimated processor time, without the work in a turn
	kibCost     = 10 * time.Microsecond  // the same for each KiB of the answer
	maxPause    = 8 * time.Second        // for one turn or one answer
	pauseCredit = 2 * time.Minute        // of pauses that a reader need not make
	maxDebt     = pauseCredit + time.Minute

	// If the node cannot tell addresses apart, all anonymous readers are one. Their pages wait this
	// long at most, and are not refused.
	sharedWait = time.Second

	busyRate = 50              // downloads per second, from which a node is busy
	busyFor  = 2 * time.Second // after the rate was last reached
)

// reader is a login, or else an address. So a crawler does not use up the credit of people who have
// signed in behind the same address.
type reader struct {
	name    string
	address netip.Addr
}

func (s *Site) readerOf(r *http.Request) reader {
	if name := s.config.Visitor(r).Name; name != "" || s.config.Client == nil {
		return reader{name: name}
	}
	return reader{address: s.config.Client(r)}
}

// pacer spaces the pages of each reader while the node is busy.
type pacer struct {
	mu        sync.Mutex // guards the fields below
	downloads uint64     // at countedAt
	countedAt time.Time
	busyUntil time.Time
	paidAt    *lru.Cache[reader, time.Time] // when a reader will have made all its pauses
}

// isBusy reports whether the node is busy, given the number of downloads so far.
func (p *pacer) isBusy(downloads uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	now := time.Now()
	seconds := now.Sub(p.countedAt).Seconds()
	reached := downloads > p.downloads && float64(downloads-p.downloads) >= busyRate*max(seconds, 1)

	if reached {
		p.busyUntil = now.Add(busyFor)
	}
	if reached || seconds >= 1 {
		p.downloads, p.countedAt = downloads, now
	}
	return now.Before(p.busyUntil)
}

// admit returns how long a reader must wait for its next page. If that is 0, it charges the page.
func (p *pacer) admit(who reader) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()

	if wait := p.debt(who) - pauseCredit; wait > 0 {
		return wait
	}
	p.add(who, pageCost)
	return 0
}

// debt returns the pauses that a reader has not made yet. The caller holds mu.
func (p *pacer) debt(who reader) time.Duration {
	paidAt, _ := p.paidAt.Get(who)
	return max(time.Until(paidAt), 0)
}

// add adds the pause for this much processor time. The caller holds mu.
func (p *pacer) add(who reader, cost time.Duration) {
	debt := min(p.debt(who)+min(pauseFactor*cost, maxPause), maxDebt)
	p.paidAt.Put(who, time.Now().Add(debt), int64(64+len(who.name)), 0)
}

// charge adds processor time to the reader of r, if the node is busy.
func (s *Site) charge(r *http.Request, cost time.Duration) {
	if s.pacer.isBusy(s.config.Downloads()) {
		who := s.readerOf(r)
		s.pacer.mu.Lock()
		defer s.pacer.mu.Unlock()
		s.pacer.add(who, cost)
	}
}

// pace waits until the reader of r may have a page. Forms, assets and the sign-in never wait, so a
// person behind the address of a crawler can sign in.
func (s *Site) pace(r *http.Request) error {
	if r.Method == http.MethodPost || strings.HasPrefix(r.URL.Path, AssetsPrefix) ||
		strings.HasPrefix(r.URL.Path, "/signin") || !s.pacer.isBusy(s.config.Downloads()) {
		return nil
	}
	who, start := s.readerOf(r), time.Now()
	for s.pacer.isBusy(s.config.Downloads()) {
		wait := s.pacer.admit(who)
		if wait == 0 {
			break
		}
		if who == (reader{}) && time.Since(start) >= sharedWait {
			break
		}

		if time.Since(start) >= maxWait || r.Context().Err() != nil {
			return Errorf(http.StatusTooManyRequests, "this node is busy with downloads, and your login or address "+
				"has asked for many pages; try again in a minute")
		}
		sleep(r.Context(), min(wait, time.Second)) // the downloads may end sooner
	}
	return nil
}

// meter counts the bytes of an answer. A streamed page has no Content-Length.
type meter struct {
	http.ResponseWriter
	written int
}

func (m *meter) Write(b []byte) (int, error) {
	m.written += len(b)
	return m.ResponseWriter.Write(b)
}

// Unwrap is for [http.ResponseController].
func (m *meter) Unwrap() http.ResponseWriter { return m.ResponseWriter }

// cost estimates the processor time of the answer. The answer to HEAD is rendered, but not written.
func (m *meter) cost() time.Duration {
	announced, _ := strconv.Atoi(m.Header().Get("Content-Length"))
	return time.Duration(max(m.written, announced)>>10) * kibCost
}

// sleep waits for d, or until ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	if d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
	}
}
