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
)

// linkWatch makes a leader resign if its links carry heartbeats, but no data. A tunnel that drops
// large packets does that, and raft would keep such a leader forever.
//
// The symptoms are entries that reach no quorum, and status polls that fail. Slow disks and saturated
// links have the same symptoms, and an election cures neither. So the leader first tests its links,
// with an exchange that needs no disk and little bandwidth; see [Network.TestLink].
type linkWatch struct {
	core    *raftCore
	config  *Config
	backoff handoverBackoff // limits the resignations until a test passes again

	lastIndex uint64 // the end of the log at the last look for symptoms
}

// run watches the links whenever this node leads, until ctx is done.
func (w *linkWatch) run(ctx context.Context) {
	for w.core.peers != nil && task.Sleep(ctx, symptomInterval) {
		term := w.core.raft.CurrentTerm()
		if !w.core.isLeader() || !w.needsTest() {
			continue
		}

		if w.reachesQuorum(ctx) {
			w.backoff = handoverBackoff{}
			task.Sleep(ctx, linkTestTime)
			continue
		}

		isHarmed := w.awaitSymptom(ctx)
		stillLeads := ctx.Err() == nil && w.core.isLeader() && w.core.raft.CurrentTerm() == term
		if isHarmed && stillLeads && w.backoff.allowAttempt(time.Now()) {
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

// awaitSymptom reports whether a symptom lasts or soon returns. If none does, the open connections
// still work, and a resignation would lose them.
func (w *linkWatch) awaitSymptom(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, linkTestTime)
	defer cancel()

	for !w.hasSymptom() {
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
