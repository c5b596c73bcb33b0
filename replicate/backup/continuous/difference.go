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
	// younger is true if the clusters have a common ancestor and this one was restored or recovered
	// more recently than the bucket's owner.
	younger bool
	revoked []catalog.Token
	removed []artifact.Removal
	blocked []artifact.Block
	policy  artifact.Policy
}

const maxListed = 20

// summary describes the missing versions and tokens, or returns "" if there are none. The text
// contains no module paths.
func (d Difference) summary() string {
	var parts []string
	if d.Unknown != "" {
		parts = append(parts, "its catalog is damaged, so they cannot be listed")
	}
	if d.Versions > 0 {
		parts = append(parts, artifact.Count(d.Versions, "version"))
	}
	if len(d.Tokens) > 0 {
		parts = append(parts, artifact.Count(len(d.Tokens), "new token"))
	}
	return strings.Join(parts, ", ")
}

// compare downloads the newest catalog in the bucket, and compares it with that of the cluster.
func (w *Writer) compare(ctx context.Context, t tip) (Difference, error) {
	c := w.config
	d := Difference{Bucket: c.Bucket.String(), Owner: t.owner}
	if t.intact != nil {
		if err := c.Space.Err(t.intact.Base.Size); err != nil {
			return d, fmt.Errorf("compare the catalog with that in the bucket: %w", err)
		}
	}

	dir, err := os.MkdirTemp(filepath.Join(c.Blobs.Dir(), "tmp"), "compare-")
	if err != nil {
		return d, err
	}
	defer os.RemoveAll(dir)

	path := filepath.Join(dir, catalog.Name)
	moment, err := WriteCatalog(ctx, c.Bucket, time.Time{}, path)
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

	d.Moment = moment.Time
	ours := c.Replica.Catalog.Reader
	err = errors.Join(
		d.addRules(ctx, ours, theirs.Reader),
		d.addVersions(ctx, ours, theirs.Reader),
		d.addFork(ctx, ours, theirs.Reader),
	)
	return d, err
}

func (d *Difference) addFork(ctx context.Context, ours, theirs *catalog.Reader) error {
	names, errNames := theirs.Own().Names(ctx)
	st, err := ours.Own().State(ctx)
	if err := cmp.Or(errNames, err); err != nil {
		return err
	}

	for _, n := range names {
		size := min(st.Size, n.Tree.N)
		if n.Retired || size == 0 {
			continue
		}
		a, errOurs := ours.LogRoot(ctx, size)
		b, errTheirs := theirs.LogRoot(ctx, size)
		if err := cmp.Or(errOurs, errTheirs); err != nil {
			return err
		}
		d.Forked = d.Forked || a != b
	}
	return nil
}

func (d *Difference) addRules(ctx context.Context, ours, theirs *catalog.Reader) error {
	we, errOurs := ours.Own().State(ctx)
	they, errTheirs := theirs.Own().State(ctx)
	last, errAudit := lastAudit(ctx, theirs)
	related, errPast := ours.SharesPast(ctx, theirs)
	if err := cmp.Or(errOurs, errTheirs, errAudit, errPast); err != nil {
		return err
	}

	d.related = related
	d.younger = related && we.Refounded.After(they.Refounded)
	// Changes to tokens, removals and the policy are audited. If we have the bucket's latest audit
	// entry, we have missed none of them.
	if has, _, err := last.isIn(ctx, ours); has || err != nil {
		return err
	}

	// A token that is missing from the bucket's catalog counts as revoked, but only if it was
	// created before the two histories diverged. Work out when that was.
	parted := d.Moment
	began := slices.MaxFunc([]time.Time{we.Refounded, they.Refounded}, time.Time.Compare)
	if we.Cluster != they.Cluster && !began.IsZero() && began.Before(parted) {
		parted = began
	}
	return errors.Join(d.addTokens(ctx, ours, theirs, parted), d.addRefusals(ctx, ours, theirs))
}

