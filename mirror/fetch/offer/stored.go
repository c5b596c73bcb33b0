package offer

import (
	"context"
	"errors"
	"slices"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/fetch/choose"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/policy"
)

// LatestStored returns the candidate that the go command would select for @latest if the source
// listed only the stored versions. The candidates must be among these. It does not use the network.
//
// Web pages have no rule of their own for this, so they name the version that a build gets.
func (f *Filter) LatestStored(ctx context.Context, path string, stored, candidates []string) (modquery.Latest, error) {
	r, err := f.config.Guard.Module(ctx, path)
	if err != nil {
		return modquery.Latest{}, err
	}

	// An edge learns of a deleted tag first as a version that its centre does not list.
	tagged, err := f.config.Resolver.Tagged(ctx, path, slices.DeleteFunc(slices.Clone(stored), r.IsRetracted))
	if err != nil {
		return modquery.Latest{}, err
	}

	allowed := f.newSelection(choose.Allowed, path, choose.Client{CachedOnly: true})
	defer allowed.close()
	allowed.view.Candidates = tagged
	if allowed.choose(ctx); allowed.err != nil {
		return modquery.Latest{}, allowed.err
	}

	goMod := func(v string) (modquery.GoMod, bool) { return f.storedGoMod(ctx, r.At(v)) }
	isHarmful := func(v string) bool {
		return !r.AllowsAll() && isRemovalOrBlock(allowed.rules[0].check(ctx, guard.Question{Version: v}).Err)
	}
	s := modquery.Stored{Path: path, Tagged: tagged, Offered: allowed.result.Versions, GoMod: goMod, IsHarmful: isHarmful}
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

func isRemovalOrBlock(err error) bool {
	if refusal, ok := errors.AsType[*artifact.PolicyError](err); ok {
		return refusal.Rule == policy.BlockRule || refusal.Rule == policy.RemovalRule
	}
	_, isRemoval := errors.AsType[*artifact.RemovedError](err)
	return isRemoval
}
