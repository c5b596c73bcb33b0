package replicate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
)

// Membership changes raft's configuration. Each method returns when its change is committed. On a
// follower, and while another change is in progress, the error matches [artifact.ErrUnavailable].
type Membership struct {
	core        *raftCore
	catalog     *catalog.DB
	table       *NodeTable
	proposer    *Proposer
	interval    time.Duration  // how often to check whether the members have caught up
	changeLock  task.Semaphore // serializes changes, so that each is checked against the previous result
	monitor     Monitor
	completeSeq func(id string) (seq int64, ok bool) // see Config.Complete; may be nil
}

// Join adds a node as a nonvoter. If the node is already a member, only its address is updated. The
// error matches [catalog.ErrRemoved] if the node was removed before.
func (m *Membership) Join(ctx context.Context, node Member) error {
	what := "add member " + node.ID
	removed, err := m.isRemoved(node.ID)
	if err != nil {
		return wrap(what, err)
	}
	if removed {
		return wrap(what, catalog.ErrRemoved)
	}

	// raft refuses two members with one address. A member that has moved away gets its id as a
	// placeholder, because the node table has its new address.
	for _, old := range m.table.Members() {
		hasLeft := old.Address == node.Address && m.core.addresses.registered(old.ID) != old.Address
		if !hasLeft {
			continue
		}
		if err := m.setAddress(ctx, what, old.ID, old.ID); err != nil {
			return err
		}
	}
	return m.setAddress(ctx, what, node.ID, node.Address)
}

// setAddress sets a node's address in raft's configuration. A voter keeps its vote, and a new node
// becomes a nonvoter.
func (m *Membership) setAddress(ctx context.Context, what, id, address string) error {
	return m.change(ctx, what, func() raft.Future {
		return m.core.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(address), anyConfig, noTimeout)
	})
}

// Promote turns a nonvoter into a voter. The node must hold every blob. The error may be an
// [IncompleteError] or a [QuorumError].
func (m *Membership) Promote(ctx context.Context, id string) error {
	what := "promote node " + id
	if err := m.lock(ctx); err != nil {
		return wrap(what, err)
	}
	defer m.unlock()

	configIndex, node, all, err := m.find(ctx, id)
	if err != nil {
		return wrap(what, err)
	}
	if node.Voter {
		return nil
	}

	if err := all.quorum().check(what, all.quorumWith(id)); err != nil {
		return err
	}
	if err := m.awaitComplete(ctx, what, []string{id}); err != nil {
		return err
	}

	// Demote flags a node to prevent its automatic promotion. Clear that flag.
	if err := m.proposer.commit(ctx, catalog.DemotionCommand{ID: id, Demoted: false}); err != nil {
		return wrap(what, err)
	}
	return wrap(what, m.addVoter(ctx, id, configIndex))
}

// Demote makes a node a nonvoter until Promote is called. It fails with an [IncompleteError] if a
// remaining voter lacks blobs, and with a [QuorumError] if too few of the remaining voters respond.
func (m *Membership) Demote(ctx context.Context, id string) error {
	what := "demote node " + id
	if err := m.lock(ctx); err != nil {
		return wrap(what, err)
	}
	defer m.unlock()

	configIndex, node, all, err := m.find(ctx, id)
	if err != nil {
		return wrap(what, err)
	}
	if node.Voter {
		if err := m.checkCanLeave(ctx, what, id, all); err != nil {
			return err
		}
	}

	// Flag the node in the catalog first, so that the leader does not promote it automatically.
	if err := m.proposer.commit(ctx, catalog.DemotionCommand{ID: id, Demoted: true}); err != nil {
		return wrap(what, err)
	}
	if !node.Voter {
		return nil
	}
	return wrap(what, m.demoteVoter(ctx, id, configIndex))
}

