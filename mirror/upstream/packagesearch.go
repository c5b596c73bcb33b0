package upstream

import (
	"context"
	"errors"
	"fmt"
	"path"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
)

// With the list "A|B", A may fail while B answers "not found". The module may exist on A, so that
// is normally an outage. But to find the package example.com/m/pkg, the go command requests each
// prefix of its path, and fails unless those that are no modules get a 404. If it had the list in
// its own GOPROXY, it would repeat the whole search on B. So B's 404 counts for the paths above and
// below a module that the mirror has. The same applies to the 404 of A while B fails.
//
// The go command also needs a 404 for paths that the mirror knows nothing about. The module may be
// in the client's cache, be replaced by a directory, or come from the client's next proxy. So once
// the failing entry is no longer worth waiting for, the other's 404 counts for every path but that
// of a stored module. A search never needs a 404 for a go.mod or zip, so only B's counts for those.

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
// "not found". endsList is true if that was the last entry.
func (l *List) settleSearch(ctx context.Context, req request, failure, notFound error, endsList bool) error {
	if l.catalog == nil {
		return failure
	}

	// No node or edge may remember this answer.
	notFound = fmt.Errorf("one entry of the upstream list failed (%w), and another has no such file: %w",
		artifact.ErrSearchFailed, notFound)

	isRetried := l.mayRecoverInTime(failure)
	isModule := l.isStored(ctx, req.module.Path)
	_, major, _ := module.SplitPathVersion(req.module.Path)
	isLasting := !isRetried && ctx.Err() == nil && errors.Is(failure, artifact.ErrUnavailable)
	wantsContent := req.kind == "mod" || req.kind == "zip"

	switch {
	case wantsContent && !endsList:
		return failure
	case isLasting && !isModule:
		return notFound
	case wantsContent:
		return failure
	case isRetried && (isModule || major != ""): // a likely module is worth waiting for
		return failure
	case isRetried && retry.IsIsolated(failure) && retry.Of(failure).RetryIn() == 0:
		return failure
	}

	for start := time.Now(); !l.isNearStored(ctx, req.module.Path); {
		if isRetried || isModule || time.Since(start) >= searchWait || !task.Sleep(ctx, searchPoll) {
			return failure
		}
	}
	return notFound
}

// mayRecoverInTime reports whether the client's request will be retried after a failure.
func (l *List) mayRecoverInTime(failure error) bool {
	fault := retry.Of(failure)
	if fault == nil {
		return false
	}

	// A peer and an edge each round the fault's age up to a second, so their retries end earlier.
	const rounding = 2 * time.Second
	used := fault.RetryIn()
	if !fault.Since.IsZero() {
		used += time.Since(fault.Since) + rounding
	}
	return used < l.retryFor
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
