package warm

import (
	"context"
	"fmt"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
)

// summary is the part of a go.mod that the module graph needs.
type summary struct {
	require []module.Version
	pruned  bool // the go.mod lists all modules that its packages need (go.dev/ref/mod#graph-pruning)
}

// summarize extracts a summary from the main module's go.mod.
func summarize(f *modfile.File) *summary {
	s := &summary{pruned: f.Go != nil && (&gomod.File{Go: f.Go.Version}).Pruned()}
	for _, r := range f.Require {
		s.require = append(s.require, r.Mod)
	}
	return s
}

// mainModule is the module being built. The replace and exclude directives of all other modules are
// ignored.
type mainModule struct {
	*summary
	path    string
	replace map[module.Version]module.Version
	exclude map[module.Version]bool
}

func newMainModule(f *modfile.File) mainModule {
	m := mainModule{
		summary: summarize(f),
		replace: map[module.Version]module.Version{},
		exclude: map[module.Version]bool{},
	}
	if f.Module != nil {
		m.path = f.Module.Mod.Path
	}

	for _, r := range f.Replace {
		m.replace[r.Old] = r.New
	}
	for _, e := range f.Exclude {
		m.exclude[e.Mod] = true
	}
	return m
}

// replacement returns the version whose files the build uses for mv. If mv is excluded or replaced
// by a directory, ok is false.
func (m mainModule) replacement(mv module.Version) (_ module.Version, ok bool) {
	to, ok := m.replace[mv]
	if !ok {
		to, ok = m.replace[module.Version{Path: mv.Path}]
	}
	if !ok {
		to = mv
	}
	return to, to.Version != "" && !m.exclude[mv]
}

// addBuild adds the files that "go mod download" fetches for m: the go.mod files of the module
// graph, and the zips of the selected versions. With graph pruning, only the modules listed in m's
// go.mod provide packages. For the others, the .info file is fetched instead of the zip.
func (r *run) addBuild(ctx context.Context, m mainModule) error {
	selected, err := r.selectVersions(ctx, m)
	if err != nil {
		return err
	}

	listed := map[string]bool{}
	for _, mv := range m.require {
		listed[mv.Path] = true
	}

	for path, v := range selected {
		mv, ok := m.replacement(module.Version{Path: path, Version: v})
		if !ok || path == m.path {
			continue
		}
		if listed[path] || !m.pruned {
			r.item(mv).needsZip = true
		}
		r.selected[mv] = true
	}

	if len(r.selected) > maxVersions {
		return errTooManyVersions
	}
	return nil
}

// addSelected adds the .info files of the versions that "go list -m all" prints. A go.sum does not
// mark the selected versions, so we take the highest version of each module.
func (r *run) addSelected() {
	highest := map[string]string{}
	for mv := range r.List.Versions {
		if semver.Compare(mv.Version, highest[mv.Path]) > 0 {
			highest[mv.Path] = mv.Version
		}
	}
	for path, version := range highest {
		r.selected[module.Version{Path: path, Version: version}] = true
	}

	for mv := range r.selected {
		if r.items[mv] == nil {
			r.item(mv).onlyInfo = true
		}
		r.items[mv].selected = true
	}
}

// selectVersions reads the module graph level by level, and returns the highest version of each
// path (go.dev/ref/mod#minimal-version-selection).
func (r *run) selectVersions(ctx context.Context, m mainModule) (map[string]string, error) {
	selected := map[string]string{}
	expanded := map[module.Version]bool{} // versions whose requirements have been queued

	// require selects each version that s requires, unless a higher one is already selected. It
	// returns the required versions with replacements applied.
	require := func(s *summary) (next []module.Version) {
		for _, mv := range s.require {
			if !m.exclude[mv] && semver.Compare(mv.Version, selected[mv.Path]) > 0 {
				selected[mv.Path] = mv.Version
			}
			if mv, ok := m.replacement(mv); ok {
				next = append(next, mv)
			}
		}
		return next
	}

	// Graph pruning applies only to the first level. If both the main module and a direct
	// dependency support pruning, that dependency's requirements count, but their go.mod files are
	// not read.
	prune := m.pruned
	level := require(m.summary)
	for len(level) > 0 {
		if err := r.forEach(ctx, level, r.readMod); err != nil {
			return nil, err
		}

		var next []module.Version
		for _, mv := range level {
			s := r.items[mv].summary
			if s == nil || expanded[mv] {
				continue
			}
			required := require(s)
			if !prune || !s.pruned {
				expanded[mv] = true
				next = append(next, required...)
			}
		}
		level = next
		prune = false
	}
	return selected, nil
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
	it.summary = &summary{require: f.Require, pruned: f.Pruned()}

	cost := 0
	for _, mv := range f.Require {
		cost += requirementCost + len(mv.Path) + len(mv.Version)
	}
	return r.memory.charge(cost)
}
