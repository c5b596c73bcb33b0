package membership

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"modmirror/mirror/base/printable"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

// Raft commits a change of members by itself, so its audit entry is a second commit. That comes last,
// because the log must not claim a change that has failed.

// auditTimeout limits the wait for that commit. A joining node and other changes wait too.
const auditTimeout = 3 * time.Second

// Audited calls change, which an operator has requested for the node with an id, and records its
// effect in the audit log. A request that changes nothing gets no entry.
func (m *Membership) Audited(ctx context.Context, by, id string, change func() error) error {
	before, err := m.peer(ctx, id)
	if err != nil {
		return err
	}
	changeErr := change()

	ctx = context.WithoutCancel(ctx) // an operator who hangs up must not prevent the entry
	after, err := m.peer(ctx, id)
	if err != nil {
		return cmp.Or(changeErr, err)
	}
	action := actionBetween(before, after)
	if action == "" {
		return changeErr
	}

	entry := catalog.Audit{Actor: cmp.Or(by, "an operator"), Action: action, Reason: describe(before)}
	if err := m.audit(ctx, entry); err != nil {
		return cmp.Or(changeErr, fmt.Errorf("the change is in force, but the audit log may lack it: %w", err))
	}
	return changeErr
}

// peer returns the node with an id, or the zero value if there is none.
func (m *Membership) peer(ctx context.Context, id string) (catalog.Peer, error) {
	all, err := m.config.Replica.Load().Table.Peers(ctx)
	if i := slices.IndexFunc(all, func(p catalog.Peer) bool { return p.ID == id }); i >= 0 {
		return all[i], nil
	}
	return catalog.Peer{}, err
}

// actionBetween returns the action that leads from one state of a node to another, or "" for none.
func actionBetween(before, after catalog.Peer) string {
	switch {
	case before.ID != "" && after.ID == "":
		return catalog.ActionNodeRemove
	case !before.Voter && after.Voter:
		return catalog.ActionNodePromote
	case before.Voter && !after.Voter, !before.Demoted && after.Demoted:
		return catalog.ActionNodeDemote
	}
	return ""
}

// auditVoteChange implements [replicate.Config.OnVoteChange].
func (m *Membership) auditVoteChange(ctx context.Context, node catalog.Peer, isVoter bool) {
	if isVoter {
		m.auditOwnChange(ctx, catalog.ActionNodePromote, node, "it has caught up")
	} else {
		m.auditOwnChange(ctx, catalog.ActionNodeDemote, node, "to balance the zones")
	}
}

// auditOwnChange records a change that this node has made as the leader, without an operator.
func (m *Membership) auditOwnChange(ctx context.Context, action string, node catalog.Peer, why string) {
	entry := catalog.Audit{
		Actor:  "node " + m.config.Replica.Load().Registration.Self().Name,
		Action: action,
		Reason: describe(node) + ": " + why,
	}
	if err := m.audit(context.WithoutCancel(ctx), entry); err != nil {
		m.config.Log.Warn("the audit log may lack a change of members", "action", action, "node", node.ID, "err", err)
	}
}

func (m *Membership) audit(ctx context.Context, entry catalog.Audit) error {
	ctx, cancel := context.WithTimeout(ctx, auditTimeout)
	defer cancel()
	return m.config.Replica.Load().Proposer.Audit(ctx, entry)
}

// describe names a node, as in "a3 (4f7a09c2) at 10.0.0.3:3001".
func describe(node catalog.Peer) string {
	text := fmt.Sprintf("%s (%s) at %s", cmp.Or(node.Name, "a node"), cluster.ShortID(node.ID), node.Address)
	return printable.Truncate(printable.Text(text), catalog.MaxAuditReason/2)
}
