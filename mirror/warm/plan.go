package warm

import (
	"context"
	"maps"
	"slices"

	"golang.org/x/mod/module"

	"modmirror/mirror/warm/modlist"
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

// Planned is the result of [Plan].
type Planned struct {
	Needs   []Need // in order
	Skipped Skipped
	Advice  Advice
}

// Plan returns the versions that [Run] would fetch. It fetches only the files that it must read,
// and the toolchains that it must skip if the mirror refuses them.
func Plan(ctx context.Context, c Config) (Planned, error) {
	r := newRun(c)
	if err := r.plan(ctx); err != nil {
		return Planned{}, err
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
	return Planned{Needs: needs, Skipped: r.allSkipped(), Advice: append(r.advice, r.pins...)}, nil
}

// addListed adds the versions that the input lists, except the go.sum lines for a path that a
// go.work replaces by a directory. The graph of a build adds those that it does need.
func (r *run) addListed() {
	workspaceOf := map[string]string{}
	for _, b := range r.List.Builds {
		if b.Kind == modlist.Workspace {
			for path := range b.Local {
				workspaceOf[path] = b.Name
			}
		}
	}

	for mv, e := range r.List.Versions {
		if name := workspaceOf[mv.Path]; name != "" && len(e.Pins) > 0 {
			r.skipped[mv.Path+": its go.sum lines, because "+name+" replaces it by a directory"] = true
		} else {
			r.item(mv).needsZip = e.Zip
		}
	}
}

// plan fills r.items with all versions that the input needs.
func (r *run) plan(ctx context.Context) error {
	r.addListed()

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
	if err := r.markNoProxy(); err != nil {
		return err
	}
	return r.addToolchains(ctx)
}
