package requests

import (
	"slices"
	"time"

	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
)

// request identifies the tries of one request. A load balancer or an edge keeps the id when it tries
// again.
type request struct{ id, method, path string }

// joinTries marks the tries that cannot have failed a build, and returns the rows, oldest first.
//
// A try's time at the balancer covers all earlier tries. Those that are listed explain their part of
// it better, so only the rest remains.
func joinTries(rows []row) []row {
	arrival := func(r row) time.Time { return r.Start.Add(timeAtBalancer(r.Entry)) }
	slices.SortStableFunc(rows, func(a, b row) int { return arrival(a).Compare(arrival(b)) })

	lastTry := map[request]*row{}
	for i := range rows {
		r := &rows[i]
		key := request{r.ID, r.Method, r.Path}
		earlier := lastTry[key]
		if earlier == nil {
			lastTry[key] = r
			continue
		}

		// A node that was frozen reads its try when the client already has another node's response.
		wait, overlap := timeAtBalancer(r.Entry), earlier.End().Sub(r.Start)
		isAnswered := !earlier.Failed && !earlier.Running && earlier.Status != 0
		if isAnswered && wait > 0 && overlap > 0 && !earlier.Start.Before(r.Start.Add(-time.Second)) {
			r.skipAtBalancer(wait)
			r.isRetried = r.Failed
			continue
		}

		r.skipAtBalancer(min(wait, overlap))
		earlier.isRetried = earlier.Failed && earlier.Path != requests.HiddenPath
		lastTry[key] = r
	}

	slices.SortStableFunc(rows, func(a, b row) int { return a.Start.Compare(b.Start) })
	return rows
}

func timeAtBalancer(e requests.Entry) time.Duration {
	if len(e.Steps) == 0 || e.Steps[0].Kind != trace.Balancer {
		return 0
	}
	return e.Steps[0].Took
}

// skipAtBalancer removes the first part of the row's time at the balancer.
func (r *row) skipAtBalancer(part time.Duration) {
	if part <= 0 {
		return
	}

	r.Start, r.Took = r.Start.Add(part), r.Took-part
	r.Steps = slices.Clone(r.Steps)
	r.Steps[0].Took -= part
}
