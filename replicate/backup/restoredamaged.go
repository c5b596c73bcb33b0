package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"syscall"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/units"
	"modmirror/replicate/catalog"
)

// All generations of a backup share one file for each blob. If a damaged one stopped the restore,
// no generation could bring back the tokens, the policy and the other modules.

// skipIfDamaged returns copyErr, unless c may go on without b. An outage or a lack of permission
// stays an error, because the blob may be intact.
func (c *copier) skipIfDamaged(b listedBlob, copyErr error) error {
	isBadSector := errors.Is(copyErr, syscall.EIO)
	hasOtherBytes := errors.Is(copyErr, artifact.ErrDamaged) || errors.Is(copyErr, artifact.ErrVerification)
	isLost := isBadSector || hasOtherBytes || artifact.IsAbsent(copyErr)
	if !c.skipsDamaged || !isLost || c.checker.store.Err() != nil {
		return copyErr
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.skipped = append(c.skipped, b)
	return nil
}

// handleSkipped takes the blobs that the backup has lost from the replaced mirror, or else adds them
// to the report. A drill fails. So does the loss of a private version, until the operator accepts it.
func (r *restore) handleSkipped(ctx context.Context, f *checker, c *checkedCatalog, to *copier) error {
	for _, name := range to.damagedPacks {
		if r.isDrill {
			return fmt.Errorf("%s is damaged; to repair the backup, run modmirror backup --verify: %w",
				name, artifact.ErrVerification)
		}
		r.report.Warnings = append(r.report.Warnings, name+" is damaged, and only its intact files are restored")
	}

	slices.SortFunc(to.skipped, func(a, b listedBlob) int { return cmp.Compare(a.index, b.index) })
	for _, b := range to.skipped {
		if r.copyFromReplaced(ctx, f, b.blobUse) {
			r.report.Warnings = append(r.report.Warnings,
				fmt.Sprintf("the %s is damaged or missing in the backup, and was copied from the old data", b))
			f.checkCopied(ctx, b)
			continue
		}

		m, err := c.Manifest(ctx, b.module)
		if err != nil {
			return err
		}
		name := fmt.Sprintf("%s (%s)", b, blobFile(b.ref.Digest))
		if m.Record.IsOwn() {
			r.report.DamagedPrivate = append(r.report.DamagedPrivate, name)
			r.report.withoutBlob = append(r.report.withoutBlob, b.module)
		} else {
			r.report.Damaged = append(r.report.Damaged, name)
		}
	}

	private := r.report.DamagedPrivate
	if all := slices.Concat(private, r.report.Damaged); r.isDrill && len(all) > 0 {
		return fmt.Errorf("%s damaged or missing, the first is the %s; to repair the backup, run modmirror backup --verify: %w",
			units.Count(len(all), "blob"), all[0], artifact.ErrVerification)
	}
	if len(private) > 0 {
		return r.acceptLoss(units.Count(len(private), "blob") + " of private versions")
	}
	return nil
}

// acceptLoss records the operator's reason for restoring without some blobs, or asks for one.
func (r *restore) acceptLoss(blobs string) error {
	if r.Reason != "" {
		r.report.audit = append(r.report.audit,
			r.Audit(catalog.ActionRestoreOlderHead, r.Reason+" (without "+blobs+")"))
		return nil
	}

	flags := "--force-older-head and --reason"
	if len(r.newerHeads) > 0 {
		flags += ", which also goes back to the backup's older tree head"
	}

	r.report.printDamaged(r.Log)
	return fmt.Errorf("the backup has lost %s, see above; copy each file from another backup or a node's disk into %s, "+
		"and run the command again, or accept the loss with %s: %w", blobs, r.Dir, flags, artifact.ErrVerification)
}

// printDamaged never shortens the list of private versions, because each needs the operator.
func (r RestoreReport) printDamaged(w io.Writer) {
	printSome(w, "warning", r.Warnings)
	printSome(w, "! damaged or missing in the backup, so it must come from its upstream again", r.Damaged)
	if len(r.Damaged) > 0 {
		fmt.Fprintln(w, "if no upstream has such a version, run modmirror import with another backup")
	}

	for _, name := range r.DamagedPrivate {
		fmt.Fprintf(w, "! damaged or missing in the backup, which may have had the last copy: %s\n", name)
	}
	if len(r.DamagedPrivate) > 0 {
		fmt.Fprintln(w, "a private version is fetched again if its source has it; an upload must be published again, with the same files")
	}
}
