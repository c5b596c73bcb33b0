package continuous

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/units"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// This file compares a cluster's catalog ("ours") with the newest one in the bucket ("theirs").
// They differ if, for example, the cluster was restored from last week's backup.
//
// Missed changes fall into two groups. Restrictions (token revocations, removals, malware blocks
// and the policy) can be committed again, so that old data does not bring back a revoked token. New
// versions and tokens are only reported, for the operator to decide. See takeover.go.

// Difference lists the changes that are in the bucket's catalog but not in the cluster's. It may
// contain private module paths.
type Difference struct {
	Bucket string    `json:"bucket"`
	Owner  string    `json:"owner"`           // id of the cluster that wrote last
	Moment time.Time `json:"moment,omitzero"` // the time of the last change in the bucket
	// Unknown, if not empty, explains why the catalog in the bucket could not be read. In that
	// case, the lists below are empty.
	Unknown string `json:"unknown,omitempty"`

	Revoked  []string `json:"revoked,omitempty"` // names or owners of revoked tokens
	Removed  []string `json:"removed,omitempty"`
	Blocked  []string `json:"blocked,omitempty"`
	Policy   int64    `json:"policy,omitzero"`  // version of the bucket's policy, if it is newer
	Tokens   []string `json:"tokens,omitempty"` // new CI tokens
	Versions int      `json:"versions"`         // number of missing module versions
	Some     []string `json:"some,omitempty"`   // the first maxListed missing versions
	Forked   bool     `json:"forked,omitempty"` // the two clusters' own logs have diverged

	related bool // the two clusters have a common ancestor
	// restoredAfterOwner is true if the clusters have a common ancestor and this one was restored
	// or recovered more recently than the bucket's owner.
	restoredAfterOwner bool
	founded            time.Time // when the owner was restored or recovered
	// oursRestricts is true if a restore of the bucket would undo a restriction of this cluster.
	oursRestricts bool

	// These fields hold the data needed to commit the changes in Revoked, Removed, Blocked and
	// Policy.
	revoked []catalog.Token
	removed []artifact.Removal
	blocked []artifact.Block
	policy  artifact.Policy
}

const (
	maxListed    = 20 // maximum length of Difference.Some
	latestPolicy = 0  // the version number that selects a catalog's current policy
)

// summary describes the missing versions and tokens, or returns "" if there are none. The text
// contains no module paths.
func (d Difference) summary() string {
	var parts []string
	if d.Unknown != "" {
		parts = append(parts, "its catalog is unreadable, so they cannot be listed")
	}
	if d.Versions > 0 {
		parts = append(parts, units.Count(d.Versions, "version"))
	}
	if len(d.Tokens) > 0 {
		parts = append(parts, units.Count(len(d.Tokens), "new token"))
	}
	return strings.Join(parts, ", ")
}

// restricts reports whether the bucket has restrictions that the cluster lacks.
func (d Difference) restricts() bool {
	return len(d.Revoked)+len(d.Removed)+len(d.Blocked) > 0 || d.Policy > 0
}

// Changes counts all changes in d, or returns "" if there are none.
func (d Difference) Changes() string {
	var parts []string
	count := func(n int, noun string) {
		if n > 0 {
			parts = append(parts, units.Count(n, noun))
		}
	}

	count(len(d.Revoked), "revocation")
	count(len(d.Removed), "removal")
	count(len(d.Blocked), "malware block")
	if d.Policy > 0 {
		parts = append(parts, "a newer policy")
	}
	if rest := d.summary(); rest != "" {
		parts = append(parts, rest)
	}
	return strings.Join(parts, ", ")
}

// compare downloads the newest catalog in the bucket, and compares it with the cluster's catalog.
func (w *Writer) compare(ctx context.Context, t tip) (Difference, error) {
	c := w.config
	d := Difference{Bucket: c.Bucket.String(), Owner: t.owner}
	if t.lastIntact != nil {
		if err := c.Space.Err(t.lastIntact.Base.Size); err != nil {
			return d, fmt.Errorf("compare the catalog with that in the bucket: %w", err)
		}
	}

	d, err := Compare(ctx, c.Replica.Catalog.Reader, c.Bucket, c.Open, filepath.Join(c.Blobs.Dir(), "tmp"))
	d.Owner = cmp.Or(d.Owner, t.owner)
	return d, err
}

