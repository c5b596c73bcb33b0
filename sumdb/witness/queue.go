package witness

import (
	"slices"
	"sync/atomic"
	"time"
)

// job is a checkpoint that is being submitted to all witnesses.
type job struct {
	Request
	results  chan result // buffered to hold one result per witness
	returned atomic.Bool // whether Cosign has returned
}

type result struct {
	member int
	answer answer
}

type queueID struct {
	member int
	log    string
}

// queue sends the checkpoints of one log to one witness, one at a time.
type queue struct {
	queueID

	// Guarded by Group.mu.
	jobs []*job
	busy bool // whether a worker goroutine is running
	// expected estimates how long the witness will take to respond. It is the duration of the last
	// request, or the full timeout if that request failed.
	expected time.Duration

	// Owned by the worker.
	size int64   // the witness's tree size, as of its last response
	last outcome // the outcome of the last job
}

// enqueue hands j to every witness, and returns how long each one is expected to take.
func (g *Group) enqueue(j *job) ([]time.Duration, error) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.ctx.Err() != nil {
		return nil, errClosed
	}

	expected := make([]time.Duration, len(g.members))
	for i := range g.members {
		id := queueID{i, j.Name}
		q := g.queues[id]
		if q == nil {
			q = &queue{queueID: id, last: signed}
			g.queues[id] = q
		}

		// Drop queued checkpoints that no caller is waiting for, so that a slow witness's queue
		// stays bounded.
		q.jobs = append(slices.DeleteFunc(q.jobs, func(old *job) bool { return old.returned.Load() }), j)
		if q.busy {
			expected[i] = timeout
			continue
		}

		expected[i] = q.expected
		q.busy = true
		first := q.pop()
		g.workers.Go(func() { g.work(q, first) })
	}
	return expected, nil
}

// pop removes the oldest job. If there is none, it marks the queue as idle and returns nil. The
// caller holds Group.mu.
func (q *queue) pop() *job {
	if len(q.jobs) == 0 {
		q.busy = false
		return nil
	}
	j := q.jobs[0]
	q.jobs = slices.Delete(q.jobs, 0, 1)
	return j
}

// work submits j, and then the jobs of q until none is left.
func (g *Group) work(q *queue, j *job) {
	for j != nil {
		start := time.Now()
		a := g.submit(q, j.Request)
		if g.ctx.Err() != nil {
			return
		}
		g.logChange(q, a)

		// Mark the queue idle before the caller gets the answer. Otherwise the caller's next call
		// would consider the witness slow.
		g.mu.Lock()
		q.expected = timeout
		if a.outcome == signed {
			q.expected = time.Since(start)
		}
		next := q.pop()
		g.mu.Unlock()

		j.results <- result{q.member, a}
		j = next
	}
}

func (g *Group) logChange(q *queue, a answer) {
	if a.outcome == q.last {
		return
	}
	q.last = a.outcome

	name := g.members[q.member].Name()
	if a.outcome == signed {
		g.log.Info("witness cosigns again", "witness", name, "log", q.log)
	} else {
		g.log.Warn("witness does not cosign", "witness", name, "log", q.log, "err", a.problem)
	}
}
