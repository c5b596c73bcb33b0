package resolve

import (
	"cmp"
	"context"
	"slices"
	"time"

	"modmirror/mirror/artifact"
)

// Only git shows that a tag is gone (withdrawn.go), or that a path is a package of its parent module
// (nested.go). This file passes both facts on to followers and offline mirrors.

// WithNotes adds the [artifact.ListNotes] to a list. A module that has ever had notes keeps them,
// even if they are empty, so that an incremental export carries their end too.
func (r *Resolver) WithNotes(ctx context.Context, path string, list *Answer) *Answer {
	if !r.Source(path).HasFacts {
		return list
	}

	q := r.markQuestion(path)
	_, hadMark := r.responses.last(ctx, q.op, q.module)
	withdrawn, _ := r.Index.Response(ctx, withdrawnID(path, 0)) // after an error, the next list has the notes
	if !hadMark && withdrawn.At.IsZero() {
		return list
	}

	notes := artifact.ListNotes{Untagged: r.withdrawals.committed(ctx, path), IsPackage: r.packageError(ctx, path) != nil}
	return NewAnswer(slices.Concat(list.Body, []byte(notes.String()))).As(list.Staleness)
}

// ImportDeletedTags withdraws versions at an offline mirror, until their module's next list has them.
func (r *Resolver) ImportDeletedTags(ctx context.Context, path string, versions []string) error {
	if len(versions) == 0 || r.Source(path).CanBeAsked || !r.Source(path).HasFacts {
		return nil
	}

	// A version in the last list never counts as withdrawn.
	l, err := r.Index.Listing(ctx, path)
	if err != nil && !artifact.IsAbsent(err) {
		return err
	}
	kept := slices.DeleteFunc(slices.Clone(l.Versions), func(v string) bool { return slices.Contains(versions, v) })
	list := append(artifact.FormatList(kept), artifact.ListNotes{Untagged: versions}.String()...)
	return r.ImportListing(ctx, path, list, nil, cmp.Or(l.Listed, time.Unix(1, 0)))
}

// adoptNotes stores the notes in another mirror's list. A listed version is no longer withdrawn.
func (r *Resolver) adoptNotes(ctx context.Context, path string, notes artifact.ListNotes, listed []string) error {
	if !r.Source(path).HasFacts {
		return nil
	}

	if notes.IsPackage && r.packageError(ctx, path) == nil {
		r.MarkPackage(ctx, path, PackageCodes(artifact.ErrPackageOfParent))
	}
	return r.withdrawals.commit(ctx, path, notes.Untagged, listed)
}
