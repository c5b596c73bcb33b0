package server

import (
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"time"
)

// simHiccup is a way in which the upstream or the checksum database fails for a short time.
type simHiccup string

const (
	simLimited       simHiccup = "429"
	simLimitedFor    simHiccup = "429 with Retry-After"
	simServerError   simHiccup = "5xx"
	simReset         simHiccup = "reset"
	simCutBody       simHiccup = "cut body"
	simStalledHeader simHiccup = "stalled header"
	simStalledBody   simHiccup = "stalled body"
	simLateTile      simHiccup = "late tile"
	simRefused       simHiccup = "refused" // only of the whole host, so it is the last one
)

var simHiccups = []simHiccup{simLimited, simLimitedFor, simServerError, simReset, simCutBody, simStalledHeader,
	simStalledBody, simLateTile, simRefused}

// simSpoiler stands in front of the source, and spoils its answers. A stalled answer never goes on.
type simSpoiler struct {
	source *simSource
	trace  *simTrace
	ended  chan struct{} // closed at the end of the run

	mu     sync.Mutex
	rng    *rand.Rand // guarded by mu, like all fields below
	outage simOutage  // zero: none
	failed int        // requests that the outage has failed

	single    bool                 // some answers are spoiled, but no path twice, and no two in a row
	spoiled   map[string]simHiccup // by path
	lastFails map[simCaller]bool
}

// simOutage is a hiccup of all answers.
type simOutage struct {
	how                simHiccup
	upstream, database bool
	end                time.Time
}

// simCaller is a node as a client of the upstream, or of the database.
type simCaller struct {
	host     string
	database bool
}

// choose returns how a request fails, or "", and for how many seconds that goes on.
func (p *simSpoiler) choose(r *http.Request) (how simHiccup, seconds, status int) {
	host, _, _ := net.SplitHostPort(r.RemoteAddr)
	path := r.URL.Path
	caller := simCaller{host, strings.HasPrefix(path, "/sumdb/")}
	applies := func(how simHiccup) bool {
		return !strings.HasPrefix(path, "/witness/") && (how != simLateTile || strings.Contains(path, "/tile/"))
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	status = []int{500, 502, 503, 504}[p.rng.IntN(4)]

	o := p.outage
	if left := time.Until(o.end); left > 0 && applies(o.how) && (caller.database && o.database || !caller.database && o.upstream) {
		p.failed++
		return o.how, int(left/time.Second) + 1, status
	}

	how = simHiccups[p.rng.IntN(len(simHiccups)-1)]
	fails := p.single && p.rng.IntN(3) == 0 && applies(how) && p.spoiled[path] == "" && !p.lastFails[caller]
	if p.lastFails[caller] = fails; !fails {
		return "", 0, 0
	}
	p.spoiled[path] = how
	return how, 1, status
}

func (p *simSpoiler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	how, seconds, status := p.choose(r)
	p.trace.add("source", "%s %s from %s: %s", r.Method, r.URL.Path, r.RemoteAddr, how)

	switch how {
	case "":
		p.source.ServeHTTP(w, r)
	case simLimitedFor:
		w.Header().Set("Retry-After", strconv.Itoa(seconds))
		fallthrough
	case simLimited:
		http.Error(w, "slow down", http.StatusTooManyRequests)
	case simServerError:
		http.Error(w, "it will pass", status)
	case simLateTile:
		http.NotFound(w, r)
	case simStalledHeader:
		p.stall(r)
	case simCutBody, simStalledBody:
		p.sendHalf(w, r)
		if how == simStalledBody {
			p.stall(r)
		}
		fallthrough
	default:
		panic(http.ErrAbortHandler)
	}
}

func (p *simSpoiler) stall(r *http.Request) {
	select {
	case <-r.Context().Done():
	case <-p.ended:
	}
}

// sendHalf sends the header of the right answer, and half of its body.
func (p *simSpoiler) sendHalf(w http.ResponseWriter, r *http.Request) {
	whole := httptest.NewRecorder()
	p.source.ServeHTTP(whole, r)

	w.Header().Set("Content-Type", whole.Header().Get("Content-Type"))
	w.Header().Set("Content-Length", strconv.Itoa(max(whole.Body.Len(), 1)))
	w.WriteHeader(whole.Code)
	w.Write(whole.Body.Bytes()[:whole.Body.Len()/2])
	w.(http.Flusher).Flush()
}

// spoilSingle begins or ends the failures of single answers.
func (p *simSpoiler) spoilSingle(on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.single = on
}

// hasStalled reports whether the single failure of a path was a stall.
func (p *simSpoiler) hasStalled(path string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.spoiled[path] == simStalledHeader || p.spoiled[path] == simStalledBody
}

// fail blocks until an outage has ended, and returns the number of requests that it has failed.
func (p *simSpoiler) fail(o simOutage) int {
	p.mu.Lock()
	p.outage, p.failed = o, 0
	p.mu.Unlock()

	if s := p.source; o.how == simRefused {
		s.host.Die(true)
		defer func() {
			s.host = s.net.host(simUpstream, "upstream")
			if err := s.serve(); err != nil {
				panic(err)
			}
		}()
	}
	time.Sleep(time.Until(o.end)) // simulated time

	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failed
}
