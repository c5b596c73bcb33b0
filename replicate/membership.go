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
	core     *raftCore
	catalog  *catalog.DB
	table    *NodeTable
	proposer *Proposer
	interval time.Duration  // the time between two checks of the members
	changing task.Semaphore // lock; each change must be judged by the result of the previous one
	monitor  Monitor
	complete func(id string) (seq int64, ok bool) // may be nil
}

// Join adds a node as a nonvoter. An existing member keeps its vote and gets the new address. The
// error matches [catalog.ErrRemoved] if the node was removed before.
func (m *Membership) Join(ctx context.Context, node Member) error {
	what := "add member " + node.ID
	if gone, err := m.isGone(node.ID); err != nil {
		return wrap(what, err)
	} else if gone {
		return wrap(what, catalog.ErrRemoved)
	}

	return m.change(ctx, what, func() raft.Future {
		return m.core.raft.AddNonvoter(raft.ServerID(node.ID), raft.ServerAddress(node.Address), anyConfig, 0)
	})
}

// Promote makes a nonvoter that holds every blob a voter. The error may be an [IncompleteError]
// or a [QuorumError].
func (m *Membership) Promote(ctx context.Context, id string) error {
	what := "promote node " + id
	if err := m.lock(ctx); err != nil {
		return wrap(what, err)
	}
	defer m.unlock()

	at, p, all, err := m.find(ctx, id)
	if err != nil || p.Voter {
		return wrap(what, err)
	}
	if err := all.quorum(id, true).check(what); err != nil {
		return err
	}
	if err := m.awaitComplete(ctx, what, []string{id}); err != nil {
		return err
	}

	if err := m.proposer.commit(ctx, catalog.HoldCommand{ID: id, Held: false}); err != nil {
		return wrap(what, err)
	}
	return wrap(what, m.setVoter(ctx, id, true, at))
}

// Demote makes a node a nonvoter until Promote is called. The error may be an [IncompleteError]
// about a remaining voter, or a [QuorumError].
func (m *Membership) Demote(ctx context.Context, id string) error {
	what := "demote node " + id
	if err := m.lock(ctx); err != nil {
		return wrap(what, err)
	}
	defer m.unlock()

	at, p, all, err := m.find(ctx, id)
	if err != nil {
		return wrap(what, err)
	}
	if p.Voter {
		if err := m.canLeave(ctx, what, id, all); err != nil {
			return err
		}
	}

	if err := m.proposer.commit(ctx, catalog.HoldCommand{ID: id, Held: true}); err != nil || !p.Voter {
		return wrap(what, err)
	}
	return wrap(what, m.setVoter(ctx, id, false, at))
}

// Remove removes a node permanently. Its name becomes free, and its id is never accepted again. A
// repeated call succeeds. The error may be an [IncompleteError] about a remaining voter, or a
// [QuorumError]. It matches [fs.ErrNotExist] if the node never existed.
//
// The removal is committed to the catalog first. If the leader then dies, the next one completes
// it.
func (m *Membership) Remove(ctx context.Context, id string) error {
	what := "remove node " + id
	if err := m.lock(ctx); err != nil {
		return wrap(what, err)
	}
	defer m.unlock()

	at, p, all, err := m.find(ctx, id)
	if errors.Is(err, fs.ErrNotExist) {
		if gone, gerr := m.isGone(id); gerr != nil || gone {
			return wrap(what, gerr)
		}
	}
	if err != nil {
		return wrap(what, err)
	}
	if p.Voter {
		if err := m.canLeave(ctx, what, id, all); err != nil {
			return err
		}
	}

	if err := m.proposer.commit(ctx, catalog.ForgetCommand{ID: id}); err != nil || !p.Member {
		return wrap(what, err)
	}
	err = m.drop(ctx, id, at)
	if err != nil && !m.core.isMember(id) {
		err = m.flushLog(ctx) // the reconciler was faster; wait until its change is applied
	}
	return wrap(what, err)
}

func (m *Membership) lock(ctx context.Context) error {
	if !m.changing.Acquire(ctx) {
		return fmt.Errorf("another change is under way: %w: %w", ctx.Err(), artifact.ErrUnavailable)
	}
	return nil
}

func (m *Membership) tryLock() bool { return m.changing.TryAcquire() }

func (m *Membership) unlock() { m.changing.Release() }

// flushLog returns when all earlier entries are applied. It proposes a command without effect,
// because raft's barrier never reaches the catalog: a caller that waits for that index would wait
// until the next command.
func (m *Membership) flushLog(ctx context.Context) error {
	return m.proposer.commit(ctx, catalog.HoldCommand{ID: "nobody"})
}

// anyConfig is the index that makes a change of the configuration unconditional.
const anyConfig = 0

