package backup

import (
	"context"
	"fmt"
	"io"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/replicate"
)

// latestPolicy is the version number that selects a catalog's current policy.
const latestPolicy = 0

// listRemovals adds to r.report the removals, malware blocks and policy that the restore will undo,
// because the backup's catalog c lacks them. It finds them in later, a more recent catalog such as
// that of the mirror being replaced.
func (r *restore) listRemovals(ctx context.Context, c *checkedCatalog, later *replicate.Catalog) {
	restored, _ := c.Policies().Policy(ctx, latestPolicy) // cannot fail, since all rows of c have been verified
	if last, _ := later.Policies().Policy(ctx, latestPolicy); last.Text != restored.Text {
		r.report.Policy = last.Version
	}

	all, _ := later.Retention().Removals(ctx)
	for _, removal := range all {
		if c.Retention().CheckRemoved(ctx, removal.Module) == nil {
			r.report.Allowed = append(r.report.Allowed, removal.Module.String())
		}
	}

	restoredBlocks, _ := c.Blocks().All(ctx)
	blocks, _ := later.Blocks().All(ctx)
	for _, b := range blocks {
		isRestored := slices.ContainsFunc(restoredBlocks, func(k artifact.Block) bool { return k.Module == b.Module })
		if block := artifact.BlockOfRow(b); block.Stored && !isRestored {
			r.report.Unblocked = append(r.report.Unblocked, block.Module.String())
		}
	}
}

func (r RestoreReport) printRemovals(w io.Writer) {
	if r.Policy > 0 {
		fmt.Fprintf(w, "! policy %d of the replaced mirror is no longer in force: repeat modmirror policy apply\n",
			r.Policy)
	}
	for _, version := range r.Allowed {
		fmt.Fprintf(w, "! served again, and was removed after the backup: repeat modmirror remove %s\n", version)
	}
	for _, version := range r.Unblocked {
		fmt.Fprintf(w, "! blocked after the backup: run modmirror blocks --recheck %s\n", version)
	}
}
