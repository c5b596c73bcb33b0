package warm

import (
	"context"
	"maps"
	"slices"

	"golang.org/x/mod/module"
)

// Need describes which files of a module version a build requires.
type Need struct {
	Module module.Version
	Zip    bool // the zip is needed, not just the go.mod
	Info   bool // the .info file is needed
	// Optional is true if only "go list -m all" needs the version. Such a version may not exist.
	Optional bool
	Err      error // the error from reading its requirements or resolving its query
}

// Plan returns the versions that [Run] would fetch, in order. It fetches only the go.mod files that
// it must read, and toolchains that the mirror does not list.
func Plan(ctx context.Context, c Config) ([]Need, Skipped, error) {
	r := newRun(c)
	if err := r.plan(ctx); err != nil {
		return nil, nil, err
	}

	all := slices.Collect(maps.Keys(r.items))
	module.Sort(all)

	needs := make([]Need, len(all))
	for i, mv := range all {
		it := r.items[mv]
		needs[i] = Need{
			Module:   mv,
			Zip:      it.needsZip,
			Info:     it.needsZip || it.selected,
			Optional: it.onlyInfo,
			Err:      it.err,
		}
	}
	return needs, r.allSkipped(), nil
}

// plan fills r.items with all versions that the input needs.
func (r *run) plan(ctx context.Context) error {
	for mv, e := range r.List.Versions {
		r.item(mv).needsZip = e.Zip
	}

	for _, b := range r.List.Builds {
		if b.Optional {
			continue
		}
		if err := r.addBuild(ctx, b); err != nil {
			return err
		}
	}
	if err := r.addRoots(ctx); err != nil {
		return err
	}
	if err := r.addOptionalBuilds(ctx); err != nil {
		return err
	}

	r.addSelected()
	return r.addToolchains(ctx)
}
