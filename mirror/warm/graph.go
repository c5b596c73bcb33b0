package warm

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/warm/modlist"
)

// graph is the module graph of one build. It reads the same go.mod files as the go command
// (go.dev/ref/mod#minimal-version-selection, go.dev/ref/mod#graph-pruning).
type graph struct {
	run     *run
	build   *modlist.Build
	mains   map[string]bool
	visited map[visit]bool

	selected  map[string]string // the highest version of each path, except the main modules
	roots     map[string]bool   // the paths that the main module lists
	onlyRoots bool              // whether only the roots provide packages
	minimumGo string            // the highest Go version in the graph
}

// visit is a step through the graph that reads one go.mod.
type visit struct {
	mv module.Version
	// pruned is true if all modules on the way here support pruning. If this one does too, its
	// requirements count, but their go.mod files are not read.
	pruned bool
}

func newGraph(r *run, b *modlist.Build) *graph {
	g := &graph{
		run:       r,
		build:     b,
		mains:     map[string]bool{},
		visited:   map[visit]bool{},
		selected:  map[string]string{},
		roots:     map[string]bool{},
		minimumGo: b.Go,
	}
	for _, main := range b.Mains {
		g.mains[main.Module] = true
	}
	return g
}

func (g *graph) load(ctx context.Context) error {
	mains := g.build.Mains
	if err := g.expand(ctx, mains); err != nil {
		return err
	}

	switch g.build.Kind {
	case modlist.Pasted:
		return g.expandUnpruned(ctx)
	case modlist.Workspace:
		return g.expandUpgrades(ctx)
	case modlist.Tool:
		tools := g.files(mains[0].Require)
		if err := g.expand(ctx, tools); err != nil {
			return err
		}
		mains = slices.Concat(mains, tools)
	}

	g.onlyRoots = true
	for _, main := range mains {
		g.onlyRoots = g.onlyRoots && main.Pruned()
		for _, mv := range main.Require {
			g.roots[mv.Path] = true
		}
	}
	return g.upgradeRoots(ctx)
}

// expand reads the graph below the go.mod files of main modules.
func (g *graph) expand(ctx context.Context, mains []*gomod.File) error {
	var level []visit
	for _, f := range mains {
		for _, mv := range g.require(f) {
			level = append(level, visit{mv: mv, pruned: f.Pruned()})
		}
	}
	return g.walk(ctx, level)
}

// expandUnpruned reads the whole graph below a pasted list, unless the list is known to be pruned.
// A list does not show its go line, but an unpruned one has every module that its members require.
func (g *graph) expandUnpruned(ctx context.Context) error {
	for path := range g.selected {
		if !g.build.Listed[path] {
			return nil
		}
	}
	return g.expand(ctx, []*gomod.File{{Require: g.build.Mains[0].Require}})
}

// upgradeRoots reads the selected version of each root. That is another version than the listed one
// if the go.mod is not tidy.
func (g *graph) upgradeRoots(ctx context.Context) error {
	for {
		var level []visit
		for path := range g.roots {
			v := visit{mv: g.selection(path), pruned: true}
			if v.mv.Version != "" && !g.visited[v] {
				level = append(level, v)
			}
		}

		if err := g.walk(ctx, level); err != nil || len(level) == 0 {
			return err
		}
	}
}

// expandUpgrades completes the graph of a workspace. One module there can upgrade a dependency of
// another, and then no main go.mod lists all that the new version needs. The go command therefore
// treats each upgraded dependency like a main module.
func (g *graph) expandUpgrades(ctx context.Context) error {
	expanded := map[string]string{} // the version of each upgraded path that was expanded last
	for {
		var current, upgraded []module.Version
		for path, v := range expanded {
			if mv := g.selection(path); mv.Version == v {
				current = append(current, mv)
			} else {
				upgraded = append(upgraded, mv)
			}
		}

		for _, f := range slices.Concat(g.build.Mains, g.files(current)) {
			for _, required := range g.require(f) {
				if mv := g.selection(required.Path); mv != required && mv.Version != expanded[mv.Path] {
					upgraded = append(upgraded, mv)
				}
			}
		}
		if len(upgraded) == 0 {
			return nil
		}

		for _, mv := range upgraded {
			expanded[mv.Path] = mv.Version
		}
		if err := g.read(ctx, upgraded); err != nil {
			return err
		}
		if err := g.expand(ctx, g.files(upgraded)); err != nil {
			return err
		}
	}
}

