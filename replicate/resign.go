package replicate

import (
	"context"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/base/task"
)

const (
	// symptomInterval is how often the leader looks for signs of a broken link.
	symptomInterval = time.Second
	// linkTestTime is how long a link may take to pass its test, and the pause between two tests.
	linkTestTime = 10 * time.Second
	// linkRecoveryTime is how long no test may have failed before the backoff of resignations ends.
	linkRecoveryTime = 2 * time.Minute
)

// linkWatch makes a leader resign if its links carry heartbeats, but no data. A tunnel that drops
// large packets does that, and raft would keep such a leader forever.
//
// The symptoms are entries that reach no quorum, and status polls that fail. Slow disks and saturated
// links have the same symptoms, and an election cures neither. So the leader first tests its links,
// with an exchange that needs no disk and little bandwidth; see [Network.TestLink].
type linkWatch struct {
	core     *raftCore
	config   *Config
	proposer *Proposer
	backoff  handoverBackoff // limits the resignations until the links have recovered

	lastIndex uint64    // the end of the log at the last look for symptoms
	failedAt  time.Time // when the links last failed their test
}

// run watches the links whenever this node leads, until ctx is done.
func (w *linkWatch) run(ctx context.Context) {
	for w.core.peers != nil && task.Sleep(ctx, symptomInterval) {
		w.core.peers.SetNeedsLeader(!w.pollsQuorumWithoutLeader())

		term := w.core.raft.CurrentTerm()
		if !w.core.isLeader() || !w.needsTest() {
			continue
		}

		if w.reachesQuorum(ctx) {
			if time.Since(w.failedAt) >= linkRecoveryTime {
				w.backoff = handoverBackoff{}
			}
			task.Sleep(ctx, linkTestTime)
			continue
		}

		w.failedAt = time.Now()
		wouldHelp := w.awaitReasonToResign(ctx)
		stillLeads := ctx.Err() == nil && w.core.isLeader() && w.core.raft.CurrentTerm() == term
		if wouldHelp && stillLeads && w.backoff.allowAttempt(time.Now()) {
			w.resign(ctx)
		}
	}
}

// needsTest is also true for a leader that has resigned before, because only a test ends its backoff.
func (w *linkWatch) needsTest() bool { return w.hasSymptom() || !w.backoff.lastAttempt.IsZero() }

// hasSymptom reports whether an entry has stayed uncommitted since the last call, or whether a voter
// responds to heartbeats while status polls fail.
func (w *linkWatch) hasSymptom() bool {
	isStalled := w.core.raft.CommitIndex() < min(w.lastIndex, w.core.raft.LastIndex())
	w.lastIndex = w.core.raft.LastIndex()

	return isStalled || slices.ContainsFunc(w.core.voterHealth(w.config.Monitor), func(h Health) bool {
		return h.PollsFail && w.core.liveness.isResponsive(h.ID)
	})
}

// commitsForPeers reports whether forwarded proposals arrive, and entries commit. The leader's own
// proposals prove less, because they succeed even if it receives no large packets.
func (w *linkWatch) commitsForPeers() bool {
	last := w.proposer.lastAccepted.Load()
	return last != nil && time.Since(*last) < linkTestTime
}

// pollsQuorumWithoutLeader reports whether this node's polls reach a quorum, not counting a peer
// that leads.
func (w *linkWatch) pollsQuorumWithoutLeader() bool {
	_, leader := w.core.leader()
	var q Quorum
	for _, h := range w.core.voterHealth(w.config.Monitor) {
		isReached := h.Responding && !h.PollsFail
		q.Add(Health{Responding: h.ID == w.core.id || h.ID != string(leader) && isReached})
	}
	return q.IsAvailable()
}

// isReplaceable reports whether the other voters can elect a leader among themselves.
func (w *linkWatch) isReplaceable() bool {
	var q Quorum
	for _, id := range w.core.voters() {
		q.Add(Health{Responding: id != w.core.id && !w.core.peers.NeedsLeader(id)})
	}
	return q.IsAvailable()
}

// awaitReasonToResign reports whether an election would help, now or soon. A resignation loses the
// open connections, and they may be the only ones that work, since a handshake needs large packets.
func (w *linkWatch) awaitReasonToResign(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, linkTestTime)
	defer cancel()

	for !w.hasSymptom() || w.commitsForPeers() || !w.isReplaceable() {
		if !task.Sleep(ctx, symptomInterval) {
			return false
		}
	}
	return true
}

// reachesQuorum reports whether the links to a quorum of the voters pass their test.
func (w *linkWatch) reachesQuorum(ctx context.Context) bool {
	var tests sync.WaitGroup
	defer tests.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	voters := w.core.voters()
	passed := make(chan bool, len(voters))
	for _, id := range voters {
		tests.Go(func() { passed <- id == w.core.id || w.core.testLink(ctx, w.config.Network, id) == nil })
	}

	q := Quorum{Voters: len(voters)}
	for range voters {
		if <-passed {
			q.Alive++
		}
		if q.IsAvailable() {
			return true
		}
	}
	return false
}

// testLink tests the link to a voter until it passes, for up to linkTestTime.
func (c *raftCore) testLink(ctx context.Context, network Network, id string) error {
	ctx, cancel := context.WithTimeout(ctx, linkTestTime)
	defer cancel()

	for {
		err := network.TestLink(ctx, Member{ID: id, Address: c.addresses.lookup(id)})
		if err == nil || !task.Sleep(ctx, time.Second) {
			return err
		}
	}
}

// resign stops the heartbeats, so that the other voters elect a leader as after a crash. A handover
// cannot work, because it needs a voter that has every entry.
func (w *linkWatch) resign(ctx context.Context) {
	w.config.Log.Error("this leader resigns, because heartbeats reach a quorum but larger messages do not; " +
		"check the MTU and the firewalls between the nodes")

	w.core.conns.Pause()
	defer w.core.conns.Resume()
	for w.core.isLeader() && ctx.Err() == nil {
		task.Sleep(ctx, w.core.timing.lease/4)
	}

	// This node may have the longest log, and would win.
	w.core.peers.SuspendCandidacy(2 * w.core.electionTime())
}
