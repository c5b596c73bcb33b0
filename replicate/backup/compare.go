package backup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
	"modmirror/replicate/history"
)

// comparison collects what later data has, and the restored catalog lacks.
type comparison struct {
	restore  *restore
	restored *checkedCatalog
	work     string // a directory for downloaded catalogs
	now      time.Time

	revocations *revocationFinder
	losses      *lossFinder
	unread      []string // describes the later data that cannot be read

	rejected    []string // the clusters against which an operator has decided
	laterBucket string   // the address of the continuous backup, according to later data

	hasEndOfBucket bool // the continuous backup that is restored was read to its end
	hasEndOfMirror bool // the replaced mirror continues the backup
	hasOtherMirror bool // the replaced mirror is another cluster, whose changes may not be in the bucket
}

// A relation describes how later data is related to the restored catalog.
type relation struct {
	ours, theirs history.State
	continues    bool // it is the restored state, or a later one of the same history
	precedes     bool // it is an earlier state of the same history
	isComplete   bool // it continues, and all its tokens and rules are readable
}

// compare adds the changes of d. An error means that d cannot be read completely.
func (k *comparison) compare(ctx context.Context, d laterData) error {
	rel, rulesErr := k.relate(ctx, d)
	isRelated := rel.theirs.IsRelated(rel.ours)

	// A history that the operator has given up may be a test, which has revoked tokens at will.
	k.rejected = slices.Concat(k.rejected, rel.ours.Rejected, rel.theirs.Rejected)
	isRejected := rel.theirs.Cluster != rel.ours.Cluster && slices.Contains(k.rejected, rel.theirs.Cluster)
	if isRejected && d.origin == otherNode {
		return nil
	}

	if isRelated && !rel.precedes {
		rulesErr = errors.Join(rulesErr, k.revocations.compare(ctx, d, rel))
	}
	if d.origin == otherNode {
		return rulesErr
	}
	if isRelated && k.laterBucket == "" {
		k.laterBucket, _ = d.BucketAddress(ctx) // the search for orphaned zips reports the error
	}

	switch d.origin {
	case replacedData:
		k.restore.noteUnread("some of its tokens and rules", rulesErr)
		k.restore.repeatOldRules(ctx, k.restored, rel, k.now)
		k.hasOtherMirror = rel.theirs.Cluster != rel.ours.Cluster
	case laterBackup:
		k.hasEndOfBucket = k.restore.report.Continuous != nil && rel.isComplete
	}

	// The node takes the rules of its bucket when it starts.
	isLater := rel.continues || d.origin != earlierData && !rel.precedes
	isRepeated := d.origin == replacedData && k.restore.report.Repeated != nil && !k.restore.goesBack()
	if isLater && !isRepeated && d.origin != liveBucket {
		k.restore.listUndoneRules(ctx, k.restored, d.Catalog)
	}

	if k.restore.isDrill {
		return rulesErr
	}
	err := cmp.Or(k.losses.compare(ctx, d, rel), rulesErr)
	if d.origin == replacedData {
		k.hasEndOfMirror = rel.continues && err == nil
	}
	if d.isDataDir() && isRelated && err == nil && !d.isDamaged {
		dir := k.losses.dataDir(d.name)
		dir.isChecked, dir.resetNodes = true, subdirsWith(d.name, resetPrefix)
	}
	return err
}

// relate returns as much of the relation as d allows. Its error says what is unreadable.
func (k *comparison) relate(ctx context.Context, d laterData) (rel relation, err error) {
	// Tokens are compared as of d's last change, because a clock that is ahead would let a revoked
	// one pass as expired.
	last, _ := d.LastAudit(ctx, catalog.AuditFilter{}) // if that is damaged, all tokens are compared
	asOf := slices.MinFunc([]time.Time{last.Time, k.now}, time.Time.Compare)

	if rel.ours, err = history.Read(ctx, k.restored.Reader, asOf); err != nil {
		return rel, err
	}
	rel.theirs, err = history.Read(ctx, d.Reader, asOf)

	if rel.theirs.Cluster == rel.ours.Cluster {
		isAhead := rel.theirs.Index >= rel.ours.Index
		rel.continues = isAhead && !hasLostChanges(ctx, d.Reader, k.restored.Reader)
		rel.precedes = !isAhead && !hasLostChanges(ctx, k.restored.Reader, d.Reader)
	}
	rel.isComplete = rel.continues && err == nil && !d.isDamaged
	return rel, err
}

// hasLostChanges reports whether a catalog is proven to lack changes of an earlier state of its
// cluster, as after a rollback to a snapshot. Damage proves nothing.
func hasLostChanges(ctx context.Context, c, earlier *catalog.Reader) bool {
	point, pointErr := earlier.Point(ctx)
	audit, auditErr := continuous.LastAudit(ctx, earlier)
	if pointErr != nil || auditErr != nil {
		return false
	}

	isLost, err := lacksState(ctx, c, point, audit)
	return isLost && err == nil
}

// lacksState reports whether c lacks a change of the versions up to point, or the audit entry. Each
// revocation, removal and policy has such an entry. A nil entry is unknown.
func lacksState(ctx context.Context, c *catalog.Reader, point catalog.Point,
	audit *continuous.AuditFingerprint) (bool, error) {
	now, err := c.Point(ctx)
	if err != nil {
		return false, err
	}
	if now.Seq < point.Seq {
		return true, nil
	}

	root, rootErr := c.RootAt(ctx, point.Seq)
	hasAudit, isKnown, auditErr := audit.IsIn(ctx, c)
	return root != point.Root || isKnown && !hasAudit, errors.Join(rootErr, auditErr)
}

// knowsAllChanges reports whether no revocation, removal or policy can have escaped the comparison.
func (k *comparison) knowsAllChanges() bool {
	return k.restore.report.Repeated.isOldDataComplete() || k.hasEndOfBucket && !k.hasOtherMirror
}
