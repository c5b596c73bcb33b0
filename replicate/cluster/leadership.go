package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"modmirror/replicate/peer"
)

// pinDuration is how long an operator's choice of leader overrides --leader-priority.
const pinDuration = 30 * time.Minute

// PinLeader records that an operator has transferred the leadership away from this node, which
// suspends leader priorities for pinDuration. The pin is kept in memory and reported in this node's
// status.
func (m *Members) PinLeader() {
	until := time.Now().Add(pinDuration)
	m.pinnedUntil.Store(&until)
}

// PinnedFor returns how much longer leader priorities stay suspended after the last call to
// [Members.PinLeader]. The result is sent to peers in [Status.KeepLeader].
func (m *Members) PinnedFor(now time.Time) time.Duration {
	if until := m.pinnedUntil.Load(); until != nil {
		return max(until.Sub(now), 0)
	}
	return 0
}

// LeaderPinned reports whether an operator has recently chosen the leader by hand, according to
// this node or any peer. A peer's report stays valid for the duration given in its last status,
// even if the peer has become unreachable.
func (m *Members) LeaderPinned() bool {
	now := time.Now()
	if m.PinnedFor(now) > 0 {
		return true
	}
	for _, o := range m.Others() {
		if s, entry, ok := m.LastStatus(o.ID); ok && s.pinsLeader(entry, now) {
			return true
		}
	}
	return false
}

func (s Status) pinsLeader(entry peer.Seen, now time.Time) bool {
	return now.Before(entry.At.Add(min(s.KeepLeader, pinDuration)))
}

const yieldInterval = 2 * time.Second

// yieldWhenUnfit hands over the leadership whenever this node cannot accept new artifacts or its
// log writes are slow. If no other voter is healthier, this node remains the leader. It runs until
// ctx is done or the disk fails.
func (c *Cluster) yieldWhenUnfit(ctx context.Context) {
	members := c.config.Members
	tick := time.NewTicker(yieldInterval)
	defer tick.Stop()

	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if c.config.Replica.Failed() != nil {
			// After a disk fault, the replica steps down by itself and never leads again.
			return
		}

		unfitErr := c.checkFitToLead()
		lead, ok := members.Leader()
		isLeader := ok && lead.ID == members.self().ID
		if unfitErr == nil || !isLeader {
			continue
		}
		if to, ok := members.successor(); ok {
			c.yieldTo(ctx, to, unfitErr)
		}
	}
}

// checkFitToLead returns the reason why this node should not lead, or nil.
func (c *Cluster) checkFitToLead() error {
	replica := c.config.Replica

	// Check both the blob store and the catalog. If the catalog has no room to grow, nothing can be
	// committed, even if a blob still fits on the disk.
	if err := cmp.Or(c.config.Writable(), replica.WritesPaused()); err != nil {
		return err
	}
	// Slow log writes on the leader delay every new artifact in the cluster.
	if d := replica.Slow(); d > 0 {
		return fmt.Errorf("writes to its log took %v", d.Round(time.Second))
	}
	if c.links.unreachedByMost(time.Now()) {
		return errors.New("most other nodes cannot connect to it")
	}
	return nil
}

// yieldTo tries once to hand the leadership to another voter, and logs a failure.
func (c *Cluster) yieldTo(ctx context.Context, to peer.Member, unfitErr error) {
	replica, log := c.config.Replica, c.config.Log
	log.Warn("this leader stores new artifacts slowly or not at all: it hands the leadership over",
		"to", to.Name, "err", unfitErr)

	transferCtx, cancel := context.WithTimeout(ctx, time.Second)
	err := replica.Handover.Transfer(transferCtx, to.ID)
	cancel()
	if errors.Is(err, context.DeadlineExceeded) && replica.Slow() > 0 {
		// Raft starts a transfer only after its current log write, which is probably stuck.
		// StepAside changes the leader without waiting for that write.
		err = replica.Handover.StepAside(ctx, to.ID)
	}
	if err != nil {
		log.Warn("the leadership was not handed over", "to", to.Name, "err", err)
	}
}

// successor returns the nearest voter that is reachable and accepts new artifacts.
func (m *Members) successor() (peer.Member, bool) {
	targets, _ := m.SpreadTargets()
	for _, o := range targets {
		s, entry, ok := m.LastStatus(o.ID)
		if !ok || !entry.Healthy || s.Draining {
			continue
		}

		// Require the node to be ready. This excludes one that has fallen behind because its
		// catalog has no room to grow.
		ready := s.Ready == "" || s.Ready == "ok"
		if ready && s.NoBlobs == "" && slowReason(s, entry) == "" {
			return o, true
		}
	}
	return peer.Member{}, false
}
