package stored

import (
	"context"
	"net/http"
	"time"

	"golang.org/x/mod/module"
)

// Node provides the data that pages need beyond a [Viewer]. Only Query checks rights.
type Node interface {
	// Paths returns up to limit stored module paths that start with prefix.
	Paths(ctx context.Context, prefix string, limit int) ([]string, error)
	// AllVersions returns the stored versions of a module.
	AllVersions(ctx context.Context, path string) ([]string, error)
	// Removed returns the stored versions that are removed. The caller must not change the map.
	Removed(ctx context.Context) map[module.Version]bool
	// StoredAt returns when the manifest of a version last changed, or the zero time.
	StoredAt(ctx context.Context, mv module.Version) time.Time
	// FetchInfo stores the info of a stored version. The fetch may go on after ctx has ended.
	FetchInfo(ctx context.Context, mv module.Version) error
	// Query asks the source for the version that a branch, a commit or a prefix stands for.
	Query(r *http.Request, mv module.Version) (string, error)
}
