package backup

import (
	"context"
	"fmt"
	"slices"

	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
)

// listLostUploads names the uploads that the restore has lost. Unlike other versions, they cannot be
// fetched again. It omits those that the operator has removed, or has left out by going back.
func (r *restore) listLostUploads(ctx context.Context, c *checkedCatalog) error {
	var lost []string
	for _, mv := range r.report.withoutBlob {
		publisher, err := c.Provenance(ctx, mv)
		if err != nil {
			return err
		}
		if publisher.By != "" && !r.report.keepsRemoved(mv.String()) {
			lost = append(lost, mv.String())
		}
	}

	for _, v := range r.report.Lost {
		if v.Uploaded && !v.Removed && !r.goesBack() {
			lost = append(lost, v.Module+"@"+v.Version)
		}
	}

	slices.Sort(lost)
	r.report.LostUploads = slices.Compact(lost)
	return nil
}

// Err returns an error if the restore has lost files that no source has.
func (r RestoreReport) Err() error {
	if len(r.LostUploads) == 0 {
		return nil
	}
	return fmt.Errorf("the restore has lost %s, which no source has; the first is %s. The rest is restored: "+
		"start the node, and then follow docs/backup-and-recovery.md#lost-uploads",
		units.Count(len(r.LostUploads), "upload"), printable.Line(r.LostUploads[0]))
}
