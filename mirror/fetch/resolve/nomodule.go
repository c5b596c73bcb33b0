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

// noModules keeps the "not found" answers that commands need in an outage.
//
// To find the module of a package, the go command asks about every path above it.
// "go install example.com/a/cmd/x@v1.0.0" fails unless example.com/a/cmd/x and example.com/a/cmd
// get a 404. The catalog keeps such an answer as a listing without versions and without @latest.
// While the upstream answers, its answer counts and replaces the listing.
//
// Clients can request arbitrary paths, so the catalog records only directories in a stored zip, and
// parent paths of a stored module. The 404 often arrives just before the module is stored. It is
// therefore kept in memory, and examined again when the module is published.
type noModules struct {
	config *Config
	dirs   *directories
	lists  *pathCache

	mu      sync.Mutex                // guards the fields below
	heard   map[module.Version]bool   // the upstream's 404s; an empty version stands for the whole path
	todo    map[string]module.Version // the 404s that the workers have yet to confirm, by path
	workers int                       // the number of goroutines that call confirm
}

const (
	maxHeard   = 8192 // above this, random 404s are forgotten until a client asks again
	maxTodo    = 1024
	maxWorkers = 8
)

func newNoModules(c *Config, lists *pathCache) *noModules {
	dirs := &directories{Catalog{c.Index}, c, lru.New[string, map[string]bool](dirsBytes)}
	return &noModules{config: c, dirs: dirs, lists: lists,
		heard: map[module.Version]bool{}, todo: map[string]module.Version{}}
}

// isNoModule reports whether l says that the upstream has no such module.
func isNoModule(l artifact.Listing) bool {
	return !l.Listed.IsZero() && !l.Latested.IsZero() && len(l.Versions) == 0 && l.Latest == nil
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

// wasNoModule returns the error for the list or @latest of a path for which isNoModule is true.
func wasNoModule(path, name string) error {
	return &CacheableError{artifact.NotExist("%s %s: the upstream had no such module when it was last asked", path, name)}
}

// add notes that the upstream said that mv does not exist.
func (n *noModules) add(mv module.Version) {
	n.mu.Lock()
	defer n.mu.Unlock()

	for old := range n.heard {
		if len(n.heard) < maxHeard {
			break
		}
		delete(n.heard, old)
	}

	n.heard[mv] = true
	n.queue(mv)
}

func (n *noModules) has(mv module.Version) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.heard[mv]
}

func (n *noModules) drop(mv module.Version) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.heard, mv)
}

// published is called when an artifact of mv is published. It queues the remembered 404s for the
// module's parent paths and subpaths, which may now be worth recording.
func (n *noModules) published(mv module.Version) {
	n.dirs.forget(mv)

	n.mu.Lock()
	defer n.mu.Unlock()
	for near := range n.heard {
		if isBelow(near.Path, mv.Path) || isBelow(mv.Path, near.Path) {
			n.queue(near)
		}
	}
}

func isBelow(path, above string) bool {
	return len(path) > len(above) && path[len(above)] == '/' && path[:len(above)] == above
}

// queue passes mv to a worker, which calls confirm. If the queue is full or the upstream is down, mv
// stays in heard until it is queued again. The caller must hold mu.
func (n *noModules) queue(mv module.Version) {
	if len(n.todo) == maxTodo {
		return
	}

	n.todo[mv.Path] = mv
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

// next takes an item from todo. If there is none, the worker must end.
func (n *noModules) next() (module.Version, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for path, mv := range n.todo {
		delete(n.todo, path)
		return mv, true
	}
	n.workers--
	return module.Version{}, false
}

// confirm records in the catalog that mv.Path is not a module, provided that a stored module needs
// this answer and the upstream confirms it. It reports whether the catalog now contains the answer.
func (n *noModules) confirm(ctx context.Context, mv module.Version) bool {
	known, err := n.config.Index.Listing(ctx, mv.Path)
	if err == nil && isNoModule(known) {
		return true
	}
	if err != nil && !artifact.IsAbsent(err) || !n.dirs.isAskedAbout(ctx, mv) {
		return false
	}

	// The 404 may have applied to one version only, so check that the list is missing too.
	if _, _, err := n.lists.get(ctx, mv.Path, false); !isCertain(err) {
		return false
	}
	return n.publish(ctx, mv.Path, true) == nil
}

// publish records in the catalog that path has no @latest and, if list is true, no versions either.
// It logs any error.
func (n *noModules) publish(ctx context.Context, path string, list bool) error {
	l := artifact.Listing{Path: path, Latested: time.Now().UTC().Truncate(time.Second)}
	if list {
		l.Listed = l.Latested
	}

	err := n.config.Index.PublishListing(ctx, l)
	if err != nil { // this node still remembers the absence until it restarts
		n.config.Log.Info("cannot store in the catalog that there is no such module", "module", path, "err", err)
	}
	return err
}
