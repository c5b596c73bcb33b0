// Package logqueue writes a log in the background. The program keeps running if the log's reader
// stalls or exits, or its disk is full.
//
// Promises:
//
//   - Write normally returns only after the line has reached the log, so a crash does not lose it.
//   - A call to Write blocks for at most 100 ms. In total, calls block for at most 10% of the time.
//   - Up to 1 MiB of lines are queued, in order. A failed write to the log is retried.
//   - If the queue is full, new lines are dropped and counted. A notice in the log marks the gap.
package logqueue

import (
	"bytes"
	"io"
	"sync"
	"time"

	"modmirror/mirror/base/task"
)

const (
	maxQueued = 1 << 20                // the size of the queue, in bytes
	maxWait   = 100 * time.Millisecond // maximum time that one call to Write may block
	// waitShare limits the total time that Write calls block to one tenth of the elapsed time.
	waitShare  = 10
	retryEvery = time.Second // the pause after a failed write
	// closeWait is how long Close waits for the queued lines to be written.
	closeWait = 2 * time.Second
)

// A Queue writes lines to a log in the background. Each call of Write is one line.
type Queue struct {
	Health Health

	out     io.Writer
	notice  func(dropped int) []byte
	added   task.Signal // notified after a line was added
	closing chan struct{}
	closed  chan struct{}

	mu    sync.Mutex // guards the fields below
	lines []*line    // the queue; its first line is being written
	size  int        // the total size of the queued lines, in bytes

	// budgetSince limits the total time that Write calls spend blocked. Writers earn waiting time
	// as the clock runs: the current budget is the time since budgetSince, divided by waitShare. A
	// Write that has waited spends budget by moving budgetSince forward.
	budgetSince time.Time
}

// line is a queued log line, or a placeholder for a run of dropped lines.
type line struct {
	text    []byte
	dropped int // guarded by Queue.mu; for a placeholder, the number of lines dropped
	// written is closed once the line has been written to the log. It is nil if no Write call is
	// waiting for that.
	written chan struct{}
}

// New returns a queue that writes to out. The notice function, if not nil, formats the message that
// is logged in place of dropped lines. The caller must call Close.
func New(out io.Writer, notice func(dropped int) []byte) *Queue {
	q := &Queue{
		out:     out,
		notice:  notice,
		added:   task.NewSignal(),
		closing: make(chan struct{}),
		closed:  make(chan struct{}),
	}
	go q.run()
	return q
}

// Write queues p, or drops it if the queue is full. It never returns an error.
func (q *Queue) Write(p []byte) (int, error) {
	began := time.Now()
	written, timeout := q.add(p, began)
	q.added.Notify()
	if written == nil {
		return len(p), nil
	}

	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-written:
	case <-timer.C:
	}

	q.mu.Lock()
	defer q.mu.Unlock()
	q.budgetSince = q.budgetSince.Add(waitShare * time.Since(began))
	return len(p), nil
}

// add queues p, or drops it if the queue is full. If the caller should wait for the write, add
// returns a channel that is closed on completion, and a timeout. Otherwise the channel is nil.
func (q *Queue) add(p []byte, now time.Time) (written <-chan struct{}, timeout time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()

	isIdle := len(q.lines) == 0
	if !isIdle && q.size+len(p) > maxQueued {
		if q.lines[len(q.lines)-1].dropped == 0 {
			q.lines = append(q.lines, new(line))
		}
		q.lines[len(q.lines)-1].dropped++
		q.Health.Drop(1)
		return nil, 0
	}

	ln := &line{text: bytes.Clone(p)}
	q.lines = append(q.lines, ln)
	q.size += len(p)

	// The time for which Write may block accumulates (see Queue.budgetSince). Cap it at maxWait.
	if earliest := now.Add(-waitShare * maxWait); q.budgetSince.Before(earliest) {
		q.budgetSince = earliest
	}
	timeout = now.Sub(q.budgetSince) / waitShare
	if isIdle && timeout > 0 {
		ln.written = make(chan struct{})
	}
	return ln.written, timeout
}

// Close flushes the remaining lines. If the output hangs, it gives up after closeWait.
func (q *Queue) Close() {
	close(q.closing)
	select {
	case <-q.closed:
	case <-time.After(closeWait):
	}
}

// run writes queued lines to the log. After Close, it returns as soon as the queue is empty or the
// log fails.
func (q *Queue) run() {
	defer close(q.closed)
	for {
		select {
		case <-q.added:
			if !q.flush() {
				return
			}
		case <-q.closing:
			q.flush()
			return
		}
	}
}

// flush writes all queued lines. It returns false if the log is still failing after Close.
func (q *Queue) flush() bool {
	for {
		text, ok := q.prepareFirst()
		if !ok {
			return true
		}
		if !q.write(text) {
			return false
		}
		q.removeFirst()
	}
}

// prepareFirst returns the text at the head of the queue. If that is a placeholder for dropped
// lines, it becomes an ordinary line with a notice, so that later drops are counted separately.
func (q *Queue) prepareFirst() (text []byte, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.lines) == 0 {
		return nil, false
	}

	ln := q.lines[0]
	if ln.dropped > 0 && q.notice != nil {
		ln.text = q.notice(ln.dropped)
		q.size += len(ln.text)
	}
	ln.dropped = 0
	return ln.text, true
}

func (q *Queue) removeFirst() {
	q.mu.Lock()
	defer q.mu.Unlock()

	ln := q.lines[0]
	q.lines[0] = nil
	q.lines = q.lines[1:]
	q.size -= len(ln.text)

	if ln.written != nil {
		close(ln.written)
	}
}

// write retries until the whole text is written, and reports whether it succeeded. After Close, it
// retries only once more.
func (q *Queue) write(text []byte) bool {
	for isLast := false; ; {
		n, err := q.Health.Write(q.out, text)
		if err == nil || isLast {
			return err == nil
		}

		text = text[n:]
		select {
		case <-time.After(retryEvery):
		case <-q.closing:
			isLast = true
		}
	}
}
