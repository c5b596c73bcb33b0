package resolve

import (
	"context"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// noModules records which paths around a stored module are not modules themselves.
//
// To find the module of a package, the go command tries every prefix of the package path. "go
// install example.com/a/cmd/x@v1.0.0" fails unless example.com/a/cmd/x and example.com/a/cmd get a
// 404. If the list of such a path is missing too, the catalog gets a listing with no versions and no
// @latest. It stands for the 404s of all stored versions, and edges and older releases understand it.
type noModules struct {
	*Resolver

	mu          sync.Mutex              // guards the fields below
	unconfirmed map[module.Version]bool // the 404s that the workers have yet to confirm
	workers     int                     // number of running worker goroutines
}

const (
	maxUnconfirmed = 1024
	maxWorkers     = 8
)

// isListedAsNoModule reports whether the catalog records that path is not a module. It avoids
// decoding long listings.
func (c Catalog) isListedAsNoModule(ctx context.Context, path string) bool {
	if c.Index.HasLongListing(ctx, path) {
		return false
	}

	l, err := c.Index.Listing(ctx, path)
	return err == nil && l.IsNoModule()
}

// covers reports whether a listing stands for the 404 of mv, whose version may be empty.
func (n *noModules) covers(ctx context.Context, mv module.Version) bool {
	return n.isListedAsNoModule(ctx, mv.Path) && (mv.Version == "" || n.dirs.isOnSearchPath(ctx, mv))
}

func isSubpath(path, parent string) bool {
	return len(path) > len(parent) && path[len(parent)] == '/' && path[:len(parent)] == parent
}

// queue hands a 404 to a background worker, which confirms it with the upstream.
func (n *noModules) queue(mv module.Version) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.unconfirmed) == maxUnconfirmed {
		return
	}

	n.unconfirmed[mv] = true
	if n.workers < maxWorkers {
		n.workers++
		go n.work()
	}
}

func (n *noModules) work() {
	for mv, ok := n.next(); ok; mv, ok = n.next() {
		// Go through Flights, so that no work starts after the mirror is closed.
		err := n.config.Flights.Run("", n.config.ListBudget, make(task.Semaphore, 1), func(ctx context.Context) error {
			n.confirm(ctx, mv)
			return nil
		})
		if err != nil {
			n.config.Log.Debug("cannot confirm that there is no such module", "module", mv.Path, "err", err)
		}
	}
}

// next dequeues a 404 for a worker to confirm. If it returns false, the queue is empty and the
// worker must exit.
func (n *noModules) next() (module.Version, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for mv := range n.unconfirmed {
		delete(n.unconfirmed, mv)
		return mv, true
	}
	n.workers--
	return module.Version{}, false
}

// confirm records in the catalog that mv.Path is not a module, if the upstream confirms that. It
// skips paths that the go command would not try while it searches for a package of a stored module.
func (n *noModules) confirm(ctx context.Context, mv module.Version) {
	if n.isListedAsNoModule(ctx, mv.Path) || !n.dirs.isOnSearchPath(ctx, mv) {
		return
	}

	// The 404 may have applied to one version only, so check that the list is missing too.
	if _, err := n.List(ctx, mv.Path, AllowNetwork); !artifact.IsDefinitelyAbsent(err) {
		return
	}

	// That 404 may be a cached one, and older than a list or @latest in the catalog. Only a fresh 404
	// replaces those; see [pathCache.unpublish].
	known, err := n.config.Index.Listing(ctx, mv.Path)
	if artifact.IsAbsent(err) || err == nil && known.Listed.IsZero() && known.Latest == nil {
		n.publish(ctx, mv.Path, artifact.OpList)
	}
}

// publish records in the catalog that the upstream responded to op with a 404. For OpLatest, this
// means that path has no @latest. For OpList, it has no versions either. publish logs any error.
func (n *noModules) publish(ctx context.Context, path string, op artifact.Op) {
	l := artifact.Listing{Path: path, LatestAt: time.Now().UTC().Truncate(time.Second)}
	if op == artifact.OpList {
		l.Listed = l.LatestAt
	}

	if err := n.config.Index.PublishListing(ctx, l); err != nil {
		n.config.Log.Info("cannot record in the catalog that there is no such module", "module", path, "err", err)
	}
}
