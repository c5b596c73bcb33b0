package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
)

// probeTimeout limits how long an unreachable bucket delays a restore from another source.
const probeTimeout = 5 * time.Second

// findNewer compares the catalog c with the continuous backup that it names. It tells the operator
// of a newer one at once, before the restore moves or copies any data. If the restored node
// could not catch up with that one, the operator must have asked for older data.
func (r *restore) findNewer(ctx context.Context, c *checkedCatalog, work string) (err error) {
	r.report.LiveBucket, err = c.BucketAddress(ctx)
	if err != nil || r.report.LiveBucket == "" || r.isDrill {
		return err
	}

	d, err := r.compareWithBucket(ctx, c, work)
	if err != nil {
		r.liveBucketErr = err
		d = continuous.Difference{Bucket: r.report.LiveBucket, Unknown: err.Error()}
	}

	wantsOlder := r.Generation != "" || r.Reason != ""
	if d.Versions+len(d.Tokens) > 0 && !wantsOlder {
		return fmt.Errorf("it is not the newest source: %s, as of %s, also has %s; run modmirror restore %[1]s instead, "+
			"or choose the older data with --generation, or with --force-older-head --reason TEXT: %[4]w",
			printable.Text(d.Bucket), formatMoment(d.Moment), d.Summary(), artifact.ErrVerification)
	}
	if d.Summary() != "" {
		r.report.Newer = &d
		r.report.printNewer(r.Log)
	}
	if r.Reason != "" && d.Unknown == "" && d.Summary() != "" {
		r.report.audit = append(r.report.audit,
			r.Audit(catalog.ActionRestoreOlderHead, r.Reason+" (without "+d.Summary()+")"))
	}
	return ctx.Err()
}

func (r *restore) compareWithBucket(ctx context.Context, c *checkedCatalog, work string) (continuous.Difference, error) {
	store, err := r.openContinuous(ctx, r.report.LiveBucket)
	if err != nil {
		return continuous.Difference{}, err
	}
	return continuous.Compare(ctx, c.Reader, store, r.OpenBucket, work)
}

// openContinuous opens the continuous backup at an address that a catalog names.
func (r *restore) openContinuous(ctx context.Context, address string) (bucket.Store, error) {
	if r.OpenBucket == nil {
		return nil, errors.ErrUnsupported
	}
	store, err := r.OpenBucket(address)
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	if exists, err := continuous.Exists(ctx, store); err != nil {
		return nil, err
	} else if !exists {
		return nil, fmt.Errorf("it has no backup: %w", fs.ErrNotExist)
	}
	return store, nil
}

func (r RestoreReport) printNewer(w io.Writer) {
	d := r.Newer
	if d == nil {
		return
	}

	address := printable.Text(d.Bucket)
	if d.Unknown != "" {
		fmt.Fprintf(w, "! not checked: whether %s is newer than this backup: %s\n", address, printable.Text(d.Unknown))
		PrintLiveBucket(w, address)
		return
	}

	fmt.Fprintf(w, "! this backup is not the newest source: %s, as of %s, also has %s\n"+
		"  to lose nothing, run modmirror restore %[1]s --replace instead\n"+
		"  a node with --bucket %[1]s adopts the revocations, removals and policy, "+
		"and writes no backup while it lacks versions or tokens\n", address, formatMoment(d.Moment), d.Summary())
	printSome(w, "! revoked after this backup", d.Revoked)
	printSome(w, "! removed after this backup", d.Removed)
}
