package requests

import (
	"cmp"
	"hash/maphash"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"modmirror/mirror/base/report/trace"
)

// Request is a request in progress. It is listed as running from its first step on.
type Request struct {
	trace.Trace

	list    *List
	arrival Arrival
	state   atomic.Int32
}

// The states of a Request.
const (
	unlisted = iota
	running
	ended
)

// Arrival holds the facts that are known when a request begins. [Entry] explains them.
type Arrival struct {
	HTTP               *http.Request // has the client's credential; nil for a node's request
	Start              time.Time
	Address            string
	For                string
	Path               string
	IsProxied, IsHTTPS bool

	AtBalancer time.Duration // the time that the request spent at a load balancer before Start
}

// Begin returns a Request, which the caller must end.
func (l *List) Begin(o trace.Origin, a Arrival) *Request {
	r := &Request{list: l, arrival: a}
	r.Init(o, a.Start, r)
	return r
}

// BeginsToWait implements [trace.Watcher].
func (r *Request) BeginsToWait() {
	r.list.mu.Lock()
	defer r.list.mu.Unlock()

	if r.state.CompareAndSwap(unlisted, running) {
		r.list.running[r] = true
	}
}

// Discard ends a request without an entry.
func (r *Request) Discard() {
	if r.state.Swap(ended) != running {
		return
	}

	r.list.mu.Lock()
	defer r.list.mu.Unlock()
	delete(r.list.running, r)
}

// End ends a request, and keeps it if it was slow or has failed. The path replaces that of its arrival.
func (r *Request) End(path string, result Result) {
	r.Discard()

	now := time.Now()
	isKept := result.Failed || r.arrival.AtBalancer+now.Sub(r.arrival.Start) >= Slow
	if !isKept && !r.Origin().Sampled {
		return
	}

	e := r.entry(now)
	e.Path, e.Result = strings.Clone(path), result // a part of a request line would keep all of it in memory
	if export := r.list.config.Export; export != nil {
		export(e, isKept)
	}

	switch {
	case result.Status == http.StatusUnauthorized || result.Status == http.StatusTooManyRequests:
		e.Client = cmp.Or(result.Owner, e.Address) // a flood of wrong tokens must not delay the names of other clients
		r.list.keep(e, r.shareOfRejected(e))
	case isKept:
		r.identify(func(client string) {
			e.Client = client
			r.list.keep(e, client)
		})
	}
}

var credentialSeed = maphash.MakeSeed()

// shareOfRejected returns the name under which a rejected request competes for room in the list. One
// credential has one share, from however many addresses it comes. All guesses beyond an address's limit
// have one too.
func (r *Request) shareOfRejected(e Entry) string {
	var credential string
	if r.arrival.HTTP != nil {
		credential = r.arrival.HTTP.Header.Get("Authorization")
	}

	switch {
	case e.Owner != "" || credential == "":
		return e.Client
	case e.Status == http.StatusTooManyRequests:
		return "too many requests"
	}
	return "credential " + strconv.FormatUint(maphash.String(credentialSeed, credential), 16)
}

// entry returns the request's entry, without its client and its result.
func (r *Request) entry(now time.Time) Entry {
	a := r.arrival
	e := Entry{
		Origin:  r.Origin(),
		Start:   a.Start,
		Took:    now.Sub(a.Start),
		Address: strings.Clone(a.Address),
		For:     a.For,
		Path:    a.Path,
		Steps:   r.Steps(now),

		IsProxied: a.IsProxied,
		IsHTTPS:   a.IsHTTPS,
	}
	if a.AtBalancer > 0 {
		e.Start, e.Took = e.Start.Add(-a.AtBalancer), e.Took+a.AtBalancer
		e.Steps = slices.Insert(e.Steps, 0, trace.Step{Kind: trace.Balancer, Took: a.AtBalancer})
	}
	if a.HTTP != nil {
		const maxMethod = 20
		e.Method = strings.Clone(a.HTTP.Method[:min(len(a.HTTP.Method), maxMethod)])
	}
	return e
}

// identify calls done with the client's name, possibly in another goroutine.
func (r *Request) identify(done func(client string)) {
	a, identify := r.arrival, r.list.config.Identify
	if a.HTTP == nil || identify == nil {
		done(strings.Clone(a.Address))
		return
	}
	identify(a.HTTP, time.Now(), func(client string) { done(cmp.Or(client, a.Address)) })
}
