package resolve

import (
	"context"
	"fmt"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/fetch/choose"
)

// Supply adds a part to a view that comes from the catalog alone.
func (r *Resolver) Supply(ctx context.Context, v *choose.View, need choose.Need) error {
	switch need.Kind {
	case choose.NeedFacts:
		facts, err := r.Facts.Of(ctx, v.Path)
		v.Facts = &facts
		return err

	case choose.NeedSet:
		versions, err := r.set(ctx, v.Path, need.Set)
		choose.Put(&v.Sets, need.Set, versions)
		return err

	case choose.NeedStored:
		man, err := r.Manifest(ctx, module.Version{Path: v.Path, Version: need.Versions[0]})
		if err != nil {
			return err
		}
		goMod, _, err := r.inlineGoMod(ctx, man)
		if err != nil { // a list must not depend on one damaged file, which its next request repairs
			r.config.Log.Debug("cannot read the retractions", "module", man.Module.String(), "err", err)
		}
		choose.Put(&v.Stored, need.Versions[0], choose.Stored{IsHeld: man.IsHeld(), GoMod: goMod})
		return nil
	}
	panic(fmt.Sprintf("the catalog cannot supply %+v", need))
}

func (c Catalog) set(ctx context.Context, path string, s choose.Set) ([]string, error) {
	switch s {
	case choose.Published:
		return c.published(ctx, path)
	case choose.WithGoMod:
		return c.WithGoMod(ctx, path)
	case choose.LastListed:
		l, err := c.Listing(ctx, path)
		return l.Versions, err
	}
	return c.Held(ctx, path, nil)
}

func (c Catalog) published(ctx context.Context, path string) ([]string, error) {
	versions, err := c.Index.Versions(ctx, path)
	if artifact.IsAbsent(err) {
		return nil, nil
	}
	return versions, err
}

// WithGoMod returns the versions of a module whose go.mod is stored. They also have an info in an
// outage; see [Resolver.lookUpInfo].
func (c Catalog) WithGoMod(ctx context.Context, path string) (versions []string, _ error) {
	published, err := c.published(ctx, path)
	if err != nil {
		return nil, err
	}

	for _, v := range published {
		man, err := c.Manifest(ctx, module.Version{Path: path, Version: v})
		if err != nil {
			return nil, err
		}
		if !man.Mod.IsZero() {
			versions = append(versions, v)
		}
	}
	return versions, nil
}

// inlineGoMod describes the go.mod of a version, and reports whether the catalog itself stores it.
func (c Catalog) inlineGoMod(ctx context.Context, man artifact.Manifest) (_ modquery.GoMod, isInline bool, _ error) {
	if man.Mod.IsZero() || man.Mod.Size > artifact.MaxInline {
		return modquery.GoMod{Exists: !man.Mod.IsZero()}, false, nil
	}

	data, err := c.Inline(ctx, man, artifact.Mod)
	if err != nil {
		return modquery.GoMod{}, false, err
	}
	return modquery.ParseGoMod(man.Module.Path, data), true, nil
}

// chooseLocally returns the offer for a view that needs no rule and no other host.
func (r *Resolver) chooseLocally(ctx context.Context, v choose.View) (choose.Offer, error) {
	v.Source = r.Source(v.Path)
	for {
		offer, need := choose.Choose(v)
		if need.Kind == choose.Nothing {
			return offer, nil
		}
		if err := r.Supply(ctx, &v, need); err != nil {
			return offer, err
		}
	}
}

// List returns the versions of a module that exist, whether or not a client is offered them. The
// caller must not change the slice. If cachedOnly is true, List does not use the network.
func (r *Resolver) List(ctx context.Context, path string, cachedOnly bool) ([]string, error) {
	req := artifact.Request{Op: artifact.OpList, Module: module.Version{Path: path}, CachedOnly: cachedOnly}
	a, _, err := r.ListOrLatest(ctx, req)
	if err != nil {
		return nil, err
	}

	offer, err := r.chooseLocally(ctx, choose.View{Want: choose.Existing, Path: path, List: &a.Reply})
	return offer.Versions, err
}

// LatestOf returns the one of the given stored versions that stands for @latest. versions must not be
// empty.
func (r *Resolver) LatestOf(ctx context.Context, path string, versions []string) (module.Version, error) {
	offer, err := r.chooseLocally(ctx, choose.View{Want: choose.LatestStored, Path: path, Candidates: versions})
	return module.Version{Path: path, Version: offer.Latest}, err
}

// storedLatest returns the entry for an @latest that stands in for that of the source.
func (r *Resolver) storedLatest(ctx context.Context, path string, versions []string, heldCount int) (*entry, error) {
	mv, err := r.LatestOf(ctx, path, versions)
	if err != nil {
		return nil, err
	}
	return &entry{answer: r.InfoOf(ctx, mv), heldCount: heldCount}, nil
}
