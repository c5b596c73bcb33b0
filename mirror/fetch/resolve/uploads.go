package resolve

import (
	"context"
	"fmt"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/choose"
)

// uploads answers for uploaded modules, whose source is the catalog. Its answers are never cached, so
// a node offers a version as soon as it has applied the commit.
type uploads struct {
	catalog Catalog
	config  *Config
	dirs    *directories
}

// fromUploads answers a list or @latest request.
func (p *pathCache) fromUploads(ctx context.Context, path string, cachedOnly bool) (*Answer, error) {
	u := p.uploads
	published, err := u.catalog.Index.Versions(ctx, path)
	if err == nil && len(published) == 0 && !cachedOnly {
		if err := u.CatchUp(ctx, module.Version{Path: path}); err != nil {
			return nil, err
		}
		published, err = u.catalog.Index.Versions(ctx, path)
	}
	if err != nil {
		return nil, err
	}
	if len(published) == 0 {
		return nil, artifact.NotExist("%s: no version has been published", path)
	}

	if p.op == artifact.OpList {
		return NewList(choose.Reply{}, ""), nil // package choose takes the versions from the catalog
	}
	mv, err := p.LatestOf(ctx, path, published)
	if err != nil {
		return nil, err
	}
	return p.InfoOf(ctx, mv), nil
}

// queryUploads resolves a version, or the commit of an uploaded pseudo-version.
func (u *uploads) queryUploads(ctx context.Context, mv module.Version) (*Answer, error) {
	man, err := u.catalog.Manifest(ctx, u.catalog.resolveLocally(ctx, mv))
	if err != nil {
		return nil, err
	}
	if man.Record.IsZero() {
		if err := u.checkAbsent(ctx, mv); err != nil {
			return nil, err
		}
		return nil, artifact.NotExist("%s: an uploaded module has no branches or commits; name a published version", mv)
	}
	return u.catalog.InfoOf(ctx, man.Module), nil
}

// CatchUp waits until the catalog has all acknowledged uploads. Call it before answering that mv,
// whose version may be empty, does not exist.
//
// Without a leader it fails, unless the go command requests mv while it searches for a package of a
// stored module. Such a request needs its 404, or stored modules could not be used in an outage.
func (u *uploads) CatchUp(ctx context.Context, mv module.Version) error {
	if err := u.checkAbsent(ctx, mv); err != nil || u.config.Sync == nil {
		return err
	}

	syncCtx, cancel := context.WithTimeout(ctx, u.config.StaleWait)
	defer cancel()
	if u.config.Sync(syncCtx) == nil || u.dirs.isOnSearchPath(ctx, mv) {
		return nil
	}
	return fmt.Errorf("%s is not on this node, which may have missed an upload: %w", mv, artifact.ErrNoQuorum)
}

// checkAbsent keeps the 404 for a list on the search path of a stored module, so that an upload to a
// copy of the mirror cannot stop the search for that module.
func (u *uploads) checkAbsent(ctx context.Context, mv module.Version) error {
	err := u.config.CheckAbsent(mv)
	if err != nil && mv.Version == "" && u.dirs.isOnSearchPath(ctx, mv) {
		return nil
	}
	return err
}
