package stored

import (
	"context"
	"net/http"
	"time"

	"modmirror/mirror/artifact"

	"golang.org/x/mod/module"
)

// Node provides the data that pages need but [Viewer] does not offer. Except for Query, its methods
// do not check access rights.
type Node interface {
	// Paths returns up to limit stored module paths that start with prefix.
	Paths(ctx context.Context, prefix string, limit int) ([]string, error)
	// AllVersions returns the stored versions of a module.
	AllVersions(ctx context.Context, path string) ([]string, error)
	// Removed returns the stored versions that an operator has removed. The caller must not change
	// the map.
	Removed(ctx context.Context) map[module.Version]bool
	// StoredAt returns when the manifest of a version last changed, or the zero time.
	StoredAt(ctx context.Context, mv module.Version) time.Time
	// Provenance returns who uploaded a version, or the zero value.
	Provenance(ctx context.Context, mv module.Version) artifact.Provenance
	// FetchInfo fetches the .info file of a stored version. The fetch may continue after ctx is
	// done.
	FetchInfo(ctx context.Context, mv module.Version) error
	// Query asks the upstream to resolve a branch, commit or version prefix to a version.
	Query(r *http.Request, mv module.Version) (string, error)
}
