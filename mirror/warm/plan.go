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
// it must read.
func Plan(ctx context.Context, c Config) ([]Need, error) {
	r := &run{Config: c, items: map[module.Version]*item{}, selected: map[module.Version]bool{}}
	if err := r.plan(ctx); err != nil {
		return nil, err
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
	return needs, nil
}

// plan fills r.items with all versions that the input needs.
func (r *run) plan(ctx context.Context) error {
	if len(r.List.Toolchains)*len(r.Platforms) > maxVersions {
		return errTooManyVersions
	}

	for mv, e := range r.List.Versions {
		r.item(mv).needsZip = e.Zip
	}
	for _, name := range r.List.Toolchains {
		for _, p := range r.Platforms {
			r.item(module.Version{Path: toolchainModule, Version: toolchainVersion + name + "." + p}).needsZip = true
		}
	}

	for _, f := range r.List.Mains {
		if err := r.addBuild(ctx, newMainModule(f)); err != nil {
			return err
		}
	}
	if err := r.addRoots(ctx); err != nil {
		return err
	}

	r.addSelected()
	return nil
}
