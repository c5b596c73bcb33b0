package upstream

import (
	"context"
	"slices"
	"sync"

	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/task"
	"modmirror/mirror/upstream/git"
)

// sourceSet is an immutable set of sources for private modules.
type sourceSet struct {
	all      []*Private
	replaced chan struct{} // closed when the Router switches to a new set
}

// sources returns the current sources for private modules. r may be nil.
func (r *Router) sources() []*Private {
	if r == nil {
		return nil
	}
	return r.private.Load().all
}

func (r *Router) setSources(all []*Private) {
	if old := r.private.Swap(&sourceSet{all: all, replaced: make(chan struct{})}); old != nil {
		close(old.replaced)
	}
}

// Clones returns the clones that the git sources of r share. The first call opens them.
func (r *Router) Clones(c git.Config) (*git.Clones, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.clones == nil {
		clones, err := git.Open(c)
		if err != nil {
			return nil, err
		}
		r.clones = clones
	}
	return r.clones, nil
}

// Replace switches the router to a new private module configuration. Requests in flight finish
// using their old source. Sources with unchanged settings are kept, along with their connections
// and caches. Git sources must use [Router.Clones]. Replace must not be called concurrently.
func (r *Router) Replace(entries *private.List, sources ...*Private) {
	old, next := r.sources(), slices.Clone(sources)
	for i, p := range next {
		if same := slices.IndexFunc(old, func(o *Private) bool { return o.spec == p.spec }); same >= 0 {
			next[i] = old[same]
			p.Discard()
		}
	}

	// Install both sets during the switch, so that concurrent requests find a source whether they
	// see the old entries or the new ones.
	r.setSources(slices.Concat(next, old))
	r.modules.Replace(entries)
	r.setSources(next)

	for _, p := range old {
		if !slices.Contains(next, p) {
			p.unregister()
			p.Discard()
		}
	}
	for _, p := range next {
		p.register()
	}
}

// Watch runs [List.Watch] for all sources until ctx is done.
func (r *Router) Watch(ctx context.Context) {
	var g sync.WaitGroup
	g.Go(func() { r.public.Watch(ctx) })
	for ctx.Err() == nil {
		r.private.Load().watch(ctx)
	}
	g.Wait()
}

// watch runs [List.Watch] for the sources in s until s is replaced or ctx is done.
func (s *sourceSet) watch(ctx context.Context) {
	var g sync.WaitGroup
	defer g.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	for _, p := range s.all {
		for ; p != nil; p = p.old {
			list := p.List
			g.Go(func() { list.Watch(ctx) })
		}
	}

	task.Await(ctx, s.replaced)
}
