package upstream

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/upstream/git"
)

// Router sends each request to the right source: the one configured for a private module, or else
// the public upstream list. Private module paths are never sent to any other source, nor are their
// parent paths unless those are configured as public.
type Router struct {
	// CheckPublic can refuse a path before it is sent to a public upstream. It must be set before
	// the Router is first used.
	CheckPublic func(path string) error

	public *List
	// allPrivate is the one source of all served private modules; see [OpenCentre]. If it is nil,
	// each private entry has its own source.
	allPrivate *List
	modules    *private.List
	private    atomic.Pointer[sourceSet]

	mu     sync.Mutex
	clones *git.Clones // nil until a private source needs git; guarded by mu
}

// moduleSource answers the requests of the GOPROXY protocol.
type moduleSource interface {
	Open(m module.Version) artifact.Revision
	Ask(ctx context.Context, q artifact.Question) (artifact.Reply, error)
}

// NewRouter returns a Router without private sources; see [Router.Replace]. It takes ownership of
// the public list and of those sources, and closes them in [Router.Close].
func NewRouter(public *List, modules *private.List) *Router {
	allow := func(string) error { return nil }
	r := &Router{CheckPublic: allow, public: public, modules: modules}
	r.setSources(nil)
	return r
}

// sourceFor returns the source of a module path.
func (r *Router) sourceFor(path string) (moduleSource, error) {
	e := r.modules.Of(path)
	if err := e.CheckHost(path); err != nil { // background work does not pass the guard
		return nil, err
	}

	if !r.modules.IsHidden(path) {
		return r.public, r.CheckPublic(path)
	}
	if r.allPrivate != nil && r.modules.IsServed(path) {
		return r.allPrivate, nil
	}

	if e != nil {
		if p := r.entry(e.Match); p != nil {
			return p, nil
		}
	}
	return nil, fmt.Errorf("%s is private, and no source is configured for it: %w", path, artifact.ErrPolicy)
}

// entry returns the private source that is configured with the given pattern, or nil.
func (r *Router) entry(match string) *Private {
	for _, p := range r.sources() {
		if p.match == match {
			return p
		}
	}
	return nil
}

// Open opens a version at the module's source. If the path is refused, each fetch returns that error.
func (r *Router) Open(m module.Version) artifact.Revision {
	s, err := r.sourceFor(m.Path)
	if err != nil {
		return artifact.RevisionFunc(func(context.Context, artifact.Kind, *artifact.Resume, artifact.AcceptFunc) error {
			return err
		})
	}
	return s.Open(m)
}

// Ask passes a question to the module's source.
func (r *Router) Ask(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	s, err := r.sourceFor(q.Module.Path)
	if err != nil {
		return artifact.Reply{}, err
	}
	return s.Ask(ctx, q)
}

// Pushed invalidates the cached data about a private repository after a git push. root is the
// module path of the repository.
func (r *Router) Pushed(root string) {
	if e := r.modules.Of(root); e != nil && r.modules.IsHidden(root) {
		if p := r.entry(e.Match); p != nil {
			p.Pushed(root)
		}
	}
}

// Private reports whether each private source has an outage, keyed by pattern. Patterns that have
// no source configured are omitted.
func (r *Router) Private() map[string]bool {
	if len(r.sources()) == 0 {
		return nil
	}

	silent := map[string]bool{}
	for _, p := range r.sources() {
		silent[p.match] = p.Health("", 0).Err() != nil
	}
	return silent
}

// Close closes the idle connections, and stops all fetches from git repositories.
func (r *Router) Close() {
	r.public.Close()
	for _, p := range r.sources() {
		p.Discard()
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if r.clones != nil {
		r.clones.Close()
	}
}
