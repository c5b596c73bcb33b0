package replicate

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/replicate/catalog"
)

// reconciler adjusts raft's membership on the leader. At each step it asks [nextChange] which node
// to promote, demote or remove, and makes at most that one change. A leader creates a new
// reconciler for each term.
type reconciler struct {
	members *Membership
	log     *slog.Logger
	voters  int // the desired number of voters
	// steady is how long a non-urgent membership change must remain desirable before it is made.
	steady time.Duration

	lastSeq   int64         // the catalog's seq at the last step; -1 before the first
	servers   []raft.Server // the configuration at the last step
	changeSeq int64         // the catalog's seq just after the last configuration change; see measureChange
	// measuring is true if the Raft configuration has changed and changeSeq still needs to be
	// updated.
	measuring bool
	next      stability
}

func newReconciler(m *Membership, c *Config) *reconciler {
	return &reconciler{members: m, log: c.Log, voters: c.Voters, steady: c.steady, lastSeq: -1}
}

// stability measures how long [nextChange] has kept choosing the same change.
type stability struct {
	change voteChange
	since  time.Time
}

// lasts records the next change, and reports whether it has been the same for the duration d.
func (s *stability) lasts(change voteChange, now time.Time, d time.Duration) bool {
	if s.change != change || s.since.IsZero() {
		s.change, s.since = change, now
	}
	return now.Sub(s.since) >= d
}

// step decides whether a node should be promoted, demoted or removed, and makes at most one such
// change.
func (r *reconciler) step(ctx context.Context) error {
	m := r.members
	if err := r.measureChange(ctx); err != nil {
		return err
	}

	// To be promoted, a nonvoter must hold all blobs that were committed before the previous step.
	// Newer blobs are not required: they were committed on the voters' acks alone, so the nonvoter
	// may not have received them yet.
	goal := int64(-1)
	if m.complete != nil {
		goal = r.lastSeq
	}
	r.lastSeq, _ = m.catalog.Root()

	v, err := r.view(ctx, goal)
	if err != nil {
		return err
	}
	change := nextChange(v)
	lasts := r.next.lasts(change, time.Now(), r.steady)
	switch {
	case change.act == stay, change.steady && !lasts:
		return nil
	case change.act == drop:
		return m.drop(ctx, change.node, anyConfig)
	}

	if err := m.lock(ctx); err != nil {
		return err
	}
	defer m.unlock()

	// Repeat the decision now that the lock is held. configIndex was not called earlier because it
	// appends a log entry.
	at, err := m.configIndex(ctx)
	if err != nil {
		return err
	}
	v, err = r.view(ctx, goal)
	if err != nil || nextChange(v) != change {
		return err
	}
	return r.apply(ctx, change, v.nodes, at)
}

// measureChange updates changeSeq after any configuration change. It first waits for the entries in
// flight, so that changeSeq covers them. Their blobs were acked by the old voters, and perhaps by
// none of the new ones.
func (r *reconciler) measureChange(ctx context.Context) error {
	now := r.members.core.servers()
	if r.servers != nil && !slices.Equal(r.servers, now) {
		r.measuring = true
	}
	r.servers = now
	if !r.measuring {
		return nil
	}

	if err := r.members.flushLog(ctx); err != nil {
		return err
	}
	r.changeSeq, _ = r.members.catalog.Root()
	r.measuring = false
	return nil
}

func (r *reconciler) view(ctx context.Context, goal int64) (v clusterView, err error) {
	v = clusterView{self: r.members.core.id, wanted: r.voters, goal: goal, changeSeq: r.changeSeq}
	if v.nodes, err = r.members.states(ctx); err != nil {
		return v, err
	}
	err = r.members.catalog.View(func(s catalog.Tx) error {
		v.moveTarget = s.Rebalancing()
		v.rebalance = s.Level() >= catalog.NeededLevel(catalog.RebalanceCommand{})
		return nil
	})
	return v, err
}

// apply carries out a change. The last argument is the index of the configuration on which the
// decision was based.
func (r *reconciler) apply(ctx context.Context, change voteChange, nodes nodeStates, at uint64) error {
	m := r.members
	p := nodes.find(change.node)
	attrs := []any{"node", change.node, "name", p.Name, "zone", p.Zone}

	switch change.act {
	case promote:
		r.log.Info("promoting a node that holds every blob", attrs...)
		return m.setVoter(ctx, change.node, true, at)
	case demote:
		what := fmt.Sprintf("demote node %s of zone %q to balance the zones", p.Name, p.Zone)
		if err := m.canLeave(ctx, what, change.node, nodes); err != nil {
			return err
		}

		r.log.Info("demoting a node to balance the zones", append(attrs, "answers", p.answers)...)
		if err := m.setVoter(ctx, change.node, false, at); err != nil {
			return err
		}

		// Mark the rebalancing as finished right away. Otherwise, if an operator promoted a node
		// next, the reconciler would see an extra voter and demote yet another node.
		return r.setMoving(ctx, "")
	}

	if change.node != "" {
		r.log.Info("moving a vote from the zone with the most voters to another zone", attrs...)
	}
	return r.setMoving(ctx, change.node)
}

// setMoving records in the catalog which node is being promoted to rebalance the zones. An empty id
// marks the rebalancing as finished.
func (r *reconciler) setMoving(ctx context.Context, to string) error {
	return r.members.proposer.commit(ctx, catalog.RebalanceCommand{To: to})
}
