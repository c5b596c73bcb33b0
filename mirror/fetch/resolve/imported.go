package resolve

import (
	"context"
	"time"

	"modmirror/mirror/artifact"
)

// ImportListing stores the list and @latest that another mirror had at a time. Either may be nil.
// Newer answers in the catalog stay. A module without a stored version gets no listing.
func (r *Resolver) ImportListing(ctx context.Context, path string, list, latest []byte, at time.Time) error {
	if first, err := r.Index.FirstVersion(ctx, path); first == "" && (err == nil || artifact.IsAbsent(err)) {
		return nil
	}
	known, err := r.Index.Listing(ctx, path)
	if err != nil && !artifact.IsAbsent(err) {
		return err
	}
	l, at := artifact.Listing{Path: path}, at.UTC().Truncate(time.Second)
	if list != nil && !at.Before(known.Listed) {
		l.Versions, l.Listed = forCatalog(artifact.ParseList(list, path)), at
	}
	if latest != nil && !at.Before(known.Latested) {
		if l.Latest, err = parseResolved(latest, path); err != nil {
			return err
		}
		l.Latested = at
	}
	if l.Listed.IsZero() && l.Latested.IsZero() {
		return nil
	}
	defer r.UpdateLists(ctx, path)
	return r.Index.PublishListing(ctx, l)
}
