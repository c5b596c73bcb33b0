package resolve

import (
	"context"
	"crypto/sha256"
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
)

// An author withdraws a mistyped version, such as v1.90.0, by deleting its tag. If a version from
// git is higher than every remaining tag, it leaves lists and @latest, and stays downloadable.
//
// The last list alone cannot show this, because it also lacks the versions that were released after
// it. So the node that gets a new list commits the withdrawn versions, as a response of the source.

func withdrawnID(path string) artifact.ResponseID { return sha256.Sum256([]byte("withdrawn " + path)) }

// NoteFetched records that the source has delivered a new version. Only such a version can be
// withdrawn. An import may have the same info, although its tag is long gone.
func (r *Resolver) NoteFetched(mv module.Version) {
	if !r.config.Private.IsFromGit(mv.Path) || module.IsPseudoVersion(mv.Version) {
		return
	}

	q := r.questionOf(artifact.OpArtifact, mv)
	r.responses.note(q, artifact.Response{At: time.Now()})
	r.responses.noteCacheHit(q) // a full table must take it too
}

// IsWithdrawn reports whether lists and @latest omit mv because its tag was deleted.
func (r *Resolver) IsWithdrawn(ctx context.Context, mv module.Version) bool {
	return len(r.withoutWithdrawn(ctx, mv.Path, []string{mv.Version})) == 0
}

// Held is like [Catalog.Held], but omits the withdrawn versions.
func (r *Resolver) Held(ctx context.Context, path string, skip func(version string) bool) ([]string, error) {
	held, err := r.Catalog.Held(ctx, path, skip)
	return r.withoutWithdrawn(ctx, path, held), err
}

// WithGoMod is like [Catalog.WithGoMod], but omits the withdrawn versions.
func (r *Resolver) WithGoMod(ctx context.Context, path string) []string {
	return r.withoutWithdrawn(ctx, path, r.Catalog.WithGoMod(ctx, path))
}

func (r *Resolver) withoutWithdrawn(ctx context.Context, path string, versions []string) []string {
	withdrawn := r.withdrawn(ctx, path)
	if len(withdrawn) == 0 {
		return versions
	}

	// The repository may be gone by now, or a node of an older release may have listed new tags.
	l, _ := r.Index.Listing(ctx, path)
	return slices.DeleteFunc(versions, func(v string) bool {
		return isAboveTags(v, l.Versions) && slices.Contains(withdrawn, v)
	})
}

// withdrawn returns the versions that [Resolver.noteWithdrawn] has committed, or none after an error.
func (r *Resolver) withdrawn(ctx context.Context, path string) []string {
	if !r.config.Private.IsFromGit(path) {
		return nil
	}
	stored, _ := r.Index.Response(ctx, withdrawnID(path))
	return artifact.ParseList(stored.Body, path)
}

func isAboveTags(version string, sorted []string) bool {
	return len(sorted) > 0 && semver.Compare(version, sorted[len(sorted)-1]) > 0 && !module.IsPseudoVersion(version)
}

// aboveTags returns the sorted held versions from git that are higher than all of a new list.
func (r *Resolver) aboveTags(ctx context.Context, path string, list *entry) []string {
	if !r.config.Private.IsFromGit(path) || len(list.versions) == 0 {
		return nil
	}

	held, _ := r.Catalog.Held(ctx, path, func(v string) bool { return !isAboveTags(v, list.versions) })
	held = slices.DeleteFunc(held, func(v string) bool {
		_, wasFetched := r.responses.last(ctx, artifact.OpArtifact, module.Version{Path: path, Version: v})
		isFromGit := wasFetched && r.storedInfo(ctx, path, v).Commit() != ""
		return !isFromGit && !slices.Contains(r.withdrawn(ctx, path), v)
	})
	if len(held) == 0 {
		return nil
	}

	artifact.SortVersions(held)
	l, _ := r.Index.Listing(ctx, path)
	return r.fromRepositoryOf(ctx, path, l.Latest, held)
}

// fromRepositoryOf drops the versions that come from another repository than the info of @latest,
// and so have never had their tags there. It keeps those that are already withdrawn.
func (r *Resolver) fromRepositoryOf(ctx context.Context, path string, latest []byte, versions []string) []string {
	info, err := artifact.ParseInfo(latest)
	if err != nil {
		return versions
	}

	repository, _ := info.Repository()
	withdrawn := r.withdrawn(ctx, path)
	return slices.DeleteFunc(versions, func(v string) bool {
		url, _ := r.storedInfo(ctx, path, v).Repository()
		return url != repository && !slices.Contains(withdrawn, v)
	})
}

// storedInfo returns the published info of a version, or the zero value.
func (r *Resolver) storedInfo(ctx context.Context, path, version string) artifact.RevInfo {
	body, _ := r.Info(ctx, module.Version{Path: path, Version: version})
	info, _ := artifact.ParseInfo(body)
	return info
}

// noteWithdrawn commits the versions that a new list withdraws. After a failure, the next list
// repeats it.
func (r *Resolver) noteWithdrawn(ctx context.Context, path string, list *entry) {
	known, found := r.withdrawn(ctx, path), r.aboveTags(ctx, path, list)
	if slices.Equal(known, found) || list.staleness.IsFromOutage() {
		return
	}

	// The catalog's @latest may be missing, or from before a change of the repository.
	_, latest, err := r.send(ctx, artifact.OpLatest, module.Version{Path: path})
	found = r.fromRepositoryOf(ctx, path, latest, found)
	if err != nil || slices.Equal(known, found) {
		return
	}

	response := artifact.Response{ID: withdrawnID(path), At: time.Now(), Needed: true, Body: artifact.FormatList(found)}
	if err := r.Index.PublishResponses(ctx, []artifact.Response{response}); err != nil {
		r.config.Log.Info("cannot store the deleted tags in the catalog", "module", path, "err", err)
	}
}

// awaitWithdrawn briefly waits for the commit that may have come with a peer's list.
func (r *Resolver) awaitWithdrawn(ctx context.Context, path string, list *entry) {
	if r.config.Sync == nil || len(r.withoutWithdrawn(ctx, path, r.aboveTags(ctx, path, list))) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = r.config.Sync(ctx) // otherwise the next refresh sees the commit
}

// mayCorrectTag reports whether mv is a new, lower tag for the commit of the highest listed version.
// That version is probably mistyped, and an outage should not repeat it.
func (r *Resolver) mayCorrectTag(ctx context.Context, mv module.Version) bool {
	if r.IsOffline() || !r.config.Private.IsFromGit(mv.Path) || module.IsPseudoVersion(mv.Version) {
		return false
	}

	l, _ := r.Index.Listing(ctx, mv.Path)
	if len(l.Versions) == 0 || isAboveTags(mv.Version, l.Versions) || slices.Contains(l.Versions, mv.Version) {
		return false
	}
	commit := r.storedInfo(ctx, mv.Path, mv.Version).Commit()
	return commit != "" && commit == r.storedInfo(ctx, mv.Path, l.Versions[len(l.Versions)-1]).Commit()
}
