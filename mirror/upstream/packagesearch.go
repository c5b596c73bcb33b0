package upstream

import (
	"context"
	"fmt"
	"path"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
)

// With the list "A|B", A may fail while B answers "not found". The module may exist on A, so that
// is normally an outage. But to find the package example.com/m/pkg, the go command requests each
// prefix of its path, and fails unless those that are no modules get a 404. If it had the list in
// its own GOPROXY, it would repeat the whole search on B. So B's 404 counts for the paths above and
// below a module that the mirror has. The same applies to the 404 of A while B fails.

// Catalog tells which modules have a stored artifact.
type Catalog interface {
	// FirstVersion returns any published version of path, or "".
	FirstVersion(ctx context.Context, path string) (string, error)
	// Modules returns up to limit module paths that begin with prefix and are greater than after.
	Modules(ctx context.Context, prefix, after string, limit int) ([]string, error)
}

// UseCatalog lets the go command find packages through one entry while another one fails.
// It must be called before the first request for a module.
func (l *List) UseCatalog(c Catalog) { l.catalog = c }

// The go command requests all prefixes at once, so the module may still be on its way.
const (
	searchWait = 10 * time.Second
	searchPoll = 50 * time.Millisecond
)

// settleSearch returns the result of a request for which one entry failed, and another answered
// "not found".
func (l *List) settleSearch(ctx context.Context, req request, failure, notFound error) error {
	if l.catalog == nil || req.kind == "mod" || req.kind == "zip" {
		return failure
	}

	// While the failing entry may still recover, a known module is worth waiting for.
	fault := retry.Of(failure)
	isRetried := fault != nil && fault.RetryIn() < l.retryFor &&
		(fault.Since.IsZero() || time.Since(fault.Since)+fault.RetryIn() < l.retryFor)
	isModule := l.isStored(ctx, req.module.Path)
	if isRetried && (isModule || retry.IsIsolated(failure) && fault.RetryIn() == 0) {
		return failure
	}

	for start := time.Now(); !l.isNearStored(ctx, req.module.Path); {
		if isRetried || isModule || time.Since(start) >= searchWait || !artifact.Sleep(ctx, searchPoll) {
			return failure
		}
	}

	// The text matches artifact.SearchFailed, so no node or edge remembers this answer.
	return fmt.Errorf("one entry of the upstream list failed (bad upstream), and another has no such file: %w",
		notFound)
}

func (l *List) isStored(ctx context.Context, modulePath string) bool {
	version, _ := l.catalog.FirstVersion(ctx, modulePath)
	return version != ""
}

// isNearStored reports whether a stored module is above or below a path.
func (l *List) isNearStored(ctx context.Context, modulePath string) bool {
	for parent := path.Dir(modulePath); parent != "."; parent = path.Dir(parent) {
		if l.isStored(ctx, parent) {
			return true
		}
	}

	below, _ := l.catalog.Modules(ctx, modulePath+"/", "", 1)
	return len(below) > 0
}
