package requests

import (
	"cmp"
	"math"
	"slices"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/base/report/requests"
)

// request identifies the tries of one request.
type request struct{ id, method, path string }

// newList returns the response for some rows, without warnings.
func newList(f api.RequestFilter, rows []row) api.RequestList {
	list := api.RequestList{Since: f.Since, Until: f.Until, Requests: []api.ListedRequest{}}
	clock := newSharedClock(rows)

	// A load balancer or an edge keeps the id when it tries again. Only the last try can fail the build.
	lastTry := map[request]int{}
	for i, r := range rows {
		lastTry[request{r.ID, r.Method, r.Path}] = i
	}

	var shares []api.RequestStep
	for i, r := range rows {
		listed := api.ListedRequest{
			ID: r.ID, Node: r.node, Time: r.Start, Seconds: rounded(r.Took.Seconds()),
			Client: r.Client, Address: r.Address, For: r.For, Method: r.Method, Path: r.Path,
			Status: r.Status, Failed: r.Failed, Running: r.Running, Error: r.Err, Steps: []api.RequestStep{},
		}
		if r.Failed && r.Path != requests.HiddenPath && lastTry[request{r.ID, r.Method, r.Path}] != i {
			listed.Failed, listed.Retried = false, true
		}

		at := r.Start
		for _, s := range r.Steps {
			step := api.RequestStep{Step: s.Kind, Node: cmp.Or(s.Node, r.node), Joined: s.Joined}
			if step.Seconds = rounded(s.Took.Seconds()); step.Seconds > 0 {
				listed.Steps = append(listed.Steps, step)
			}

			step.Seconds = clock.read(at.Add(s.Took)) - clock.read(at)
			shares, at = append(shares, step), at.Add(s.Took)
			list.Seconds += step.Seconds
		}

		list.Requests = append(list.Requests, listed)
		if listed.Failed {
			list.Failed++
		}
	}

	list.Seconds, list.Steps = rounded(list.Seconds), api.SumSteps(shares)
	for i, s := range list.Steps {
		list.Steps[i].Seconds = rounded(s.Seconds)
	}
	list.Steps = slices.DeleteFunc(list.Steps, func(s api.RequestStep) bool { return s.Seconds == 0 })
	return list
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
