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
// Only the return of its own tag undoes that.
//
// The last list alone cannot show this, because it also lacks the versions that were released after
// it. So the node that gets a new list commits the withdrawn versions, as a response of the source.

// withdrawals finds, commits and omits the withdrawn versions.
type withdrawals struct {
	Catalog
	config    *Config
	responses *responses
	send      func(context.Context, artifact.Op, module.Version) (*entry, []byte, error)
}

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
	return len(r.withdrawals.omit(ctx, mv.Path, []string{mv.Version})) == 0
}

// Held is like [Catalog.Held], but omits the withdrawn versions.
func (r *Resolver) Held(ctx context.Context, path string, skip func(version string) bool) ([]string, error) {
	held, err := r.Catalog.Held(ctx, path, skip)
	return r.withdrawals.omit(ctx, path, held), err
}

// WithGoMod is like [Catalog.WithGoMod], but omits the withdrawn versions.
func (r *Resolver) WithGoMod(ctx context.Context, path string) []string {
	return r.withdrawals.omit(ctx, path, r.Catalog.WithGoMod(ctx, path))
}

func (w *withdrawals) omit(ctx context.Context, path string, versions []string) []string {
	withdrawn := w.committed(ctx, path)
	if len(withdrawn) == 0 {
		return versions
	}

	// A node may have listed the tag again, and failed to commit that here.
	l, _ := w.Index.Listing(ctx, path)
	return slices.DeleteFunc(versions, func(v string) bool {
		return slices.Contains(withdrawn, v) && !slices.Contains(l.Versions, v)
	})
}

// committed returns the versions that [withdrawals.commit] has committed, or none after an error.
func (w *withdrawals) committed(ctx context.Context, path string) []string {
	if !w.config.Private.IsFromGit(path) {
		return nil
	}
	stored, _ := w.Index.Response(ctx, withdrawnID(path))
	return artifact.ParseList(stored.Body, path)
}

func isAboveTags(version string, sorted []string) bool {
	return len(sorted) > 0 && semver.Compare(version, sorted[len(sorted)-1]) > 0 && !module.IsPseudoVersion(version)
}

// aboveTags returns the sorted held versions from git that are higher than all of a new list.
func (w *withdrawals) aboveTags(ctx context.Context, path string, list *entry) []string {
	if !w.config.Private.IsFromGit(path) || len(list.versions) == 0 {
		return nil
	}

	held, _ := w.Held(ctx, path, func(v string) bool { return !isAboveTags(v, list.versions) })
	held = slices.DeleteFunc(held, func(v string) bool {
		_, wasFetched := w.responses.last(ctx, artifact.OpArtifact, module.Version{Path: path, Version: v})
		return !wasFetched || w.storedInfo(ctx, path, v).Commit() == ""
	})
	if len(held) == 0 {
		return nil
	}

	artifact.SortVersions(held)
	l, _ := w.Index.Listing(ctx, path)
	return w.fromRepositoryOf(ctx, path, l.Latest, held)
}

// fromRepositoryOf drops the versions that come from another repository than the info of @latest,
// and so have never had their tags there. It keeps those that are already withdrawn.
func (w *withdrawals) fromRepositoryOf(ctx context.Context, path string, latest []byte, versions []string) []string {
	info, err := artifact.ParseInfo(latest)
	if err != nil {
		return versions
	}

	repository, _ := info.Repository()
	withdrawn := w.committed(ctx, path)
	return slices.DeleteFunc(versions, func(v string) bool {
		url, _ := w.storedInfo(ctx, path, v).Repository()
		return url != repository && !slices.Contains(withdrawn, v)
	})
}

// commit commits the versions that are withdrawn after a new list. After a failure, the next list
// repeats it.
func (w *withdrawals) commit(ctx context.Context, path string, list *entry) {
	known := w.committed(ctx, path)
	found := slices.DeleteFunc(slices.Concat(known, w.aboveTags(ctx, path, list)), func(v string) bool {
		return slices.Contains(list.versions, v)
	})
	artifact.SortVersions(found)
	found = slices.Compact(found)

	// If they do not all fit into a response, the highest versions matter most.
	for len(artifact.FormatList(found)) > artifact.MaxResponse {
		found = found[1:]
	}
	if slices.Equal(known, found) || list.staleness.IsFromOutage() {
		return
	}

	// The catalog's @latest may be missing, or from before a change of the repository.
	_, latest, err := w.send(ctx, artifact.OpLatest, module.Version{Path: path})
	found = w.fromRepositoryOf(ctx, path, latest, found)
	if err != nil || slices.Equal(known, found) {
		return
	}

	response := artifact.Response{ID: withdrawnID(path), At: time.Now(), Needed: true, Body: artifact.FormatList(found)}
	if err := w.Index.PublishResponses(ctx, []artifact.Response{response}); err != nil {
		w.config.Log.Info("cannot store the deleted tags in the catalog", "module", path, "err", err)
	}
}

// awaitCommit briefly waits for the commit that may have come with a peer's list.
func (w *withdrawals) awaitCommit(ctx context.Context, path string, list *entry) {
	if w.config.Sync == nil || len(w.omit(ctx, path, w.aboveTags(ctx, path, list))) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = w.config.Sync(ctx) // otherwise the next refresh sees the commit
}

// mayCorrectTag reports whether mv is a new, lower tag for the commit of the highest listed version.
// That version is probably mistyped, and an outage should not repeat it.
func (w *withdrawals) mayCorrectTag(ctx context.Context, mv module.Version) bool {
	if w.config.isOffline() || !w.config.Private.IsFromGit(mv.Path) || module.IsPseudoVersion(mv.Version) {
		return false
	}

	l, _ := w.Index.Listing(ctx, mv.Path)
	if len(l.Versions) == 0 || isAboveTags(mv.Version, l.Versions) || slices.Contains(l.Versions, mv.Version) {
		return false
	}
	commit := w.storedInfo(ctx, mv.Path, mv.Version).Commit()
	return commit != "" && commit == w.storedInfo(ctx, mv.Path, l.Versions[len(l.Versions)-1]).Commit()
}
