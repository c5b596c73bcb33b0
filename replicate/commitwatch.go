package replicate

import (
	"context"
	"errors"
	"sync"
	"time"

	"modmirror/mirror/artifact"
)

// failingPeriod is how long commits must fail before the node reports it. The report also ends this
// long after the last failure, because a load balancer may send no further write.
const failingPeriod = 15 * time.Second

// commitWatch notices that this node's proposals keep failing or hanging, whatever the cause.
type commitWatch struct {
	mu       sync.Mutex // guards the fields below
	pending  int
	since    time.Time // when the current series of attempts without a result began
	failedAt time.Time // the last failure of that series, or zero
}

func (w *commitWatch) begin() {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.isIdle() {
		w.since, w.failedAt = time.Now(), time.Time{}
	}
	w.pending++
}

func (w *commitWatch) end(err error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.pending--
	if errors.Is(err, artifact.ErrNoQuorum) || errors.Is(err, ErrTooFewAcks) || errors.Is(err, context.DeadlineExceeded) {
		w.failedAt = time.Now()
	} else if !errors.Is(err, context.Canceled) {
		w.since, w.failedAt = time.Now(), time.Time{}
	}
}

// noteFailure records an attempt that was not pending, because it may be slow without being stuck.
func (w *commitWatch) noteFailure(began time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if began.Sub(w.failedAt) >= failingPeriod {
		w.since = time.Now()
	}
	w.failedAt = time.Now()
}

// reset forgets the failures so far, after a commit or an election.
func (w *commitWatch) reset() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.since, w.failedAt = time.Now(), time.Time{}
}

// isIdle reports whether no attempt runs or has failed recently. The caller holds mu.
func (w *commitWatch) isIdle() bool { return w.pending == 0 && time.Since(w.failedAt) >= failingPeriod }

func (w *commitWatch) isFailing() bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.pending > 0 {
		return time.Since(w.since) >= failingPeriod
	}
	return !w.isIdle() && w.failedAt.Sub(w.since) >= failingPeriod
}

// NoteCopy records the result of copying a blob to a quorum, for [Node.CommitsFail]. It ignores a
// failure that the status polls explain, because they also show at once when that fault ends.
func (n *Node) NoteCopy(began time.Time, err error) {
	switch {
	case err == nil || n.Quorum().Spare() < 0:
		n.copies.reset()
	case errors.Is(err, artifact.ErrStale), errors.Is(err, artifact.ErrNoSpace), artifact.IsBadData(err):
		// A peer has refused this blob, and may accept others.
	case !errors.Is(err, context.Canceled):
		n.copies.noteFailure(began)
	}
}

// CommitsFail reports whether this node's proposals or copies keep failing, or would fail because it
// has not reached the leader for a while. [Node.QuorumLost] misses that while heartbeats arrive.
func (n *Node) CommitsFail() bool {
	_, leader := n.core.leader()
	h := n.config.Monitor.Health(string(leader))
	missesLeader := h.IsDown() && time.Since(h.Since) >= failingPeriod
	return n.Proposer.commits.isFailing() || n.copies.isFailing() || missesLeader
}
