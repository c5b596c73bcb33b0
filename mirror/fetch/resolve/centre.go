package resolve

import (
	"cmp"
	"context"
	"io/fs"
	"path"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
)

// This file copies lists, @latest and "not found" answers between mirrors. An edge stores the
// answers of its centre in advance, so that while the centre is unreachable it can serve even
// modules that its own clients have not asked about before.

// AbsencesNear returns the "not found" answers that this node would give for the parent paths and
// subpaths of a module if its upstream were down. The go command probes such paths to find the
// module that provides a package. An empty version means that the path is not a module at all. The
// caller supplies the subpaths that have an [artifact.Listing] in the catalog, because the catalog
// records "not a module" as an empty listing.
func (r *Resolver) AbsencesNear(ctx context.Context, modulePath string, subpaths []string) (all []module.Version) {
	for parent := path.Dir(modulePath); parent != "."; parent = path.Dir(parent) {
		subpaths = append(subpaths, parent)
	}
	for _, p := range subpaths {
		if r.isListedAsNoModule(ctx, p) {
			all = append(all, module.Version{Path: p})
		}
	}

	for _, q := range r.responses.near(modulePath) {
		mv := q.module
		if mv.Version == "" || mv.Path == modulePath || r.isListedAsNoModule(ctx, mv.Path) {
			continue
		}
		if r.lastInfo(ctx, mv).notFound != nil && r.dirs.isOnSearchPath(ctx, mv) {
			all = append(all, mv)
		}
	}
	module.Sort(all)
	return all
}

// AdoptAbsence records that the centre reported mv as "not found"; see [Resolver.AbsencesNear].
func (r *Resolver) AdoptAbsence(ctx context.Context, mv module.Version) error {
	if mv.Version != "" {
		r.responses.noteNotFound(r.questionOf(artifact.OpQuery, mv), fs.ErrNotExist)
		return nil
	}

	at := r.expiredTime()
	return r.Index.PublishListing(ctx, artifact.Listing{Path: mv.Path, Listed: at, LatestAt: at})
}

// AdoptListing stores the centre's most recent version list and @latest response for a module.
// Either may be nil.
func (r *Resolver) AdoptListing(ctx context.Context, path string, list, latest []byte) error {
	return r.storeListing(ctx, path, parseList(path, list), latest, r.expiredTime())
}

// parseList parses a list from another mirror's message. Without a list, it returns nil.
func parseList(path string, body []byte) *artifact.Reply {
	if body == nil {
		return nil
	}

	notes, _ := artifact.ParseListNotes(body, path)
	return &artifact.Reply{Versions: artifact.ParseList(body, path), Notes: notes}
}

func (r *Resolver) storeListing(ctx context.Context, path string, list *artifact.Reply, latest []byte,
	at time.Time) error {
	if list == nil && latest == nil || at.IsZero() {
		return nil
	}

	l := artifact.Listing{Path: path}
	if list != nil {
		l.Versions, l.Listed = trimToFit(list.Versions), at
	}
	if latest != nil {
		e, err := parseEntry(artifact.OpLatest, path, latest)
		if err != nil {
			return err
		}
		l.Latest, l.LatestAt = e.answer.Body, at
	}

	// Other mirrors learn the place from git.
	if source := r.Source(path); latest != nil && (source.IsRelay || !source.CanBeAsked) {
		if err := r.Facts.NotePlace(ctx, path, modfacts.Module); err != nil {
			return err
		}
	}
	return r.Index.PublishListing(ctx, l)
}

// expiredTime returns the timestamp for an answer of unknown age. It is old enough to count as
// expired, so clients get the answer only if a refresh fails.
func (r *Resolver) expiredTime() time.Time {
	return time.Unix(max(time.Now().Add(-2*r.config.ListTTL).Unix(), 1), 0).UTC()
}

// ImportListing stores the list and @latest that another mirror had at the given time. Either may
// be nil. It does not overwrite newer answers, and ignores modules that have no stored version.
func (r *Resolver) ImportListing(ctx context.Context, path string, list, latest []byte, at time.Time) error {
	return r.importListing(ctx, path, parseList(path, list), latest, at)
}

// ImportDeletedTags records at an offline mirror that tags are gone, until their module's next list
// has them.
func (r *Resolver) ImportDeletedTags(ctx context.Context, path string, versions []string) error {
	if source := r.Source(path); len(versions) == 0 || source.CanBeAsked || !source.HasFacts {
		return nil
	}

	// A version in the last list never counts as untagged.
	l, err := r.Listing(ctx, path)
	if err != nil {
		return err
	}
	deleted := modfacts.Facts{Untagged: artifact.ValidTags(versions, path)}
	list := artifact.Reply{Versions: deleted.Tagged(l.Versions), Notes: deleted.Notes()}
	return r.importListing(ctx, path, &list, nil, cmp.Or(l.Listed, time.Unix(1, 0)))
}

func (r *Resolver) importListing(ctx context.Context, path string, list *artifact.Reply, latest []byte,
	at time.Time) error {
	if first, err := r.Index.FirstVersion(ctx, path); first == "" && (err == nil || artifact.IsAbsent(err)) {
		return nil
	}

	known, err := r.Listing(ctx, path)
	if err != nil {
		return err
	}

	at = at.UTC().Truncate(time.Second)
	replaces := func(known time.Time) bool { return !at.Before(known) || artifact.IsFuture(known, time.Now()) }

	if !replaces(known.Listed) {
		list = nil
	}
	if !replaces(known.LatestAt) {
		latest = nil
	}

	defer r.UpdateLists(ctx, path)
	if list != nil && !r.Source(path).CanBeAsked { // other mirrors have a source of their own
		if err := r.learnFromNotes(ctx, path, *list); err != nil {
			return err
		}
	}
	return r.storeListing(ctx, path, list, latest, at)
}
