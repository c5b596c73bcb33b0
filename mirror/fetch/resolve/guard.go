package resolve

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/store/gate"
)

// GuardView implements the guard.Catalog and guard.Source interfaces.
type GuardView struct {
	// Catalog includes the private versions that are hidden from clients; see [private.Unlisted].
	Catalog
	sums     gate.Checksums
	resolver *Resolver
}

// ForGuard returns the guard's view of the catalog, the upstream and the checksum database.
func (r *Resolver) ForGuard(sums gate.Checksums) GuardView {
	return GuardView{Catalog: Catalog{Index: r.config.Index}, sums: sums, resolver: r}
}

// Record returns the checksum record of a version, from which the guard derives the version's age.
// It retries after an isolated failure, because a version of unknown age is left out of lists.
func (v GuardView) Record(ctx context.Context, mv module.Version) (artifact.Record, error) {
	return retry.Briefly(ctx, v.resolver.config.Retry, func(ctx context.Context) (artifact.Record, error) {
		return v.sums.Record(ctx, mv)
	})
}

// IsUnlisted reports whether a module was stored as private, but is missing from this node's list
// of private modules.
func (v GuardView) IsUnlisted(path string) bool { return v.resolver.IsUnlisted(path) }

// Versions returns the published versions of a module that clients may see.
func (v GuardView) Versions(ctx context.Context, path string) ([]string, error) {
	return v.resolver.Index.Versions(ctx, path)
}

// ModuleEpoch returns a counter that increases whenever the module's manifests or listing change.
func (v GuardView) ModuleEpoch(path string) uint64 { return v.Index.ModuleEpoch(path) }

// Listed returns the versions in the most recent list received from the module's source.
func (v GuardView) Listed(ctx context.Context, path string) ([]string, error) {
	l, err := v.resolver.Index.Listing(ctx, path)
	return l.Versions, err
}

// Resolve returns the .info file for a version or a commit.
func (v GuardView) Resolve(ctx context.Context, mv module.Version) ([]byte, error) {
	if v.IsUnlisted(mv.Path) { // a query would leak the private path to the public upstream
		return nil, artifact.NotExist("%s: not found", mv)
	}
	a, _, err := v.resolver.Query(ctx, mv, AllowNetwork)
	if err != nil {
		return nil, err
	}
	return a.Body, nil
}

// Tags returns the current list of a module's versions. The caller must not change it.
func (v GuardView) Tags(ctx context.Context, path string) ([]string, error) {
	if v.IsUnlisted(path) {
		return nil, nil
	}
	return v.resolver.List(ctx, path, AllowNetwork)
}
