package continuous

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// Events of the bucket are stored in the audit, so that they survive restarts and elections.
const (
	actionTakeOver = "bucket take-over"
	actionMove     = "bucket move"  // the reason is the address that the cluster has left
	actionLoss     = "bucket loss"  // the reason names the kind of object
	actionCheck    = "bucket check" // ends the report of a loss
)

// lossShownFor is how long the status reports a loss, unless an operator scrubs the bucket earlier.
const lossShownFor = 24 * time.Hour

func (c Cluster) audit(ctx context.Context, action, reason string) error {
	return c.Replica.Proposer.Audit(ctx, catalog.Audit{Time: time.Now(), Actor: "node " + c.Replica.ID(), Action: action,
		Reason: artifact.Truncate(artifact.PlainText(reason), catalog.MaxAuditReason/2)})
}

// openLoss returns the loss that the status reports, if there is one.
func (c Cluster) openLoss(ctx context.Context) (loss catalog.Audit, ok bool) {
	all, _ := c.Replica.Catalog.Audits(ctx) // the catalog reports its own damage
	for _, a := range slices.Backward(all) {
		if a.Action == actionLoss || a.Action == actionCheck {
			return a, a.Action == actionLoss && time.Since(a.Time) < lossShownFor
		}
	}
	return loss, false
}

// NoteLoss makes the status report a loss of objects. It does so even if the leader writes them
// again at once, because the cause may remain. The text in what must name no module.
func (c Cluster) NoteLoss(ctx context.Context, what string) error {
	if _, open := c.openLoss(ctx); open {
		return nil
	}
	return c.audit(ctx, actionLoss, what)
}

// NoteCheck ends the report of a loss, because an operator has checked the bucket.
func (c Cluster) NoteCheck(ctx context.Context) error {
	if _, open := c.openLoss(ctx); !open {
		return nil
	}
	return c.audit(ctx, actionCheck, "an operator has scrubbed the bucket after a loss")
}

// An auditMark identifies a row of the audit. Revocations, removals and policies change no leaf of
// the catalog's tree, so only their rows tell two histories apart once the Raft log is compacted.
type auditMark struct {
	Number int64  `json:"number"` // 0: the audit is empty
	Sum    string `json:"sum"`
}

func markOf(a catalog.Audit) *auditMark {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %q %q %q", a.Time.UnixNano(), a.Actor, a.Action, a.Reason))
	return &auditMark{a.Number, fmt.Sprintf("%.16x", sum)}
}

func lastAudit(ctx context.Context, c *catalog.Reader) (*auditMark, error) {
	all, err := c.Audits(ctx)
	if len(all) == 0 {
		return &auditMark{}, err
	}
	return markOf(all[len(all)-1]), err
}

// isIn reports whether the audit of c has the row. known is false if m is nil, or c has deleted the
// row with that number.
func (m *auditMark) isIn(ctx context.Context, c *catalog.Reader) (has, known bool, err error) {
	if m == nil {
		return false, false, nil
	}
	if m.Number == 0 {
		return true, true, nil
	}

	all, err := c.Audits(ctx)
	if i := slices.IndexFunc(all, func(a catalog.Audit) bool { return a.Number == m.Number }); i >= 0 {
		return *markOf(all[i]) == *m, true, err
	}
	return false, len(all) == 0 || all[len(all)-1].Number < m.Number, err
}
