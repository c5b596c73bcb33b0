package continuous

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"time"

	"modmirror/mirror/base/printable"
	"modmirror/replicate/catalog"
)

// Bucket events are recorded in the audit log, so that they survive restarts and leader elections.
const (
	actionTakeOver = "bucket take-over"
	actionMove     = "bucket move"  // Reason holds the previous bucket address
	actionLoss     = "bucket loss"  // Reason describes the kind of object that was lost
	actionCheck    = "bucket check" // clears an earlier actionLoss from the status
)

// lossShownFor is how long the status warns that the bucket has lost objects, unless an operator
// scrubs the bucket earlier.
const lossShownFor = 24 * time.Hour

func (c Cluster) audit(ctx context.Context, action, reason string) error {
	return c.Replica.Proposer.Audit(ctx, catalog.Audit{
		Time:   time.Now(),
		Actor:  "node " + c.Replica.ID(),
		Action: action,
		Reason: printable.Truncate(printable.Text(reason), catalog.MaxAuditReason/2),
	})
}

// unresolvedLoss returns the audit entry for a recent loss of objects, unless an operator has
// checked the bucket since.
func (c Cluster) unresolvedLoss(ctx context.Context) (loss catalog.Audit, ok bool) {
	// The error can be ignored here, because the catalog logs any damage that it finds.
	all, _ := c.Replica.Catalog.Audits(ctx)
	for _, a := range slices.Backward(all) {
		if a.Action == actionLoss || a.Action == actionCheck {
			return a, a.Action == actionLoss && time.Since(a.Time) < lossShownFor
		}
	}
	return loss, false
}

// NoteLoss records that the bucket has lost objects, so that the status reports it. This matters
// even if the leader rewrites them right away, because the cause may persist. The what argument
// describes the lost objects, and must not contain module paths.
func (c Cluster) NoteLoss(ctx context.Context, what string) error {
	if _, open := c.unresolvedLoss(ctx); open {
		return nil
	}
	return c.audit(ctx, actionLoss, what)
}

// NoteCheck records in the audit log that an operator has scrubbed the bucket, so that the status
// stops warning about lost objects; see [Cluster.NoteLoss]. It does nothing if there is no such
// warning.
func (c Cluster) NoteCheck(ctx context.Context) error {
	if _, open := c.unresolvedLoss(ctx); !open {
		return nil
	}
	return c.audit(ctx, actionCheck, "an operator has scrubbed the bucket after a loss")
}

// An auditMark is a fingerprint of one audit log entry. Revocations, removals and policies do not
// necessarily change the catalog's Merkle tree. Once the Raft log is compacted, the audit log may
// thus be the only way to tell that two catalogs differ.
type auditMark struct {
	Number int64  `json:"number"` // 0 if the audit log is empty
	Sum    string `json:"sum"`
}

func markOf(a catalog.Audit) *auditMark {
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %q %q %q", a.Time.UnixNano(), a.Actor, a.Action, a.Reason))
	return &auditMark{Number: a.Number, Sum: fmt.Sprintf("%.16x", sum)}
}

func lastAudit(ctx context.Context, c *catalog.Reader) (*auditMark, error) {
	all, err := c.Audits(ctx)
	return markOfLast(all), err
}

func markOfLast(all []catalog.Audit) *auditMark {
	if len(all) == 0 {
		return &auditMark{}
	}
	return markOf(all[len(all)-1])
}

// isIn reports whether c's audit log contains the entry that m identifies. The second result is
// false if that cannot be determined, because m is nil or c has pruned the entry with that number.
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

// reportLoss records and logs that the bucket has lost objects. It returns no error, because the
// repair should go ahead even if recording fails.
func (w *Writer) reportLoss(ctx context.Context, what string) {
	err := w.config.NoteLoss(ctx, what)
	w.config.Log.Warn("the bucket has lost objects, and the leader writes them again", "what", what, "err", err)
}