// Remove removes a node permanently. Its name becomes free, and its id is never accepted again. A
// repeated call succeeds. It fails with an [IncompleteError] if a remaining voter lacks blobs, and
// with a [QuorumError] if too few of the remaining voters respond. The error matches
// [fs.ErrNotExist] if the node never existed.
//
// The removal is committed to the catalog before raft's configuration is changed. If the leader
// crashes in between, the next leader completes the removal.
func (m *Membership) Remove(ctx context.Context, id string) error {
	what := "remove node " + id
	if err := m.lock(ctx); err != nil {
		return wrap(what, err)
	}
	defer m.unlock()

	configIndex, node, all, err := m.find(ctx, id)
	if errors.Is(err, fs.ErrNotExist) {
		alreadyRemoved, err := m.isRemoved(id)
		if err != nil {
			return wrap(what, err)
		}
		if alreadyRemoved {
			return nil
		}
	}
	if err != nil {
		return wrap(what, err)
	}
	if node.Voter {
		if err := m.checkCanLeave(ctx, what, id, all); err != nil {
			return err
		}
	}

	if err := m.proposer.commit(ctx, catalog.ForgetCommand{ID: id}); err != nil {
		return wrap(what, err)
	}
	if !node.Member {
		return nil
	}

	err = m.removeServer(ctx, id, configIndex)
	if err != nil && !m.core.isMember(id) {
		// The reconciler has removed the member concurrently. Wait until its change is applied.
		err = m.flushLog(ctx)
	}
	return wrap(what, err)
}

func (m *Membership) lock(ctx context.Context) error {
	if !m.changeLock.Acquire(ctx) {
		return fmt.Errorf("another change is under way: %w: %w", ctx.Err(), artifact.ErrUnavailable)
	}
	return nil
}

func (m *Membership) tryLock() bool { return m.changeLock.TryAcquire() }

func (m *Membership) unlock() { m.changeLock.Release() }

// flushLog waits until all earlier entries are applied. It commits a command that has no effect
// instead of using raft's barrier. A barrier does not advance the catalog's applied index, so code
// that waited for the barrier's index would block until the next command.
func (m *Membership) flushLog(ctx context.Context) error {
	noop := catalog.DemotionCommand{ID: "nobody"} // no node has this id
	return m.proposer.commit(ctx, noop)
}

// anyConfig is passed to raft as the expected configuration index to make a change unconditional.
const anyConfig = 0

// configIndex returns the log index of the current configuration, for use in a conditional change.
// It reads the index from the catalog, because raft's GetConfiguration always reports 0. It works
// only on the leader.
func (m *Membership) configIndex(ctx context.Context) (index uint64, err error) {
	if err := m.core.checkWritable(); err != nil {
		return 0, err
	}
	if err := m.flushLog(ctx); err != nil {
		return 0, err
	}

	err = m.catalog.View(func(s catalog.Tx) error {
		_, index = s.Members()
		return nil
	})
	return index, err
}

// find returns the current configuration's index, the state of the given node, and the states of
// all nodes. The index is read first, so the states are at least as recent as that configuration.
func (m *Membership) find(ctx context.Context, id string) (configIndex uint64, p nodeState, all nodeStates, err error) {
	if configIndex, err = m.configIndex(ctx); err != nil {
		return 0, nodeState{}, nil, err
	}
	if all, err = m.states(ctx); err != nil {
		return 0, nodeState{}, nil, err
	}

	p = all.find(id)
	if p.ID == "" {
		return 0, nodeState{}, nil, fmt.Errorf("there is no such node: %w", fs.ErrNotExist)
	}
	return configIndex, p, all, nil
}

// states returns all nodes as the leader sees them.
func (m *Membership) states(ctx context.Context) (nodeStates, error) {
	peers, err := m.table.Peers(ctx)
	if err != nil {
		return nil, err
	}

	all := make(nodeStates, len(peers))
	for i, p := range peers {
		h := m.monitor.Health(p.ID)
		s := nodeState{Peer: p, unhealthy: !h.FitToLead, cannotWrite: h.CannotWrite, completeSeq: m.completeUpTo(p.ID)}

		// A node counts as responsive only if both the status polls and raft's heartbeats succeed.
		// Heartbeats alone are not enough: just after an election, the first heartbeat to a dead
		// node may not have timed out yet.
		s.responsive = p.ID == m.core.id || (s.completeSeq != unknownSeq && m.core.liveness.isResponsive(p.ID))
		all[i] = s
	}

	err = m.catalog.View(func(s catalog.Tx) error {
		for i, p := range all {
			all[i].removed = s.Gone(p.ID)
		}
		return nil
	})
	return all, err
}

