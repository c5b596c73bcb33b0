package resolve

import (
	"context"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// listSource implements [source] for version lists.
type listSource struct{ *Resolver }

func (r listSource) ask(ctx context.Context, path string) (*entry, error) {
	e, _, err := r.send(ctx, artifact.OpList, module.Version{Path: path})
	if err != nil {
		return nil, err
	}

	r.noteWithdrawn(ctx, path, e)
	l := artifact.Listing{Path: path, Versions: trimToFit(e.versions), Listed: r.listingTime(e)}
	r.publishListing(ctx, l, len(e.versions)-len(l.Versions), func(known artifact.Listing) bool {
		return !known.Listed.IsZero() && slices.Equal(known.Versions, l.Versions)
	})
	return e, nil
}

// listingTime returns the time of e for the catalog, where peers must not take a stale one as fresh.
func (r *Resolver) listingTime(e *entry) time.Time {
	if e.staleness.IsFromOutage() {
		return r.expiredTime()
	}
	return e.validAt.UTC().Truncate(time.Second)
}

// maxListing limits the size of a version list in the catalog, in bytes. The list must fit into a
// 512 KiB Raft command, along with the module path and a length prefix for each version.
const maxListing = 448 << 10

// trimToFit drops the oldest of the sorted versions until the rest fit into maxListing.
func trimToFit(versions []string) []string {
	first := len(versions)
	for size := maxListing; first > 0 && size > len(versions[first-1]); {
		first--
		size -= len(versions[first]) + 1
	}
	return versions[first:]
}

// publishListing writes a list or @latest to the catalog, unless it is unchanged. The omitted
// argument is the number of versions that were dropped to make the list fit.
//
// The listing of a private module is not written until one of its versions is committed. A node
// whose configuration lacks the module needs that version to recognize the module as private and
// hide the listing (see visibleIndex).
func (r *Resolver) publishListing(ctx context.Context, l artifact.Listing, omitted int,
	same func(artifact.Listing) bool) {
	if r.config.Private.IsServed(l.Path) {
		if first, err := r.Index.FirstVersion(ctx, l.Path); err != nil || first == "" {
			r.noteListing(l)
			return
		}
	}

	known, err := r.Index.Listing(ctx, l.Path)
	if err == nil && same(known) {
		return
	}

	if omitted > 0 {
		r.config.Log.Warn("a list is too long for the catalog: "+
			"offline and after a restart, its oldest versions are missing unless they are stored",
			"module", l.Path, "kept", len(l.Versions), "missing", omitted)
	}

	if err == nil || artifact.IsAbsent(err) {
		r.watchDefaultBranches(ctx, l.Path)
		err = r.Index.PublishListing(ctx, l)
	}
	// The failure is not fatal. This node still serves the list from memory, although it is not
	// available to peers or in offline mode.
	if err != nil {
		r.config.Log.Info("cannot store a list in the catalog", "module", l.Path, "err", err)
	}
}

// noteListing keeps the list or @latest of a private module as a response, which is bound to its
// private source.
func (r *Resolver) noteListing(l artifact.Listing) {
	op, body := artifact.OpList, artifact.FormatList(l.Versions)
	if l.Listed.IsZero() {
		op, body = artifact.OpLatest, l.Latest
	}
	r.responses.note(r.questionOf(op, module.Version{Path: l.Path}), artifact.Response{At: time.Now(), Body: body})
}

// onOwnClock converts a time in the catalog to this node's monotonic clock, so that no wrong clock
// keeps an answer fresh. A time far in the future counts as expired.
func (r *Resolver) onOwnClock(at time.Time) time.Time {
	age := time.Since(at)
	if age < -time.Minute {
		age = 2 * r.config.ListTTL
	}
	return time.Now().Add(-max(age, 0))
}

// merge returns the sorted union of the upstream's versions and the fully stored ones. If the
// upstream has deleted a version and we have only its go.mod or info, it is omitted, because the go
// command could not download it. Pseudo-versions are omitted too, because the go command would
// request the info of the newest one.
func (r listSource) merge(ctx context.Context, path string, e *entry) (*entry, bool, error) {
	listed := make(map[string]bool, len(e.versions))
	for _, v := range e.versions {
		listed[v] = true
	}
	held, err := r.Held(ctx, path, func(v string) bool { return listed[v] })
	if err != nil {
		return nil, false, err
	}

	merged := *e
	merged.heldCount = len(held)
	merged.outdated = false
	if e.notFoundErr != nil {
		if len(held) == 0 {
			return &merged, true, nil
		}
		// A version has been stored since the "not found", so the module does exist.
		merged.notFoundErr, merged.versions = nil, []string{}
	}

	held = slices.DeleteFunc(held, module.IsPseudoVersion)
	if r.IsOffline() {
		held = r.Unretracted(ctx, path, held)
	}

	all := append(held, merged.versions...)
	artifact.SortVersions(all)
	merged.answer = NewAnswer(artifact.FormatList(slices.Compact(all)))
	return &merged, true, nil
}
