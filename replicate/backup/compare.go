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
	tokens      *tokenFinder
	losses      *lossFinder
	unread      []string // describes the later data that cannot be read

	rejected    []string // the clusters against which an operator has decided
	laterBucket string   // the address of the continuous backup, according to later data

	hasEndOfBucket bool // the continuous backup that is restored was read to its end
	hasEndOfMirror bool // the replaced mirror continues the backup
	hasOtherMirror bool // the replaced mirror is another cluster, whose changes may not be in the bucket
}

// compare adds the changes of d. An error means that d cannot be read completely.
func (k *comparison) compare(ctx context.Context, d laterData) error {
	rel, rulesErr := k.relate(ctx, d)
	isRelated := rel.Theirs.IsRelated(rel.Ours)

	// A history that the operator has given up may be a test, which has revoked tokens at will.
	k.rejected = slices.Concat(k.rejected, rel.Ours.Rejected, rel.Theirs.Rejected)
	isRejected := rel.Theirs.Cluster != rel.Ours.Cluster && slices.Contains(k.rejected, rel.Theirs.Cluster)
	if isRejected && d.origin == otherNode {
		return nil
	}

	if isRelated && !rel.Precedes {
		rulesErr = errors.Join(rulesErr, k.revocations.add(ctx, d, rel))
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
		k.hasOtherMirror = rel.Theirs.Cluster != rel.Ours.Cluster
	case laterBackup:
		k.hasEndOfBucket = k.restore.report.Continuous != nil && rel.IsComplete
	}

	// The node takes the rules of its bucket when it starts.
	isLater := rel.Continues || d.origin != earlierData && !rel.Precedes
	isRepeated := d.origin == replacedData && k.restore.report.Repeated != nil && !k.restore.goesBack()
	if isLater && !isRepeated && d.origin != liveBucket {
		k.restore.listUndoneRules(ctx, d, rel)
	}

	if k.restore.isDrill {
		return rulesErr
	}
	err := cmp.Or(k.losses.compare(ctx, d, rel), k.tokens.add(ctx, d, rel), rulesErr)
	if d.origin == replacedData {
		k.hasEndOfMirror = rel.Continues && err == nil
	}
	if d.isDataDir() && isRelated && err == nil && !d.isDamaged {
		dir := k.losses.dataDir(d.name)
		dir.isChecked, dir.resetNodes = true, subdirsWith(d.name, resetPrefix)
	}
	return err
}

// relate returns as much of the relation as d allows. Its error says what is unreadable.
func (k *comparison) relate(ctx context.Context, d laterData) (rel history.Found, err error) {
	last, _ := d.LastAudit(ctx, catalog.AuditFilter{}) // if that is damaged, all tokens are compared
	asOf := slices.MinFunc([]time.Time{last.Time, k.now}, time.Time.Compare)

	if rel.Ours, err = history.Read(ctx, k.restored.Reader, asOf); err != nil {
		return rel, err
	}
	rel.Theirs, err = history.Read(ctx, d.Reader, asOf)

	if rel.Theirs.Cluster == rel.Ours.Cluster {
		isAhead := rel.Theirs.Index >= rel.Ours.Index
		rel.Continues = isAhead && !hasLostChanges(ctx, d.Reader, k.restored.Reader)
		rel.Precedes = !isAhead && !hasLostChanges(ctx, k.restored.Reader, d.Reader)
	}
	rel.IsComplete = rel.Continues && err == nil && !d.isDamaged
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
