package resolve

import (
	"context"
	"slices"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard/shadow"
)

// IsUnlisted reports whether a module was stored as private, but is missing from this node's list
// of private modules.
func (r *Resolver) IsUnlisted(path string) bool {
	return r.config.Private.Classify(path, r.config.Index) == private.Unlisted
}

// visibleIndex is the catalog as clients may see it. It hides private modules that are missing from
// this node's configuration (see [private.Unlisted]). Its version lists also omit public versions
// that are refused because their path is now private.
type visibleIndex struct {
	Index
	private  *private.List
	shadowed *shadow.Finder
}

// hides reports whether mv is a stored private version whose module is missing from this node's
// configuration.
func (x visibleIndex) hides(ctx context.Context, mv module.Version) bool {
	if x.private.Of(mv.Path) != nil {
		return false
	}
	man, err := x.Index.Manifest(ctx, mv)
	return err == nil && x.private.IsUnlisted(man)
}

func (x visibleIndex) Manifest(ctx context.Context, mv module.Version) (artifact.Manifest, error) {
	man, err := x.Index.Manifest(ctx, mv)
	if err == nil && x.private.IsUnlisted(man) {
		return artifact.Manifest{}, artifact.NotExist("manifest of %s", mv)
	}
	return man, err
}

func (x visibleIndex) Versions(ctx context.Context, path string) ([]string, error) {
	versions, err := x.Index.Versions(ctx, path)
	return x.filter(ctx, path, versions, err)
}

func (x visibleIndex) FirstVersion(ctx context.Context, path string) (string, error) {
	first, err := x.Index.FirstVersion(ctx, path)
	if first == "" {
		return "", err
	}

	visible, err := x.filter(ctx, path, []string{first}, err)
	if len(visible) == 0 && err == nil { // the first version is hidden, but others may not be
		visible, err = x.Versions(ctx, path)
	}
	if len(visible) == 0 {
		return "", err
	}
	return visible[0], err
}

func (x visibleIndex) Held(ctx context.Context, path string, skip func(version string) bool) ([]string, error) {
	versions, err := x.Index.Held(ctx, path, skip)
	return x.filter(ctx, path, versions, err)
}

// filter takes the versions and error returned by an Index method, and removes the versions that
// clients must not see.
func (x visibleIndex) filter(ctx context.Context, path string, versions []string, err error) ([]string, error) {
	if len(versions) > 0 && x.hides(ctx, module.Version{Path: path, Version: versions[0]}) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	refused, err := x.shadowed.Refused(ctx, path)
	if len(refused) == 0 {
		return versions, err
	}
	return slices.DeleteFunc(slices.Clone(versions), func(v string) bool { return refused[v] != nil }), nil
}

func (x visibleIndex) Listing(ctx context.Context, path string) (artifact.Listing, error) {
	l, err := x.Index.Listing(ctx, path)
	if err == nil && x.hidesListing(ctx, path, l) {
		return artifact.Listing{}, artifact.NotExist("listing of %s", path)
	}
	return l, err
}

// hidesListing reports whether clients must not see l, a module's stored version list. That is so
// if the module is [private.Unlisted], or it is private and the listing came from the
// public upstream. A private source's listing is committed only after one of its versions, so a
// listing without a visible version must be the public one.
func (x visibleIndex) hidesListing(ctx context.Context, path string, l artifact.Listing) bool {
	if x.private.Of(path) == nil {
		first, err := x.Index.FirstVersion(ctx, path)
		return err == nil && first != "" && x.hides(ctx, module.Version{Path: path, Version: first})
	}

	if !x.private.IsConfigured(path) || l.IsNoModule() {
		return false
	}
	first, err := x.FirstVersion(ctx, path)
	return err == nil && first == ""
}