// Compare returns the changes that a continuous backup has and ours lacks. If the backup has moved
// from store, it reads the newest address. It downloads the catalog to a directory below temp.
func Compare(ctx context.Context, ours *catalog.Reader, store bucket.Store, open Opener,
	temp string) (d Difference, err error) {
	first := store.String()
	store, d.Bucket, err = Newest(ctx, store, open)
	if err != nil && d.Bucket != first && ctx.Err() == nil {
		d.Unknown = err.Error()
		return d, nil
	} else if err != nil {
		return d, err
	}

	dir, err := os.MkdirTemp(temp, "compare-")
	if err != nil {
		return d, err
	}
	defer os.RemoveAll(dir)

	path := filepath.Join(dir, catalog.Name)
	moment, err := WriteCatalog(ctx, store, time.Time{}, path)
	if isLost(err) {
		d.Unknown = err.Error()
		return d, nil
	} else if err != nil {
		return d, err
	}
	theirs, err := replicate.OpenCatalogFile(path)
	if err != nil {
		return d, err
	}
	defer theirs.Close() // opened read-only, so the error can be ignored

	d.Moment, d.Owner = moment.Time, moment.Point.Cluster
	err = errors.Join(
		d.addRules(ctx, ours, theirs.Reader),
		d.addVersions(ctx, ours, theirs.Reader),
		d.addFork(ctx, ours, theirs.Reader),
		d.addOurRestrictions(ctx, ours, theirs.Reader),
	)
	return d, err
}

// addFork sets d.Forked if the two clusters' own logs (their transparency logs of private versions)
// have different root hashes at the same size.
func (d *Difference) addFork(ctx context.Context, ours, theirs *catalog.Reader) error {
	names, err := theirs.Own().Names(ctx)
	if err != nil {
		return err
	}
	ourLog, err := ours.Own().State(ctx)
	if err != nil {
		return err
	}

	for _, name := range names {
		size := min(ourLog.Size, name.Tree.N)
		if name.Retired || size == 0 {
			continue
		}
		ourRoot, err := ours.LogRoot(ctx, size)
		if err != nil {
			return err
		}
		theirRoot, err := theirs.LogRoot(ctx, size)
		if err != nil {
			return err
		}
		if ourRoot != theirRoot {
			d.Forked = true
		}
	}
	return nil
}

// addRules records in d how the two clusters are related, and how their tokens, removals, blocks
// and policies differ.
func (d *Difference) addRules(ctx context.Context, ours, theirs *catalog.Reader) error {
	ourState, err := ours.Own().State(ctx)
	if err != nil {
		return err
	}
	theirState, err := theirs.Own().State(ctx)
	if err != nil {
		return err
	}
	theirLastAudit, err := lastAudit(ctx, theirs)
	if err != nil {
		return err
	}
	related, err := ours.SharesAncestor(ctx, theirs)
	if err != nil {
		return err
	}

	d.related, d.founded = related, theirState.Refounded
	d.restoredAfterOwner = related && ourState.Refounded.After(theirState.Refounded)
	// Changes to tokens, removals and the policy are audited. If we have the bucket's latest audit
	// entry, we have missed none of them.
	if has, _, err := theirLastAudit.isIn(ctx, ours); has || err != nil {
		return err
	}

	// A token that is missing from the bucket's catalog counts as revoked, but only if it was
	// created before the two histories diverged. Work out when that was.
	divergedAt := d.Moment
	restoredAt := slices.MaxFunc([]time.Time{ourState.Refounded, theirState.Refounded}, time.Time.Compare)
	if ourState.Cluster != theirState.Cluster && !restoredAt.IsZero() && restoredAt.Before(divergedAt) {
		divergedAt = restoredAt
	}
	return errors.Join(d.addTokens(ctx, ours, theirs, divergedAt), d.addRemovalsBlocksAndPolicy(ctx, ours, theirs))
}

// addTokens records in d the tokens that the bucket's catalog has revoked, and its new CI tokens.
// Our tokens created after divergedAt are skipped, since the other catalog never had them.
func (d *Difference) addTokens(ctx context.Context, ours, theirs *catalog.Reader, divergedAt time.Time) error {
	now, unmatched := time.Now(), map[string]catalog.Token{}
	if err := theirs.EachToken(ctx, func(t catalog.Token) { unmatched[string(t.Hash[:])] = t }); err != nil {
		return err
	}

	err := ours.EachToken(ctx, func(t catalog.Token) {
		theirToken, known := unmatched[string(t.Hash[:])]
		isRevoked := !known || isRotatedOrRestricted(t, theirToken)
		if isRevoked && !t.Expired(now) && !t.Created.After(divergedAt) {
			d.revoked = append(d.revoked, t)
			d.Revoked = append(d.Revoked, cmp.Or(t.Name, t.Owner))
		}
		delete(unmatched, string(t.Hash[:]))
	})

	for _, t := range unmatched {
		if t.Kind == catalog.CI && !t.Expired(now) {
			d.Tokens = append(d.Tokens, t.Name)
		}
	}
	slices.Sort(d.Tokens)
	return err
}

