package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/base/task"
)

// leaderCheckInterval is how often the leader checks whether another voter should lead.
const leaderCheckInterval = 2 * time.Second

// YieldLeadership hands the leadership over whenever another voter should lead. If checkFit returns
// an error, any voter that is fit to lead takes over at once. Otherwise only a voter of higher
// priority does; see [leaderPreference]. YieldLeadership runs until ctx is done.
//
// A leader is unfit if its disk is full or slow, or if most nodes cannot connect to it. Among the
// voters with the highest priority, the nearest takes over. A leader that can send a quorum nothing
// but heartbeats resigns; see [linkWatch].
//
// The loop commits nothing, so it keeps running while the log is full or slow.
func (n *Node) YieldLeadership(ctx context.Context, checkFit func() error) {
	links := &linkWatch{core: n.core, config: n.config, proposer: n.Proposer}
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { links.run(ctx) })

	var preference leaderPreference

	// After a disk fault, the node steps down by itself and never leads again.
	for task.Sleep(ctx, leaderCheckInterval) && n.Failed() == nil {
		if _, leader := n.core.leader(); string(leader) != n.core.id {
			continue
		}

		candidates := n.candidates()
		seq, _ := n.Catalog.Root()
		preferred := preference.observe(time.Now(), n.core.raft.CurrentTerm(), seq, candidates, n.config.stablePeriod)

		var err error
		if unfitErr := checkFit(); unfitErr != nil && len(candidates) > 0 {
			err = n.yieldUnfit(ctx, candidates[0], unfitErr)
		} else if len(preferred) > 0 {
			err = n.yieldToPreferred(ctx, preferred[0], &preference)
		}
		if err != nil && ctx.Err() == nil {
			n.log.Warn("the leadership was not handed over", "err", err)
		}
	}
}

// candidate is another voter that could take over now.
type candidate struct {
	Health
	advantage   int // its priority minus this node's
	trip        time.Duration
	completeSeq int64 // see nodeState.completeSeq
}

// candidates returns the other voters that are fit to lead: by priority, and then nearest first.
func (n *Node) candidates() (all []candidate) {
	for _, h := range n.core.voterHealth(n.config.Monitor) {
		if !h.FitToLead || !n.core.liveness.isResponsive(h.ID) {
			continue
		}

		c := candidate{Health: h, advantage: n.config.Priority(h.ID) - n.config.Priority(n.core.id)}
		c.trip, _ = n.config.Monitor.Trip(h.ID)
		c.completeSeq = n.Membership.completeUpTo(h.ID)
		all = append(all, c)
	}

	slices.SortFunc(all, func(a, b candidate) int {
		return cmp.Or(b.advantage-a.advantage, cmp.Compare(a.trip, b.trip), cmp.Compare(a.ID, b.ID))
	})
	return all
}

func (n *Node) yieldUnfit(ctx context.Context, to candidate, unfitErr error) error {
	n.log.Warn("this leader stores new artifacts slowly or not at all: it hands the leadership over",
		"to", to.Name, "err", unfitErr)

	transferCtx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	err := n.Handover.Transfer(transferCtx, to.ID)
	if errors.Is(err, context.DeadlineExceeded) && n.Slow() > 0 {
		// Raft starts a transfer only after its current log write, which is probably stuck.
		// StepAside changes the leader without waiting for that write.
		return n.Handover.StepAside(ctx, to.ID)
	}
	return err
}

// yieldToPreferred does nothing if an operator has chosen the leader or is changing the members.
func (n *Node) yieldToPreferred(ctx context.Context, to candidate, preference *leaderPreference) error {
	if n.config.Monitor.LeaderPinned() || !n.Membership.tryLock() {
		return nil
	}
	defer n.Membership.unlock()
	if !preference.allowAttempt(time.Now()) {
		return nil
	}

	if _, err := n.core.testLink(ctx, n.config.Network, to.ID); err != nil {
		return fmt.Errorf("test the link to %s: %w", to.Name, err)
	}

	n.log.Info("the leadership goes to a voter of higher priority", "node", to.ID, "kept_up_for", n.config.stablePeriod)
	ctx, cancel := context.WithTimeout(ctx, 2*n.core.timing.heartbeatTimeout())
	defer cancel()
	return n.Handover.Transfer(ctx, to.ID)
}
