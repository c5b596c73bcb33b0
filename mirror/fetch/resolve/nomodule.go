package resolve

import (
	"context"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/task"
)

// noModules remembers the "not found" answers that the go command needs during an outage.
//
// To find the module of a package, the go command tries every prefix of the package path. "go
// install example.com/a/cmd/x@v1.0.0" fails unless example.com/a/cmd/x and example.com/a/cmd get a
// 404. The catalog stores such an answer as a listing with no versions and no @latest. While the
// upstream is reachable, its answer takes precedence and replaces the listing.
//
// Clients can request arbitrary paths, so the catalog records only directories in a stored zip, and
// parent paths of a stored module. The 404 often arrives just before the module is stored. It is
// therefore kept in memory, and examined again when the module is published.
type noModules struct {
	config *Config
	dirs   *directories
	lists  *pathCache

	mu sync.Mutex // guards the fields below
	// notFound holds the versions for which the upstream responded with a 404. An empty version
	// means that the whole module was not found.
	notFound    map[module.Version]bool
	unconfirmed map[string]module.Version // the 404s that the workers have yet to confirm, by path
	workers     int                       // number of running worker goroutines
}

const (
	// maxNotFound limits how many 404s are kept in memory. Beyond it, random ones are forgotten
	// until a client requests them again.
	maxNotFound    = 8192
	maxUnconfirmed = 1024
	maxWorkers     = 8
)

func newNoModules(c *Config, lists *pathCache) *noModules {
	dirs := &directories{
		Catalog: Catalog{Index: c.Index},
		config:  c,
		memory:  lru.New[string, map[string]bool](dirsBytes),
	}
	return &noModules{
		config:      c,
		dirs:        dirs,
		lists:       lists,
		notFound:    map[module.Version]bool{},
		unconfirmed: map[string]module.Version{},
	}
}

// isNoModule reports whether l is the empty listing that marks a path as not being a module.
func isNoModule(l artifact.Listing) bool {
	return !l.Listed.IsZero() && !l.LatestAt.IsZero() && len(l.Versions) == 0 && l.Latest == nil
}

// isListedAsNoModule reports whether the catalog records that path is not a module. It avoids
// decoding long listings.
func (c Catalog) isListedAsNoModule(ctx context.Context, path string) bool {
	if c.Index.HasLongListing(ctx, path) {
		return false
	}

	l, err := c.Index.Listing(ctx, path)
	return err == nil && isNoModule(l)
}

// noModuleError returns the "not found" error for a path that the catalog records as not being a
// module.
func noModuleError(path, name string) error {
	return &CacheableError{artifact.NotExist("%s %s: the upstream had no such module when it was last queried",
		path, name)}
}

// add records that the upstream responded with a 404 for mv.
func (n *noModules) add(mv module.Version) {
	n.mu.Lock()
	defer n.mu.Unlock()

	// If the map is full, forget an arbitrary entry.
	for old := range n.notFound {
		if len(n.notFound) < maxNotFound {
			break
		}
		delete(n.notFound, old)
	}

	n.notFound[mv] = true
	n.queue(mv)
}

func (n *noModules) has(mv module.Version) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.notFound[mv]
}

func (n *noModules) drop(mv module.Version) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.notFound, mv)
}

// notePublished is called when an artifact of mv is published. The catalog records 404s only for
// parent paths and subdirectories of stored modules (see [noModules]). The 404s in memory for paths
// above and below mv.Path may now qualify, so notePublished queues them to be checked again.
func (n *noModules) notePublished(mv module.Version) {
	n.dirs.forget(mv)

	n.mu.Lock()
	defer n.mu.Unlock()
	for near := range n.notFound {
		if isSubpath(near.Path, mv.Path) || isSubpath(mv.Path, near.Path) {
			n.queue(near)
		}
	}
}

func isSubpath(path, parent string) bool {
	return len(path) > len(parent) && path[len(parent)] == '/' && path[:len(parent)] == parent
}

// queue hands a 404 to a background worker, which confirms it with the upstream. If the queue is
// full or the upstream is down, the 404 stays in n.notFound and may be queued again later. The
// caller must hold n.mu.
func (n *noModules) queue(mv module.Version) {
	if len(n.unconfirmed) == maxUnconfirmed {
		return
	}

	n.unconfirmed[mv.Path] = mv
	if n.workers < maxWorkers {
		n.workers++
		go n.work()
	}
}

func (n *noModules) work() {
	for mv, ok := n.next(); ok; mv, ok = n.next() {
		// Go through Flights, so that no work starts after the mirror is closed.
		_ = n.config.Flights.Run("", n.config.ListBudget, make(task.Semaphore, 1), func(ctx context.Context) error {
			if n.confirm(ctx, mv) {
				n.drop(mv)
			}
			return nil
		})
	}
}

// next dequeues a 404 for a worker to confirm. If it returns false, the queue is empty and the
// worker must exit.
func (n *noModules) next() (module.Version, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for path, mv := range n.unconfirmed {
		delete(n.unconfirmed, path)
		return mv, true
	}
	n.workers--
	return module.Version{}, false
}

// confirm records in the catalog that mv.Path is not a module, if the upstream confirms that. It
// skips paths that the go command would not try while it searches for a package of a stored module.
// It reports whether the catalog now contains the answer.
func (n *noModules) confirm(ctx context.Context, mv module.Version) bool {
	known, err := n.config.Index.Listing(ctx, mv.Path)
	if err == nil && isNoModule(known) {
		return true
	}
	if err != nil && !artifact.IsAbsent(err) {
		return false
	}
	if !n.dirs.isOnSearchPath(ctx, mv) {
		return false
	}

	// The 404 may have applied to one version only, so check that the list is missing too.
	if _, _, err := n.lists.get(ctx, mv.Path, AllowNetwork); !artifact.IsDefinitelyAbsent(err) {
		return false
	}

	// That 404 may be a cached one, and older than a list or @latest in the catalog. Only a fresh 404
	// replaces those; see [pathCache.unpublish].
	known, err = n.config.Index.Listing(ctx, mv.Path)
	if err != nil && !artifact.IsAbsent(err) {
		return false
	}
	if !known.Listed.IsZero() || known.Latest != nil {
		return isNoModule(known)
	}
	return n.publish(ctx, mv.Path, artifact.OpList) == nil
}

// publish records in the catalog that the upstream responded to op with a 404. For OpLatest, this
// means that path has no @latest. For OpList, it has no versions either. publish logs any error.
func (n *noModules) publish(ctx context.Context, path string, op artifact.Op) error {
	l := artifact.Listing{Path: path, LatestAt: time.Now().UTC().Truncate(time.Second)}
	if op == artifact.OpList {
		l.Listed = l.LatestAt
	}

	err := n.config.Index.PublishListing(ctx, l)
	// Even if the write failed, this node remembers the 404 until it restarts.
	if err != nil {
		n.config.Log.Info("cannot record in the catalog that there is no such module", "module", path, "err", err)
	}
	return err
}
