package backup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/replicate/catalog"
)

// refuseRollback returns an error if the restore would roll a checksum database back to an older
// tree head or lose evidence of a fork. The operator can override this by giving a reason, which is
// recorded in the audit log. Without a reason, it first tries to keep each [newerHead]. Damage in
// the old data needs no reason, because a restore is its remedy.
func (r *restore) refuseRollback(ctx context.Context, c *checkedCatalog, note restoreNote) error {
	var rollbacks, byDamage []string
	if note.ReadError != "" {
		byDamage = append(byDamage, "the tree heads of the existing mirror are unknown: "+note.ReadError)
	}
	for _, old := range note.Heads {
		why, err := c.whyBehind(ctx, old)
		if err != nil {
			return err
		}

		if r.Reason == "" && c.canAdvanceTo(ctx, old) {
			head, err := r.proveNewerHead(ctx, c, note, old.Name)
			if err == nil {
				r.newerHeads = append(r.newerHeads, head)
				continue
			}
			if errors.Is(err, errContradicts) {
				return fmt.Errorf("%s: %w: the history has forked: %w", old.Name, err, artifact.ErrVerification)
			}
			byDamage = append(byDamage, why+", and the newer head cannot be kept: "+err.Error())
			continue
		}
		if why != "" {
			rollbacks = append(rollbacks, why)
		}
	}

	lostForks, err := c.unknownForks(ctx, note.Forks)
	if err != nil {
		return err
	}
	rollbacks = append(rollbacks, lostForks...)

	if len(rollbacks) > 0 && r.Reason == "" {
		return fmt.Errorf("the backup is older than this mirror: a tree head would go back (%s). Use a newer backup, "+
			"or override with --force-older-head --reason TEXT: %w",
			strings.Join(rollbacks, "; "), artifact.ErrVerification)
	}

	r.report.Older = slices.Concat(rollbacks, byDamage)
	if len(r.report.Older) > 0 {
		reason := cmp.Or(r.Reason, "the old data is damaged") + " (" + strings.Join(r.report.Older, "; ") + ")"
		r.report.audit = append(r.report.audit,
			r.Audit(catalog.ActionRestoreOlderHead, printable.Truncate(reason, catalog.MaxAuditReason/2)))
	}
	return ctx.Err()
}

// whyBehind explains why restoring c would roll back the existing mirror's tree head, or returns ""
// if it would not. The restore is safe if c contains that exact head, because all of c's heads are
// proven consistent with each other. A larger tree is not enough, since it could belong to a fork.
func (c *checkedCatalog) whyBehind(ctx context.Context, old Database) (why string, err error) {
	if old.Size == 0 {
		return "", nil
	}

	newest, err := headOf(ctx, c.Catalog, old.Name, math.MaxInt64)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Sprintf("%s from %d records to none", old.Name, old.Size), nil
	}
	if err != nil {
		return "", err
	}
	if newest.N < old.Size {
		return fmt.Sprintf("%s from %d records to %d", old.Name, old.Size, newest.N), nil
	}

	atOldSize, err := headOf(ctx, c.Catalog, old.Name, old.Size+1)
	switch {
	case errors.Is(err, fs.ErrNotExist) || err == nil && atOldSize.N != old.Size:
		return fmt.Sprintf("%s from %d records to %d, with no proof that the trees are consistent",
			old.Name, old.Size, newest.N), nil
	case err != nil:
		return "", err
	case atOldSize.Hash.String() != old.Root:
		return "", fmt.Errorf("%s has signed two trees of %d records, "+
			"with the root %s in the existing mirror and %s in the backup: "+
			"the history has forked: %w",
			old.Name, old.Size, old.Root, atOldSize.Hash, artifact.ErrVerification)
	}
	return "", nil
}

// unknownForks returns a message for each of the given forks that is not recorded in c.
func (c *checkedCatalog) unknownForks(ctx context.Context, forks []artifact.Fork) (messages []string, err error) {
	var known []artifact.Fork
	for _, acked := range []bool{false, true} {
		some, err := c.Forks(ctx, acked)
		if err != nil {
			return nil, err
		}
		known = append(known, some...)
	}

	for _, f := range forks {
		same := func(k artifact.Fork) bool {
			return k.Database == f.Database && bytes.Equal(k.A, f.A) && bytes.Equal(k.B, f.B)
		}
		if !slices.ContainsFunc(known, same) {
			messages = append(messages, fmt.Sprintf("%s is frozen because it signed two histories, "+
				"and the backup does not know that", f.Database))
		}
	}
	return messages, nil
}

// headsIn returns the newest tree heads and the unacknowledged forks of a stopped mirror.
func headsIn(ctx context.Context, dir string) (heads []Database, forks []artifact.Fork, err error) {
	c, err := OpenCatalog(dir)
	if err != nil {
		return nil, nil, err
	}
	heads, err = databasesOf(ctx, c)
	if err == nil {
		const acked = false
		forks, err = c.Forks(ctx, acked)
	}
	return heads, forks, errors.Join(err, c.Close())
}
