package upstream

import (
	"context"
	"path/filepath"

	"modmirror/mirror/artifact"
	"modmirror/mirror/upstream/git"
)

// Eraser wraps a [git.Eraser] for the clones of private repositories. It works both before and
// after the Router has opened those clones.
type Eraser struct {
	router *Router
	dir    string
	clones *git.Clones // nil until the router has opened its clones
	eraser *git.Eraser
}

// Erasers returns erasers for the private and public clones in dir, the directory set in
// [Config.Git]. It works on a nil Router too, since an earlier configuration may have left clones
// behind.
func (r *Router) Erasers(dir string) (private *Eraser, direct *git.Eraser) {
	var ofDirect *git.Clones
	if r != nil {
		ofDirect = r.public.clones
	}

	private = &Eraser{router: r, dir: dir, eraser: git.NewEraser(dir, nil)}
	return private, git.NewEraser(filepath.Join(dir, directDir), ofDirect)
}

// Erase deletes the clones that may contain removed versions; see [git.Eraser.Erase]. If the router
// has opened its clones since the last call, Erase first switches to a git.Eraser that locks each
// clone before deleting it.
func (e *Eraser) Erase(ctx context.Context, removed []artifact.Removal) (left int, err error) {
	if r := e.router; r != nil && e.clones == nil {
		// While the clones are not open, the eraser deletes their directories without any locking.
		// Hold the router's lock so that they cannot be opened at the same time.
		r.mu.Lock()
		defer r.mu.Unlock()
		e.clones = r.clones
		if e.clones != nil {
			e.eraser = git.NewEraser(e.dir, e.clones)
		}
	}

	return e.eraser.Erase(ctx, removed)
}
