package server

import (
	"context"
	"errors"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
	"modmirror/replicate/peer"
)

// onRefused is called when the cluster permanently refuses this node.
func (m *membership) onRefused(err error) {
	m.n.log.Error("this node is no longer a member of its cluster; it serves stored modules only", "err", err)
	m.n.activity.Alarm("the cluster no longer accepts this node: %v", err)
	if errors.Is(err, catalog.ErrClone) {
		m.link.Retire()
	}

	m.mu.Lock()
	m.refusalErr = err
	m.mu.Unlock()
	m.stopIfDiverged()
}

// stopIfDiverged stops serving modules if this node's catalog differs from the cluster's. The
// mirror must be stopped explicitly, because it serves its memory cache without reading the
// catalog, and so would not notice.
func (m *membership) stopIfDiverged() {
	m.mu.Lock()
	err := m.refusalErr
	m.mu.Unlock()

	if mirror := m.n.later.mirror.Load(); mirror != nil && errors.Is(err, artifact.ErrDamaged) {
		mirror.StopServing(err)
	}
}

// noteRefusal makes this node leave the cluster if err shows that a peer has refused it for running
// on a copied or outdated data directory, or for sharing its node id with another running process.
func (m *membership) noteRefusal(err error) {
	var r *peer.Refusal
	if !errors.As(err, &r) || r.By == "" {
		return
	}
	if r.Class != peer.Clone && r.Class != peer.Twice {
		return
	}

	if replica := m.n.later.replica.Load(); replica != nil {
		replica.Registration.RefuseCopy(r)
	}
}

// watchRefusals logs when the other nodes begin to refuse this one, and when they accept it again.
func (m *membership) watchRefusals(ctx context.Context, table *peer.Table) {
	logged := false
	for task.Sleep(ctx, time.Second) {
		for _, s := range table.All() {
			m.noteRefusal(s.Err)
		}

		err := m.n.members.Refused()
		switch {
		case err != nil && !logged:
			m.n.log.Error("the other nodes refuse this node: it serves stored modules only", "err", err)
			m.n.activity.Alarm("the other nodes refuse this node: %v", err)
			logged = true
		case err == nil && logged:
			m.n.log.Info("the other nodes accept this node again")
			logged = false
		}
	}
}
