package replicate

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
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
// The symptoms are entries that reach no quorum, proposals that are slow to arrive, and status polls
// that fail. Slow disks and saturated links have the same symptoms, and an election cures neither. So
// the leader first tests its links, with an exchange that needs no disk and little bandwidth; see
// [Network.TestLink].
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
		w.prepareForElection()

		term := w.core.raft.CurrentTerm()
		if !w.core.isLeader() || !w.needsTest() {
			continue
		}

		reachesQuorum, losesData := w.testLinks(ctx)
		if reachesQuorum {
			if time.Since(w.failedAt) >= linkRecoveryTime {
				w.backoff = handoverBackoff{}
			}
			task.Sleep(ctx, linkTestTime)
			continue
		}

		w.failedAt = time.Now()
		wouldHelp := w.awaitReasonToResign(ctx, losesData)
		stillLeads := ctx.Err() == nil && w.core.isLeader() && w.core.raft.CurrentTerm() == term
		if wouldHelp && stillLeads && w.backoff.allowAttempt(time.Now()) {
			w.resign(ctx)
		}
	}
}

// needsTest is also true for a leader that has resigned before, because only a test ends its backoff.
func (w *linkWatch) needsTest() bool { return w.hasSymptom() || !w.backoff.lastAttempt.IsZero() }

// hasSymptom reports whether an entry has stayed uncommitted since the last call, a proposal is
// overdue, or polls fail. A stalled proposal blocks its sender's polls too, but only until the sender
// reconnects. The leader can miss those failures.
func (w *linkWatch) hasSymptom() bool {
	isStalled := w.core.raft.CommitIndex() < min(w.lastIndex, w.core.raft.LastIndex())
	w.lastIndex = w.core.raft.LastIndex()

	return isStalled || w.proposer.overdue.Load() > 0 || w.pollsFail()
}

// pollsFail reports whether a voter responds to heartbeats while status polls fail.
func (w *linkWatch) pollsFail() bool {
	return slices.ContainsFunc(w.core.voterHealth(w.config.Monitor), func(h Health) bool {
		return h.PollsFail && w.core.liveness.isResponsive(h.ID)
	})
}

// commitsForPeers reports whether the proposals of a quorum arrive, and entries commit. Those of the
// leader's own zone prove less, because they succeed even if no large packet enters that zone.
func (w *linkWatch) commitsForPeers() bool {
	return w.core.isQuorum(func(id string) bool {
		last, ok := w.proposer.lastAccepted.Load(id)
		return id == w.core.id || ok && time.Since(last.(time.Time)) < linkTestTime
	})
}

// prepareForElection tells the leader whether this node reaches a quorum without it. A node that is
// behind the same broken link as its leader stays out of the election, which its log could win.
func (w *linkWatch) prepareForElection() {
	_, leader := w.core.leader()
	reaches := func(id string) bool {
		h := w.config.Monitor.Health(id)
		return id == w.core.id || h.Responding && !h.PollsFail
	}
	w.core.peers.SetCanElect(w.core.isQuorum(func(id string) bool { return id != string(leader) && reaches(id) }))

	switch {
	case w.core.isQuorum(reaches):
		w.core.peers.Abstain(0)
	case leader != "" && !w.core.isLeader() && reaches(string(leader)):
		w.core.peers.Abstain(2 * w.core.electionTime())
	}
}

// isReplaceable reports whether the other voters can elect a leader among themselves. One report is
// enough, because a follower that has restarted gets no heartbeats to which it could respond.
func (w *linkWatch) isReplaceable() bool {
	return slices.ContainsFunc(w.core.voters(), func(id string) bool {
		return id != w.core.id && w.core.liveness.isResponsive(id) && w.core.peers.CanElect(id)
	})
}

// isQuorum reports whether a condition holds for a quorum of the voters.
func (c *raftCore) isQuorum(holds func(id string) bool) bool {
	var q Quorum
	for _, id := range c.voters() {
		q.Add(Health{Responding: holds(id)})
	}
	return q.IsAvailable()
}

// awaitReasonToResign reports whether an election would help, now or soon. A resignation loses the
// open connections, and they may be the only ones that work, since a handshake needs large packets.
//
// If no failed test has even connected, a firewall may block all new connections, including those of
// an election. Stalled entries are then no reason, because they can use the heartbeats' connections.
// Nor are overdue proposals, which may be only slow. Failed polls are, because proposals need the same
// connections as polls.
func (w *linkWatch) awaitReasonToResign(ctx context.Context, losesData bool) bool {
	ctx, cancel := context.WithTimeout(ctx, linkTestTime)
	defer cancel()

	isBroken := w.pollsFail
	if losesData {
		isBroken = w.hasSymptom
	}
	for !isBroken() || w.commitsForPeers() || !w.isReplaceable() {
		if !task.Sleep(ctx, symptomInterval) {
			return false
		}
	}
	return true
}

// testLinks reports whether the links to a quorum of the voters pass their test. If not, losesData
// reports whether a test failed after it had opened its connection.
func (w *linkWatch) testLinks(ctx context.Context) (reachesQuorum, losesData bool) {
	var tests sync.WaitGroup
	defer tests.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	voters := w.core.voters()
	passed := make(chan bool, len(voters))
	var lostData atomic.Bool
	for _, id := range voters {
		if id == w.core.id {
			passed <- true
			continue
		}
		tests.Go(func() {
			connected, err := w.core.testLink(ctx, w.config.Network, id)
			if connected && err != nil {
				lostData.Store(true)
			}
			passed <- err == nil
		})
	}

	q := Quorum{Voters: len(voters)}
	for range voters {
		if <-passed {
			q.Alive++
		}
		if q.IsAvailable() {
			return true, false
		}
	}
	return false, lostData.Load()
}

// testLink tests the link to a voter until it passes, for up to linkTestTime. connected reports
// whether any attempt has opened its connection.
func (c *raftCore) testLink(ctx context.Context, network Network, id string) (connected bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, linkTestTime)
	defer cancel()

	for {
		opened, err := network.TestLink(ctx, Member{ID: id, Address: c.addresses.lookup(id)})
		connected = connected || opened
		if err == nil || !task.Sleep(ctx, time.Second) {
			return connected, err
		}
	}
}

// resign stops the heartbeats, so that the other voters elect a leader as after a crash. A handover
// cannot work, because it needs a voter that has every entry.
func (w *linkWatch) resign(ctx context.Context) {
	w.config.Log.Error("this leader resigns, because heartbeats reach a quorum but larger messages do not; " +
		"check the MTU and the firewalls between the nodes")

	w.core.resignedAt.Store(new(time.Now()))
	w.core.conns.Pause()
	defer w.core.conns.Resume()
	for w.core.isLeader() && ctx.Err() == nil {
		task.Sleep(ctx, w.core.timing.lease/4)
	}

	// This node may have the longest log, and would win.
	w.core.peers.SuspendCandidacy(2 * w.core.electionTime())
}

// ResignedFor returns how much longer no priority should bring this node back after it has resigned.
// Until then, its backoff would keep it in office if the fault returned.
func (n *Node) ResignedFor() time.Duration {
	if at := n.core.resignedAt.Load(); at != nil {
		return max(linkRecoveryTime-time.Since(*at), 0)
	}
	return 0
}
