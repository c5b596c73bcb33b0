package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/replicate"
)

// latestPolicy is the version number that selects a catalog's current policy.
const latestPolicy = 0

// listUndoneRules adds to r.report the removals, malware blocks and policy of a later catalog that
// the backup's catalog c lacks, and that the restore does not repeat.
func (r *restore) listUndoneRules(ctx context.Context, c *checkedCatalog, later *replicate.Catalog) {
	report, kept := &r.report, cmp.Or(r.report.Repeated, &Repeated{})
	addOnce := func(list *[]string, version string) {
		if !slices.Contains(*list, version) {
			*list = append(*list, version)
		}
	}

	restored, _ := c.Policies().Policy(ctx, latestPolicy) // cannot fail, since all rows of c have been verified
	last, _ := later.Policies().Policy(ctx, latestPolicy)
	if hasNewerPolicy := kept.Policy > 0 || report.Policy > 0; last.Text != restored.Text && !hasNewerPolicy {
		report.Policy = last.Version
	}

	all, _ := later.Retention().Removals(ctx)
	for _, removal := range all {
		version := removal.Module.String()
		if c.Retention().CheckRemoved(ctx, removal.Module) == nil && !report.keepsRemoved(version) {
			addOnce(&report.Allowed, version)
		}
	}

	restoredBlocks, _ := c.Blocks().All(ctx)
	inForce := slices.Concat(restoredBlocks, kept.Rules.Blocks)
	blocks, _ := later.Blocks().All(ctx)
	for _, b := range blocks {
		isInForce := slices.ContainsFunc(inForce, func(k artifact.Block) bool { return k.Module == b.Module })
		if block := artifact.BlockOfRow(b); block.Stored && !isInForce {
			addOnce(&report.Unblocked, block.Module.String())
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
