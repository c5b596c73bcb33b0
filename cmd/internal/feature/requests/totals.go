package requests

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/trace"
)

// newList returns the response for some rows, without warnings.
func newList(f api.RequestFilter, rows []row) api.RequestList {
	total := sum(rows)
	list := api.RequestList{
		Since: f.Since, Until: f.Until, Seconds: total.Seconds, Steps: total.Steps, Failed: total.Failed,
		Requests: []api.ListedRequest{},
	}
	for _, r := range rows {
		list.Requests = append(list.Requests, r.listed())
	}

	if f.Client == "" && f.ID == "" {
		list.Clients = topClients(rows)
	}
	return list
}

// listed returns the row for a response. JSON and HTML would keep a client's control characters.
func (r row) listed() api.ListedRequest {
	listed := api.ListedRequest{
		ID: r.ID, Node: r.node, Time: r.Start, Seconds: rounded(r.Took.Seconds()),
		Client: printable.Text(r.Client), Address: r.Address, For: r.For,
		Method: printable.Text(r.Method), Path: printable.Text(r.Path), Error: printable.Line(r.Err),
		Status: r.Status, Failed: r.hasFailed(), Retried: r.isRetried, Running: r.Running,
		Steps: []api.RequestStep{},
	}
	for _, s := range r.Steps {
		if step := r.step(s, rounded(s.Took.Seconds())); step.Seconds > 0 {
			listed.Steps = append(listed.Steps, step)
		}
	}
	return listed
}

func (r row) hasFailed() bool { return r.Failed && !r.isRetried }

func (r row) step(s trace.Step, seconds float64) api.RequestStep {
	return api.RequestStep{Step: s.Kind, Node: cmp.Or(s.Node, r.node), Seconds: seconds, Joined: s.Joined}
}

// sum adds up some rows, and counts parallel requests once.
func sum(rows []row) api.ClientTotal {
	total, clock := api.ClientTotal{Requests: len(rows)}, newSharedClock(rows)

	var shares []api.RequestStep
	for _, r := range rows {
		at := r.Start
		for _, s := range r.Steps {
			share := clock.read(at.Add(s.Took)) - clock.read(at)
			shares, at = append(shares, r.step(s, share)), at.Add(s.Took)
			total.Seconds += share
		}
		if r.hasFailed() {
			total.Failed++
		}
	}

	total.Seconds, total.Steps = rounded(total.Seconds), api.SumSteps(shares)
	for i, s := range total.Steps {
		total.Steps[i].Seconds = rounded(s.Seconds)
	}
	total.Steps = slices.DeleteFunc(total.Steps, func(s api.RequestStep) bool { return s.Seconds == 0 })
	return total
}

// topClients returns the five clients that waited most, and the five with most requests, longest wait
// first.
func topClients(rows []row) []api.ClientTotal {
	const top = 5
	byClient := map[string][]row{}
	for _, r := range rows {
		if r.Client != "" {
			byClient[r.Client] = append(byClient[r.Client], r)
		}
	}

	var totals []api.ClientTotal
	for _, name := range slices.Sorted(maps.Keys(byClient)) {
		total := sum(byClient[name])
		total.Client = printable.Text(name)
		totals = append(totals, total)
	}

	byWait := func(a, b api.ClientTotal) int { return cmp.Compare(b.Seconds, a.Seconds) }
	slices.SortStableFunc(totals, func(a, b api.ClientTotal) int { return cmp.Compare(b.Requests, a.Requests) })
	busiest := slices.Clone(totals[:min(len(totals), top)])
	slices.SortStableFunc(totals, byWait)

	var chosen []api.ClientTotal
	for i, total := range totals {
		if i < top || slices.ContainsFunc(busiest, func(b api.ClientTotal) bool { return b.Client == total.Client }) {
			chosen = append(chosen, total)
		}
	}
	return chosen
}

func rounded(seconds float64) float64 { return math.Round(seconds*1000) / 1000 }

// sharedClock counts parallel requests once: while n requests are running, it advances by 1/n of a
// second each second. It has a mark for each start and each end, in order.
type sharedClock []mark

type mark struct {
	at      time.Time
	reading float64 // in seconds
	running int     // the number of requests from then on
}

func newSharedClock(rows []row) (c sharedClock) {
	for _, r := range rows {
		c = append(c, mark{at: r.Start, running: 1}, mark{at: r.End(), running: -1})
	}
	slices.SortStableFunc(c, func(a, b mark) int { return a.at.Compare(b.at) })

	for i := 1; i < len(c); i++ {
		c[i].reading = c[i-1].read(c[i].at)
		c[i].running += c[i-1].running
	}
	return c
}

func (c sharedClock) read(t time.Time) float64 {
	next, _ := slices.BinarySearchFunc(c, t, func(m mark, t time.Time) int { return m.at.Compare(t) })
	return c[max(next-1, 0)].read(t)
}

func (m mark) read(t time.Time) float64 {
	return m.reading + t.Sub(m.at).Seconds()/float64(max(m.running, 1))
}
