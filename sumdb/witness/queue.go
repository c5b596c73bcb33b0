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

// result is the answer of the witness Group.members[member].
type result struct {
	member int
	answer answer
}

// queueID identifies a queue by its witness (an index into Group.members) and its log.
type queueID struct {
	member  int
	logName string
}

// queue sends the checkpoints of one log to one witness, one at a time.
type queue struct {
	queueID

	// Guarded by Group.mu.
	jobs []*job
	busy bool // whether a worker goroutine is running
	// expectedLatency estimates how long the witness will take to respond. It is the duration of
	// the last request, or the full timeout if that request failed.
	expectedLatency time.Duration

	// Owned by the worker.
	size        int64   // the witness's tree size, as of its last response
	lastOutcome outcome // the outcome of the last job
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
		id := queueID{member: i, logName: j.Name}
		q := g.queues[id]
		if q == nil {
			q = &queue{queueID: id, lastOutcome: signed}
			g.queues[id] = q
		}

		// Drop queued checkpoints that no caller is waiting for, so that a slow witness's queue
		// stays bounded.
		q.jobs = slices.DeleteFunc(q.jobs, func(old *job) bool { return old.returned.Load() })
		q.jobs = append(q.jobs, j)
		if q.busy {
			expected[i] = timeout
			continue
		}

		expected[i] = q.expectedLatency
		q.busy = true
		first := q.pop()
		g.workers.Go(func() { g.work(q, first) })
	}
	return expected, nil
}

// pop removes and returns the oldest job. If there is none, it marks the queue as idle and returns
// nil. The caller holds Group.mu.
func (q *queue) pop() *job {
	if len(q.jobs) == 0 {
		q.busy = false
		return nil
	}
	j := q.jobs[0]
	q.jobs = slices.Delete(q.jobs, 0, 1)
	return j
}

// work submits j to q's witness, and then keeps submitting queued jobs until q is empty.
func (g *Group) work(q *queue, j *job) {
	for j != nil {
		start := time.Now()
		a := g.submit(q, j.Request)
		if g.ctx.Err() != nil {
			return
		}
		g.logChange(q, a)

		// Call pop, which marks an empty queue as idle, before delivering the answer. Otherwise the
		// next call to Cosign could find the queue still busy, and assume that the witness is slow.
		g.mu.Lock()
		q.expectedLatency = timeout
		if a.outcome == signed {
			q.expectedLatency = time.Since(start)
		}
		next := q.pop()
		g.mu.Unlock()

		j.results <- result{member: q.member, answer: a}
		j = next
	}
}

// logChange logs an answer if its outcome differs from the witness's previous one.
func (g *Group) logChange(q *queue, a answer) {
	if a.outcome == q.lastOutcome {
		return
	}
	q.lastOutcome = a.outcome

	name := g.members[q.member].Name()
	if a.outcome == signed {
		g.log.Info("witness cosigns again", "witness", name, "log", q.logName)
	} else {
		g.log.Warn("witness does not cosign", "witness", name, "log", q.logName, "err", a.problem)
	}
}
