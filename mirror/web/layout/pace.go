package layout

import (
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/task"
)

// This file throttles readers who request many pages while the node is busy with downloads. A
// download takes less than a millisecond, so waiting for the CPU behind a page slows it down
// noticeably. If pages use a CPU just 1% of the time, that shows in the 99th percentile latency.
//
// Each reader has a debt, which is a duration that shrinks as time passes. On a busy node, a page
// adds debtFactor times its CPU time to the debt. The reader waits only while the debt is above
// debtAllowance. For example, a page that takes 5 ms adds one second. A person can open 120 such
// pages without a pause, and a crawler then gets one page per second.

// To throttle clients, the CPU time of a page is estimated from its size. The time spent while
// holding a slot from [Site.AcquireSlot] is measured, and added to the estimate.
const (
	pageCost = 400 * time.Microsecond // for each page
	kibCost  = 10 * time.Microsecond  // for each KiB of the response
)

const (
	debtFactor       = 200             // converts CPU time to debt
	maxDebtPerCharge = 8 * time.Second // the most that one piece of work can add to a debt
	debtAllowance    = 2 * time.Minute // a reader with at most this much debt does not have to wait
	maxDebt          = debtAllowance + time.Minute

	// If the node cannot distinguish client addresses, all anonymous users are throttled as one. In
	// that case their requests wait for at most sharedWait, and are never rejected.
	sharedWait = time.Second

	// A node counts as busy for busyFor after it has reached busyRate downloads per second.
	busyRate = 50
	busyFor  = 2 * time.Second
)

// reader identifies a client for throttling: by login name if it has one, and otherwise by address.
// That way, an anonymous crawler cannot slow down signed-in users who share its address.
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

// pacer throttles page requests while the node is busy with downloads. It tracks the download rate
// and each reader's debt, which is the delay accumulated by requesting pages.
type pacer struct {
	mu        sync.Mutex // guards the fields below
	downloads uint64     // value of the node's download counter, sampled at countedAt
	countedAt time.Time
	busyUntil time.Time
	// debtEnds holds, for each reader, the time at which the accumulated throttling delay runs out.
	debtEnds lru.Cache[reader, time.Time]
}

// isBusy updates the measured download rate from the node's total download count, and reports
// whether the node is busy.
func (p *pacer) isBusy(downloads uint64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	now := time.Now()
	seconds := now.Sub(p.countedAt).Seconds()
	atBusyRate := downloads > p.downloads && float64(downloads-p.downloads) >= busyRate*max(seconds, 1)

	if atBusyRate {
		p.busyUntil = now.Add(busyFor)
	}
	if atBusyRate || seconds >= 1 {
		// Start a new sampling interval.
		p.downloads = downloads
		p.countedAt = now
	}
	return now.Before(p.busyUntil)
}

// admit returns how long a reader must wait before its next page. If there is no need to wait, it
// charges the reader pageCost and returns 0.
func (p *pacer) admit(who reader) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()

	if wait := p.debt(who) - debtAllowance; wait > 0 {
		return wait
	}
	p.addDebt(who, pageCost)
	return 0
}

// debt returns how much throttling delay a reader has accumulated. The caller holds mu.
func (p *pacer) debt(who reader) time.Duration {
	end, _ := p.debtEnds.Get(who)
	return max(time.Until(end), 0)
}

// addDebt converts the CPU time spent on a reader's request into throttling delay, and adds it to
// the reader's debt; see [pacer]. The caller must hold mu.
func (p *pacer) addDebt(who reader, cost time.Duration) {
	debt := min(p.debt(who)+min(debtFactor*cost, maxDebtPerCharge), maxDebt)
	const overheadBytes, noExpiry = 64, 0
	p.debtEnds.Put(who, time.Now().Add(debt), int64(overheadBytes+len(who.name)), noExpiry)
}

// charge counts the given CPU time towards throttling the client that sent r, but only while the
// node is busy with downloads; see [pacer].
func (s *Site) charge(r *http.Request, cost time.Duration) {
	if s.pacer.isBusy(s.config.Downloads()) {
		who := s.readerOf(r)
		s.pacer.mu.Lock()
		defer s.pacer.mu.Unlock()
		s.pacer.addDebt(who, cost)
	}
}

// pace delays a request while its client is being throttled. POST requests, assets and the sign-in
// pages are exempt, so that a person who shares an address with a crawler can still sign in.
func (s *Site) pace(r *http.Request) error {
	isExempt := r.Method == http.MethodPost ||
		strings.HasPrefix(r.URL.Path, AssetsPrefix) || strings.HasPrefix(r.URL.Path, "/signin")
	if isExempt || !s.pacer.isBusy(s.config.Downloads()) {
		return nil
	}

	who := s.readerOf(r)
	isShared := who == reader{}
	start := time.Now()
	for s.pacer.isBusy(s.config.Downloads()) {
		wait := s.pacer.admit(who)
		if wait == 0 {
			break
		}
		if isShared && time.Since(start) >= sharedWait {
			break
		}

		if time.Since(start) >= maxWait || r.Context().Err() != nil {
			return Errorf(http.StatusTooManyRequests, "this node is busy with downloads, and your login or address "+
				"has requested many pages; try again in a minute")
		}
		task.Sleep(r.Context(), min(wait, time.Second)) // wake up regularly, in case the node is no longer busy
	}
	return nil
}

// countingWriter counts the bytes written to a response, since streamed pages have no
// Content-Length.
type countingWriter struct {
	http.ResponseWriter
	written int
}

func (m *countingWriter) Write(b []byte) (int, error) {
	m.written += len(b)
	return m.ResponseWriter.Write(b)
}

// Unwrap gives [http.ResponseController] access to the underlying writer.
func (m *countingWriter) Unwrap() http.ResponseWriter { return m.ResponseWriter }

// cost estimates the CPU time spent on the response from its size. It also looks at Content-Length,
// because the page for a HEAD request is rendered but not written.
func (m *countingWriter) cost() time.Duration {
	announced, _ := strconv.Atoi(m.Header().Get("Content-Length"))
	return time.Duration(max(m.written, announced)>>10) * kibCost
}
