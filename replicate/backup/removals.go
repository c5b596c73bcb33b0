package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/replicate/history"
)

// listUndoneRules adds to r.report the removals, malware blocks and policy of d that the backup lacks,
// and that the restore does not repeat.
func (r *restore) listUndoneRules(ctx context.Context, d laterData, rel history.Found) {
	report, kept := &r.report, cmp.Or(r.report.Repeated, &Repeated{})
	addOnce := func(list *[]string, version string) {
		if !slices.Contains(*list, version) {
			*list = append(*list, version)
		}
	}

	restored := rel.Ours
	restored.Removals = slices.Concat(restored.Removals, kept.Rules.Removals)
	restored.Blocks = slices.Concat(restored.Blocks, kept.Rules.Blocks)
	lacks := history.Lacks(restored, rel.Theirs)

	// The policy of a replaced mirror goes out of force even if it is the older one.
	if kept.Policy == 0 {
		report.Policy = cmp.Or(report.Policy, lacks.OtherPolicy)
	}
	for _, version := range lacks.Removed {
		addOnce(&report.Allowed, version)
	}

	// A version that was never stored is blocked again by its next request.
	blocks, _ := d.Blocks().All(ctx) // the damage was reported when rel was read
	for _, row := range blocks {
		block := artifact.BlockOfRow(row)
		if version := block.Module.String(); block.Stored && slices.Contains(lacks.Blocked, version) {
			addOnce(&report.Unblocked, version)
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
