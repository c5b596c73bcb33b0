package cluster

import (
	"cmp"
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

// isFitToLead reports whether a peer may take over the leadership, or should get a vote.
//
// It ignores Status.Writes, which also reports faults that are not the peer's. For example, all
// followers refuse writes while they cannot connect to the leader, and then one of them must lead.
// The faults of the peer's own disk are in Status.NoBlobs, and a full log or catalog in Status.Slow.
func isFitToLead(s Status, seen peer.Seen) bool {
	stores := s.NoBlobs == "" && !s.Draining
	return seen.Healthy && s.Ready == "ok" && stores && slowReason(s, seen) == ""
}

// checkKeepsLead returns the reason why this node should stop leading, or nil. It tolerates more
// than [isFitToLead], because a handover pauses writes.
func (c *Cluster) checkKeepsLead() error {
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
