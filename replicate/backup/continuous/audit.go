package continuous

import (
	"context"
	"crypto/sha256"
	"fmt"
	"time"

	"modmirror/mirror/base/printable"
	"modmirror/replicate/catalog"
)

// lossShownFor is how long the status warns that the bucket has lost objects, unless an operator
// scrubs the bucket earlier.
const lossShownFor = 24 * time.Hour

// lostCatalog describes a loss after which the latest state cannot be restored.
const lostCatalog = "objects in log/ or catalog/"

// audit records an event of the bucket, so that it survives restarts and leader elections.
func (c Cluster) audit(ctx context.Context, action, reason string, facts catalog.Facts) error {
	return c.Replica.Proposer.AuditWith(ctx, catalog.Audit{
		Actor:  "node " + c.Replica.ID(),
		Action: action,
		Reason: printable.Truncate(printable.Text(reason), catalog.MaxAuditReason/2),
	}, facts)
}

// unresolvedLoss returns the audit entry for a recent loss of objects, unless an operator has
// checked the bucket since.
func (c Cluster) unresolvedLoss(ctx context.Context) (loss catalog.Audit, ok bool) {
	// The error can be ignored here, because the catalog logs any damage that it finds.
	loss, _ = c.Replica.Catalog.LastAudit(ctx, catalog.AuditFilter{Action: catalog.ActionBucketLoss})
	if c.Replica.Now().Sub(loss.Time) >= lossShownFor {
		return loss, false
	}

	check, _ := c.Replica.Catalog.LastAudit(ctx, catalog.AuditFilter{Action: catalog.ActionBucketCheck})
	return loss, check.Number < loss.Number
}

// NoteLoss records that the bucket has lost objects, so that the status reports it. This matters
// even if the leader rewrites them right away, because the cause may persist. The what argument
// describes the lost objects, and must not contain module paths.
func (c Cluster) NoteLoss(ctx context.Context, what string) error {
	if _, open := c.unresolvedLoss(ctx); open {
		return nil
	}
	return c.audit(ctx, catalog.ActionBucketLoss, what, catalog.Facts{})
}

// NoteCheck records in the audit log that an operator has scrubbed the bucket, so that the status
// stops warning about lost objects; see [Cluster.NoteLoss]. It does nothing if there is no such
// warning.
func (c Cluster) NoteCheck(ctx context.Context) error {
	if _, open := c.unresolvedLoss(ctx); !open {
		return nil
	}
	return c.audit(ctx, catalog.ActionBucketCheck, "an operator has scrubbed the bucket after a loss", catalog.Facts{})
}

// An AuditFingerprint identifies one audit log entry. Revocations, removals and policies do not
// necessarily change the catalog's Merkle tree. Once the Raft log is compacted, the audit log may
// thus be the only way to tell that two catalogs differ.
type AuditFingerprint struct {
	Number int64  `json:"number"` // 0 if the audit log is empty
	Sum    string `json:"sum"`
}

func fingerprintOf(a catalog.Audit) *AuditFingerprint {
	if a.Number == 0 {
		return &AuditFingerprint{}
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%d %q %q %q", a.Time.UnixNano(), a.Actor, a.Action, a.Reason))
	return &AuditFingerprint{Number: a.Number, Sum: fmt.Sprintf("%.16x", sum)}
}

// LastAudit returns the fingerprint of the newest entry in c's audit log.
func LastAudit(ctx context.Context, c *catalog.Reader) (*AuditFingerprint, error) {
	last, err := c.LastAudit(ctx, catalog.AuditFilter{})
	return fingerprintOf(last), err
}

// IsIn reports whether c's audit log contains the entry that f identifies. The second result is
// false if that cannot be determined, because f is nil or c has pruned the entry with that number.
func (f *AuditFingerprint) IsIn(ctx context.Context, c *catalog.Reader) (has, known bool, err error) {
	if f == nil {
		return false, false, nil
	}
	if f.Number == 0 {
		return true, true, nil
	}

	next, err := c.SearchAudits(ctx, catalog.AuditFilter{After: f.Number - 1, Forward: true, Limit: 1})
	if len(next) == 0 {
		return false, true, err
	}
	return *fingerprintOf(next[0]) == *f, next[0].Number == f.Number, err
}

// reportLoss records and logs that the bucket has lost objects. It returns no error, because the
// repair should go ahead even if recording fails.
func (w *Writer) reportLoss(ctx context.Context, what string) {
	err := w.config.NoteLoss(ctx, what)
	w.config.Log.Warn("the bucket has lost objects, and the leader writes them again", "what", what, "err", err)
}