// walk reads the graph level by level.
func (g *graph) walk(ctx context.Context, level []visit) error {
	for len(level) > 0 {
		var versions []module.Version
		for _, v := range level {
			versions = append(versions, v.mv)
		}
		if err := g.read(ctx, versions); err != nil {
			return err
		}

		var next []visit
		for _, v := range level {
			next = append(next, g.step(v)...)
		}
		level = next
	}
	return nil
}

// step adds the requirements of a version that has been read, and returns the visits that follow.
func (g *graph) step(v visit) (next []visit) {
	if g.visited[v] {
		return nil
	}
	g.visited[v] = true

	f := g.file(v.mv)
	if f == nil {
		return nil
	}

	required := g.require(f)
	if v.pruned && f.Pruned() {
		return nil
	}
	for _, mv := range required {
		next = append(next, visit{mv: mv})
	}
	return next
}

// require selects each version that f requires, unless a higher one is already selected. It returns
// the requirements that are not excluded.
func (g *graph) require(f *gomod.File) (required []module.Version) {
	g.minimumGo = modlist.NewerGo(g.minimumGo, "go"+f.Go)

	for _, mv := range f.Require {
		if g.build.Exclude[mv] {
			continue
		}
		if !g.mains[mv.Path] && semver.Compare(mv.Version, g.selected[mv.Path]) > 0 {
			g.selected[mv.Path] = mv.Version
		}
		required = append(required, mv)
	}
	return required
}

func (g *graph) selection(path string) module.Version {
	return module.Version{Path: path, Version: g.selected[path]}
}

// read fetches the go.mod files of versions, or of their replacements.
func (g *graph) read(ctx context.Context, versions []module.Version) error {
	var remote []module.Version
	for _, mv := range versions {
		if to := g.build.Replacement(mv); to.Version != "" {
			remote = append(remote, to)
		} else if g.build.Dirs[to.Path] == nil {
			g.run.reportUnreadDir(g.build, mv)
		}
	}
	return g.run.forEach(ctx, remote, g.run.readMod)
}

// file returns the go.mod that the build uses for mv, or nil if it has not been read.
func (g *graph) file(mv module.Version) *gomod.File {
	to := g.build.Replacement(mv)
	if it := g.run.items[to]; it != nil {
		return it.summary
	}
	return g.build.Dirs[to.Path]
}

func (g *graph) files(versions []module.Version) (files []*gomod.File) {
	for _, mv := range versions {
		if f := g.file(mv); f != nil {
			files = append(files, f)
		}
	}
	return files
}

func (r *run) readMod(ctx context.Context, mv module.Version, it *item) error {
	if it.summary != nil {
		return nil
	}
	if err := r.noteIfMissing(ctx, mv, artifact.Mod, it); err != nil {
		return err
	}

	b, err := r.Source.get(ctx, requestFor(mv, artifact.Mod), smallResponse)
	if len(b) == smallResponse { // the file may be longer, so read it again with a higher limit
		r.largeFileMu.Lock()
		defer r.largeFileMu.Unlock()
		b, err = r.Source.get(ctx, requestFor(mv, artifact.Mod), gomod.MaxRead+1)
	}
	if err != nil {
		return err
	}
	if len(b) > gomod.MaxRead {
		return &versionError{text: fmt.Sprintf(
			"its go.mod is larger than %d MiB, so its requirements are not read; warm a go.sum instead",
			gomod.MaxRead>>20)}
	}

	f, err := gomod.Parse(b)
	if err != nil {
		return &versionError{text: err.Error()}
	}
	it.summary = &gomod.File{Go: f.Go, Require: f.Require}

	cost := 0
	for _, mv := range f.Require {
		cost += requirementCost + len(mv.Path) + len(mv.Version)
	}
	return r.memory.charge(cost)
}