// configIndex returns the index of the current configuration, for a conditional change. It works
// only on the leader. raft's GetConfiguration always reports index 0.
func (m *Membership) configIndex(ctx context.Context) (index uint64, err error) {
	if err := m.core.checkWritable(); err != nil {
		return 0, err
	}
	if err := m.flushLog(ctx); err != nil {
		return 0, err
	}

	err = m.catalog.View(func(s catalog.Tx) error { _, index = s.Members(); return nil })
	return index, err
}

// find returns the state of one node and of all nodes. The states are at least as new as the
// configuration at index at.
func (m *Membership) find(ctx context.Context, id string) (at uint64, p nodeState, all nodeStates, err error) {
	if at, err = m.configIndex(ctx); err != nil {
		return 0, nodeState{}, nil, err
	}
	if all, err = m.states(ctx); err != nil {
		return 0, nodeState{}, nil, err
	}

	p = all.find(id)
	if p.ID == "" {
		return 0, nodeState{}, nil, fmt.Errorf("there is no such node: %w", fs.ErrNotExist)
	}
	return at, p, all, nil
}

// states returns all nodes as the leader sees them.
func (m *Membership) states(ctx context.Context) (nodeStates, error) {
	peers, err := m.table.Peers(ctx)
	if err != nil {
		return nil, err
	}

	all := make(nodeStates, len(peers))
	for i, p := range peers {
		s := nodeState{Peer: p, unfit: !m.monitor.Fit(p.ID), holds: math.MaxInt64}
		known := true
		if m.complete != nil {
			s.holds, known = m.complete(p.ID)
			if !known {
				s.holds = -1
			}
		}

		// Both the status polls and the heartbeats must show that the node answers, because a new
		// leader has seen few heartbeats.
		s.answers = p.ID == m.core.id || known && m.core.liveness.answers(p.ID)
		all[i] = s
	}

	err = m.catalog.View(func(s catalog.Tx) error {
		for i, p := range all {
			all[i].gone = s.Gone(p.ID)
		}
		return nil
	})
	return all, err
}

func (m *Membership) isGone(id string) (gone bool, err error) {
	err = m.catalog.View(func(s catalog.Tx) error { gone = s.Gone(id); return nil })
	return gone, err
}

// canLeave checks that the voter id may lose its vote. A quorum of the other voters must answer,
// and those that answer must hold every blob. Silent voters are ignored: otherwise two lost
// voters would block each other's removal.
func (m *Membership) canLeave(ctx context.Context, what, id string, all nodeStates) error {
	if err := all.quorum(id, false).check(what); err != nil {
		return err
	}
	if id == m.core.id {
		return fmt.Errorf("%s: it leads; transfer the leadership first: %w", what, artifact.ErrUnavailable)
	}

	var rest []string
	for _, p := range all {
		if !p.Voter || p.ID == id {
			continue
		}
		if p.gone {
			return fmt.Errorf("%s: node %s is being removed and still votes; wait until it is out: %w",
				what, p.ID, artifact.ErrUnavailable)
		}
		if p.answers {
			rest = append(rest, p.ID)
		}
	}

	return m.awaitComplete(ctx, what, rest)
}

// awaitComplete waits briefly until the nodes hold every committed blob. They always lag a little.
func (m *Membership) awaitComplete(ctx context.Context, what string, ids []string) error {
	if m.complete == nil {
		return nil
	}

	want, _ := m.catalog.Root()
	for try := 0; ; try++ {
		var behind *IncompleteError
		for _, id := range ids {
			if have, known := m.complete(id); !known || have < want {
				behind = &IncompleteError{what, id, known, have, want}
			}
		}

		if behind == nil {
			return nil
		}
		if try >= 5 || !behind.Known {
			return behind
		}
		if !artifact.Sleep(ctx, m.interval) {
			return ctx.Err()
		}
	}
}

// setVoter promotes or demotes a member, if the configuration still has index at.
func (m *Membership) setVoter(ctx context.Context, id string, voter bool, at uint64) error {
	return m.change(ctx, "change the vote of "+id, func() raft.Future {
		if voter {
			return m.core.raft.AddVoter(raft.ServerID(id), raft.ServerAddress(m.core.addresses.lookup(id)), at, 0)
		}
		return m.core.raft.DemoteVoter(raft.ServerID(id), at, 0)
	})
}

// drop deletes a member from the configuration, if that still has index at.
func (m *Membership) drop(ctx context.Context, id string, at uint64) error {
	return m.change(ctx, "remove member "+id, func() raft.Future {
		return m.core.raft.RemoveServer(raft.ServerID(id), at, 0)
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

func wrap(what string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", what, err)
}
