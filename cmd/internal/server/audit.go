package server

import (
	"context"
	"fmt"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/base/task"
	"modmirror/replicate/catalog"
)

func (o operator) audit(r api.Request, q api.AuditQuery) ([]catalog.Audit, error) {
	filter, err := q.Filter(o.n.members.Now(), catalog.MaxAuditPage)
	if err != nil {
		return nil, artifact.BadRequest("%v", err)
	}

	if err := o.checkAuditCursor(r.Context(), filter.After); err != nil {
		return nil, err
	}

	page, err := o.n.replica.Catalog.SearchAudits(r.Context(), filter)
	return append([]catalog.Audit{}, page...), err // not nil, so that JSON shows []
}

// checkAuditCursor fails for a number that this cluster has not reached. It comes from another
// history, such as a restore that was given up, and an export would skip all entries below it.
func (o operator) checkAuditCursor(ctx context.Context, after int64) error {
	summary, err := o.n.replica.Catalog.AuditSummary(ctx)
	if err != nil {
		return err
	}
	if after <= summary.Last {
		return nil
	}

	// The client may have got that number from a node that is ahead of this one.
	const catchUpTimeout = 5 * time.Second
	syncCtx, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	if err := o.n.cluster.Raft.Sync(syncCtx); err != nil {
		return fmt.Errorf("this node does not have audit entry %d, and cannot catch up (%v); try another node: %w",
			after, err, artifact.ErrUnavailable)
	}

	if summary, err = o.n.replica.Catalog.AuditSummary(ctx); err != nil {
		return err
	}
	if after > summary.Last {
		return artifact.BadRequest("the audit log ends at entry %d, so entry %d belongs to another history; "+
			"start the export again with 0", summary.Last, after)
	}
	return nil
}

// runAuditExpiry deletes expired audit entries every hour, until ctx is done.
func (n *Node) runAuditExpiry(ctx context.Context) {
	for task.Sleep(ctx, time.Hour) {
		n.expireAudits(ctx)
	}
}

// expireAudits applies --audit-keep, if this node is the leader.
func (n *Node) expireAudits(ctx context.Context) {
	keep := time.Duration(n.config.Ledger.AuditKeep)
	now, ok := n.members.ConfirmedNow()
	if keep == 0 || !ok {
		return
	}

	before := now.Add(-keep)
	deleted, err := n.replica.Proposer.ExpireAudits(ctx, before)
	if deleted > 0 {
		n.log.Info("deleted audit entries that are older than --audit-keep", "entries", deleted, "before", before)
	}
	if err != nil {
		n.log.Debug("expired audit entries are not deleted yet", "err", err)
	}
}

func (r *reporter) checkAudit(ctx context.Context, l *problem.List) {
	summary, _ := r.n.replica.Catalog.AuditSummary(ctx) // the catalog reports its own damage
	addAuditProblems(l, summary)
}

// addAuditProblems reports the actions that use 80% of their limit. The texts omit the current
// count, so that those of all nodes merge into one.
func addAuditProblems(l *problem.List, summary catalog.AuditSummary) {
	for _, c := range summary.Actions {
		limit := catalog.AuditLimit(c.Action)
		if c.Stored < limit/5*4 {
			continue
		}

		cause := fmt.Sprintf("the audit log is near its limit of %d entries for %q, where it drops the oldest", limit, c.Action)
		if c.Stored >= limit {
			cause = fmt.Sprintf("the audit log is at its limit of %d entries for %q, and drops the oldest", limit, c.Action)
		}
		l.Add(problem.Audit, cause,
			fmt.Sprintf("save them with modmirror audit --action %q --json, and stop the job that causes them", c.Action))
	}
}