// completeUpTo returns the seq up to which a node stores every blob, or unknownSeq if the node does
// not respond.
func (m *Membership) completeUpTo(id string) int64 {
	if m.completeSeq == nil {
		return math.MaxInt64
	}
	if seq, ok := m.completeSeq(id); ok {
		return seq
	}
	return unknownSeq
}

func (m *Membership) isRemoved(id string) (bool, error) {
	return viewValue(m.catalog, func(s catalog.Tx) bool { return s.Gone(id) })
}

// checkCanLeave checks that the given voter can safely be demoted or removed. A quorum of the other
// voters must be responding, and each responding voter must store every blob. Unresponsive voters
// are not checked for blobs, since two dead voters would otherwise block each other's removal.
func (m *Membership) checkCanLeave(ctx context.Context, what, id string, all nodeStates) error {
	if err := all.quorum().check(what, all.quorumWithout(id)); err != nil {
		return err
	}
	if id == m.core.id {
		return fmt.Errorf("%s: it is the leader; transfer the leadership first: %w", what, artifact.ErrUnavailable)
	}

	var rest []string
	for _, p := range all {
		if !p.Voter || p.ID == id {
			continue
		}
		if p.removed {
			return fmt.Errorf("%s: node %s is being removed and still votes; wait until it is out: %w",
				what, p.ID, artifact.ErrUnavailable)
		}
		if p.responsive {
			rest = append(rest, p.ID)
		}
	}

	return m.awaitComplete(ctx, what, rest)
}

// awaitComplete checks that the given nodes hold every committed blob. It retries a few times,
// because even healthy nodes lag slightly.
func (m *Membership) awaitComplete(ctx context.Context, what string, ids []string) error {
	if m.completeSeq == nil {
		return nil
	}

	const maxRetries = 5
	want, _ := m.catalog.Root()
	for try := 0; ; try++ {
		var incompleteErr *IncompleteError
		for _, id := range ids {
			if have, known := m.completeSeq(id); !known || have < want {
				incompleteErr = &IncompleteError{What: what, Node: id, Known: known, Has: have, Wants: want}
			}
		}

		if incompleteErr == nil {
			return nil
		}
		if try >= maxRetries || !incompleteErr.Known {
			return incompleteErr
		}
		if !task.Sleep(ctx, m.interval) {
			return ctx.Err()
		}
	}
}

// addVoter makes a member a voter. It fails if raft's configuration has changed since configIndex.
func (m *Membership) addVoter(ctx context.Context, id string, configIndex uint64) error {
	return m.change(ctx, "change the vote of "+id, func() raft.Future {
		addr := raft.ServerAddress(m.core.addresses.configured(id))
		return m.core.raft.AddVoter(raft.ServerID(id), addr, configIndex, noTimeout)
	})
}

// demoteVoter makes a member a nonvoter. It fails if raft's configuration has changed since
// configIndex.
func (m *Membership) demoteVoter(ctx context.Context, id string, configIndex uint64) error {
	return m.change(ctx, "change the vote of "+id, func() raft.Future {
		return m.core.raft.DemoteVoter(raft.ServerID(id), configIndex, noTimeout)
	})
}

// removeServer deletes a member from raft's configuration. It fails if the configuration has
// changed since the given index, unless that index is anyConfig.
func (m *Membership) removeServer(ctx context.Context, id string, configIndex uint64) error {
	return m.change(ctx, "remove member "+id, func() raft.Future {
		return m.core.raft.RemoveServer(raft.ServerID(id), configIndex, noTimeout)
	})
}

func (m *Membership) change(ctx context.Context, what string, f func() raft.Future) error {
	if err := m.core.checkWritable(); err != nil {
		return wrap(what, err)
	}
	if err := m.core.wait(ctx, f); err != nil {
		return fmt.Errorf("%s: %w: %w", what, err, artifact.ErrUnavailable)
	}
	return nil
}

// wrap prefixes err with a description of the operation. It returns nil if err is nil.
func wrap(what string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", what, err)
}