// addOurRestrictions sets d.oursRestricts. A cluster can make restrictions before it learns that it
// is outdated, for example while the bucket is down.
func (d *Difference) addOurRestrictions(ctx context.Context, ours, theirs *catalog.Reader) error {
	sharedUntil, hasRevoked, err := compareAudits(ctx, ours, theirs)
	if err != nil {
		return err
	}

	var undone Difference
	err = undone.addRemovalsBlocksAndPolicy(ctx, theirs, ours)
	if hasRevoked {
		err = errors.Join(err, undone.addTokens(ctx, theirs, ours, d.Moment))
	}

	// A later CI token is new in the bucket, and an earlier removal was lifted there.
	revoked := slices.DeleteFunc(undone.revoked, func(t catalog.Token) bool {
		return t.Kind == catalog.CI && t.Created.After(sharedUntil)
	})
	removed := slices.DeleteFunc(undone.removed, func(r artifact.Removal) bool { return r.Time.Before(sharedUntil) })
	d.oursRestricts = len(revoked)+len(removed) > 0 || undone.Policy > 0

	for _, t := range revoked {
		d.Tokens = slices.DeleteFunc(d.Tokens, func(name string) bool { return name == t.Name })
	}
	return err
}

// compareAudits returns the time of the last audit row that both catalogs have, and whether a user
// of ours has revoked or rotated a token since.
func compareAudits(ctx context.Context, ours, theirs *catalog.Reader) (shared time.Time, revoked bool, err error) {
	ourRows, ourErr := ours.SearchAudits(ctx, catalog.AuditFilter{})
	if len(ourRows) == 0 {
		return shared, false, ourErr
	}
	theirRows, theirErr := theirs.SearchAudits(ctx, catalog.AuditFilter{After: ourRows[0].Number - 1, Forward: true})

	isTheirs := map[auditMark]bool{}
	for _, a := range theirRows {
		isTheirs[*markOf(a)] = true
	}

	for _, a := range ourRows {
		if !isTheirs[*markOf(a)] {
			endsToken := catalog.EndsToken(a.Action)
			revoked = revoked || endsToken && a.Actor != bucketActor
		} else if !a.Time.Before(shared) {
			shared, revoked = a.Time, false
		}
	}
	return shared, revoked, errors.Join(ourErr, theirErr)
}

// isRotatedOrRestricted reports whether the bucket's catalog has rotated the token or reduced its
// rights. No Raft command can copy such a change to our catalog, so the caller revokes the token
// instead.
func isRotatedOrRestricted(ours, theirs catalog.Token) bool {
	rotated := ours.Kind == catalog.CI && theirs.Kind == catalog.Rotated
	samePatterns := slices.Equal(ours.Read, theirs.Read) && slices.Equal(ours.Publish, theirs.Publish)
	return rotated || ours.Admin && !theirs.Admin || !samePatterns
}

// addRemovalsBlocksAndPolicy records in d the version removals, malware blocks and policy update
// that are in the bucket's catalog but not in ours.
func (d *Difference) addRemovalsBlocksAndPolicy(ctx context.Context, ours, theirs *catalog.Reader) error {
	removals, err := theirs.Retention().Removals(ctx)
	if err != nil {
		return err
	}
	theirBlocks, err := theirs.Blocks().All(ctx)
	if err != nil {
		return err
	}
	ourBlocks, err := ours.Blocks().All(ctx)
	if err != nil {
		return err
	}
	theirPolicy, err := theirs.Policies().Policy(ctx, latestPolicy)
	if err != nil {
		return err
	}
	ourPolicy, err := ours.Policies().Policy(ctx, latestPolicy)
	if err != nil {
		return err
	}

	for _, r := range removals {
		if ours.Retention().CheckRemoved(ctx, r.Module) == nil {
			d.removed = append(d.removed, r)
			d.Removed = append(d.Removed, r.Module.String())
		}
	}

	for _, b := range theirBlocks {
		if !slices.ContainsFunc(ourBlocks, func(k artifact.Block) bool { return k.Module == b.Module }) {
			b.Stored = false // computed by each catalog on reading, so not part of the block
			d.blocked = append(d.blocked, b)
			d.Blocked = append(d.Blocked, b.Module.String())
		}
	}

	if theirPolicy.Text != ourPolicy.Text && theirPolicy.Time.After(ourPolicy.Time) {
		d.policy, d.Policy = theirPolicy, theirPolicy.Version
	}
	return nil
}

// addVersions counts the versions in the bucket's catalog that this cluster lacks, or whose zip it
// has never stored.
func (d *Difference) addVersions(ctx context.Context, ours, theirs *catalog.Reader) error {
	for m, err := range theirs.Manifests(ctx) {
		if err != nil {
			return err
		}
		have, err := ours.Manifest(ctx, m.Module)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err == nil && (m.Zip.IsZero() || !have.Zip.IsZero()) {
			continue
		}
		if dropped, _, err := ours.Retention().LastDrop(ctx, m.Module); err != nil {
			return err
		} else if dropped > 0 {
			continue
		}

		d.Versions++
		if len(d.Some) < maxListed {
			d.Some = append(d.Some, m.Module.String())
		}
	}
	return nil
}