func (d *Difference) addTokens(ctx context.Context, ours, theirs *catalog.Reader, parted time.Time) error {
	now, unmatched := time.Now(), map[string]catalog.Token{}
	if err := theirs.EachToken(ctx, func(t catalog.Token) { unmatched[string(t.Hash[:])] = t }); err != nil {
		return err
	}

	err := ours.EachToken(ctx, func(t catalog.Token) {
		there, known := unmatched[string(t.Hash[:])]
		if ended := !known || isCurtailed(t, there); ended && !t.Expired(now) && !t.Created.After(parted) {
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

// isCurtailed reports whether the bucket's catalog has rotated the token or reduced its rights. No
// command can replay such a change, so the caller revokes the token instead.
func isCurtailed(ours, theirs catalog.Token) bool {
	rotated := ours.Kind == catalog.CI && theirs.Kind == catalog.Rotated
	return rotated || ours.Admin && !theirs.Admin || !slices.Equal(ours.Read, theirs.Read)
}

// addRefusals records in d the version removals, malware blocks and policy update that are in the
// bucket's catalog but not in ours.
func (d *Difference) addRefusals(ctx context.Context, ours, theirs *catalog.Reader) error {
	removals, errRemovals := theirs.Retention().Removals(ctx)
	blocks, errBlocks := theirs.Blocks().All(ctx)
	kept, errKept := ours.Blocks().All(ctx)
	later, errLater := theirs.Policies().Policy(ctx, 0)
	current, errCurrent := ours.Policies().Policy(ctx, 0)
	if err := cmp.Or(errRemovals, errBlocks, errKept, errLater, errCurrent); err != nil {
		return err
	}

	for _, r := range removals {
		if ours.Retention().CheckRemoved(ctx, r.Module) == nil {
			d.removed = append(d.removed, r)
			d.Removed = append(d.Removed, r.Module.String())
		}
	}

	for _, b := range blocks {
		if !slices.ContainsFunc(kept, func(k artifact.Block) bool { return k.Module == b.Module }) {
			b.Stored = false
			d.blocked = append(d.blocked, b)
			d.Blocked = append(d.Blocked, b.Module.String())
		}
	}

	if later.Text != current.Text && later.Time.After(current.Time) {
		d.policy, d.Policy = later, later.Version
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

// takeRestrictions applies the token revocations, version removals, malware blocks and policy
// listed in d to this cluster.
func (w *Writer) takeRestrictions(ctx context.Context, d Difference) error {
	replica, by := w.config.Replica, "the backup in the bucket"
	for _, t := range d.revoked {
		var err error
		if t.Owner == "" {
			err = replica.Tokens.RevokeToken(ctx, t.ID(), by)
		} else {
			err = replica.Tokens.RevokeOwned(ctx, t.Owner, t.ID(), by)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // revoking its parent may have revoked it already
			return err
		}
	}

	for _, r := range d.removed {
		if _, err := replica.Retention.Remove(ctx, r); err != nil {
			return err
		}
	}

	for _, b := range d.blocked {
		if err := replica.Blocks.Block(ctx, b); err != nil {
			return err
		}
	}

	if err := w.takePolicy(ctx, d.policy); err != nil {
		return err
	}

	if len(d.revoked)+len(d.removed)+len(d.blocked) > 0 || d.Policy > 0 {
		w.config.Log.Warn("the bucket is newer than this cluster's data: its revocations, removals and policy are in force again",
			"bucket", d.Bucket, "revoked", len(d.revoked), "removed", len(d.removed), "blocked", len(d.blocked), "policy", d.Policy)
	}
	return nil
}

func (w *Writer) takePolicy(ctx context.Context, p artifact.Policy) error {
	policies := w.config.Replica.Policies
	current, err := policies.Policy(ctx, 0)
	if err != nil || p.Version == 0 {
		return err
	}

	c := catalog.PolicyCommand{Version: current.Version + 1, By: p.By, Text: p.Text}
	for _, rule := range p.Rules {
		c.Keys = append(c.Keys, rule.Key)
	}
	return policies.Apply(ctx, c)
}
