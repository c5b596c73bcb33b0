package offer

import (
	"context"
	"errors"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/policy"
)

// LatestStored returns the candidate that the go command would select for @latest if the source
// listed only the stored versions. The candidates must be among these. It does not use the network.
//
// Web pages have no rule of their own for this, so they name the version that a build gets.
func (f *Filter) LatestStored(ctx context.Context, path string, stored, candidates []string) (modquery.Latest, error) {
	r, err := f.rulesOf(ctx, path, guard.Alias{})
	if err != nil {
		return modquery.Latest{}, err
	}

	// An edge learns of a deleted tag first as a version that its centre does not list.
	tagged, err := f.config.Resolver.Tagged(ctx, path, filterVersions(stored, func(v string) bool { return !r.IsRetracted(v) }))
	if err != nil {
		return modquery.Latest{}, err
	}
	offered, err := r.offeredOf(ctx, tagged)
	if err == nil && !f.config.Resolver.Source(path).IsPublic {
		offered, err = f.offeredAsAlias(ctx, path, offered)
	}
	if err != nil {
		return modquery.Latest{}, err
	}

	goMod := func(v string) (modquery.GoMod, bool) { return f.storedGoMod(ctx, r.At(v)) }
	isHarmful := func(v string) bool { return !r.AllowsAll() && isRemovalOrBlock(r.checkLocally(ctx, v)) }
	s := modquery.Stored{Path: path, Tagged: tagged, Offered: offered, GoMod: goMod, IsHarmful: isHarmful}
	return s.Latest(candidates), ctx.Err()
}

// storedGoMod is like goModOf, but takes no missing go.mod from its zip, which may be in the bucket.
func (f *Filter) storedGoMod(ctx context.Context, mv module.Version) (modquery.GoMod, bool) {
	if _, isCached := f.goMods.Get(mv.String()); !isCached {
		if man, _ := f.config.Resolver.Manifest(ctx, mv); man.Mod.IsZero() { // also after an error
			return modquery.GoMod{}, false
		}
	}

	m, err := f.goModOf(ctx, mv, resolve.CachedOnly)
	return m, err == nil
}

// offeredOf filters versions as a list does, but with local data only.
func (r rules) offeredOf(ctx context.Context, versions []string) ([]string, error) {
	if r.AllowsAll() {
		return versions, nil
	}

	c, cancel, err := r.newChoice(ctx, resolve.CachedOnly)
	if err != nil {
		return nil, err
	}
	defer cancel()
	return c.choose(ctx, versions)
}

// offeredAsAlias is [rules.offeredOf] for the rules of the repository that hosts a module.
func (f *Filter) offeredAsAlias(ctx context.Context, path string, versions []string) ([]string, error) {
	alias, err := f.NewestAlias(ctx, path)
	if err != nil {
		return nil, err
	}
	if alias.Path == "" {
		return versions, nil
	}

	r, err := f.rulesOf(ctx, path, alias)
	if err != nil {
		return nil, err
	}
	return r.offeredOf(ctx, versions)
}

func isRemovalOrBlock(err error) bool {
	if refusal, ok := errors.AsType[*artifact.PolicyError](err); ok {
		return refusal.Rule == policy.BlockRule || refusal.Rule == policy.RemovalRule
	}
	_, isRemoval := errors.AsType[*artifact.RemovedError](err)
	return isRemoval
}
