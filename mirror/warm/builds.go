package warm

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact/toolchain"
	"modmirror/mirror/warm/modlist"
)

// addBuild adds the files that "go mod download" fetches for b: the go.mod files of the module
// graph, and the zips of the selected versions. With graph pruning, only the modules listed in the
// main go.mod provide packages. For the others, the .info file is fetched instead of the zip.
func (r *run) addBuild(ctx context.Context, b *modlist.Build) error {
	g := newGraph(r, b)
	if err := g.load(ctx); err != nil || b.Kind == modlist.Pasted {
		return err
	}

	for path, v := range g.selected {
		mv := b.Replacement(module.Version{Path: path, Version: v})
		if mv.Version == "" {
			continue
		}
		if g.roots[path] || !g.onlyRoots {
			r.item(mv).needsZip = true
		}
		r.selected[mv] = true
	}
	if len(r.selected) > MaxVersions {
		return errTooManyVersions
	}

	if g.minimumGo != b.Go && toolchain.MaySwitchTo(g.minimumGo) {
		r.minimumGo[g.minimumGo] = true
	}
	return nil
}

// addOptionalBuilds adds the builds that may name versions which do not exist. It must run after
// the other builds, because such a version is a failure if one of those needs it.
func (r *run) addOptionalBuilds(ctx context.Context) error {
	required := map[module.Version]bool{}
	for mv := range r.items {
		required[mv] = true
	}

	for _, b := range r.List.Builds {
		if !b.Optional {
			continue
		}
		if err := r.addBuild(ctx, b); err != nil {
			return err
		}
	}

	for mv, it := range r.items {
		switch {
		case required[mv]:
		case isNotFound(it.err) || modlist.Check(mv) != nil:
			r.skip(mv, "it does not exist, and the workspace or list does not select it")
		case errors.Is(it.err, errNoProxy) && !it.needsZip:
			r.skip(mv, errNoProxy.Error())
		case isForbidden(it.err) && !it.needsZip:
			r.skip(mv, "the workspace or list does not select it, and the mirror refuses it: "+it.err.Error())
		}
	}
	return nil
}

// skip removes a version from the run, and names it in the report.
func (r *run) skip(mv module.Version, reason string) {
	r.skipped[mv.String()+": "+reason] = true
	delete(r.items, mv)
	delete(r.selected, mv)
}

// reportUnreadDir reports that the requirements of mv are unknown, because b replaces it by a
// directory that was not read. That is no failure if the input has a go.sum, which lists them too.
func (r *run) reportUnreadDir(b *modlist.Build, mv module.Version) {
	text := fmt.Sprintf("%s replaces it by %s, whose go.mod cannot be read", b.Name, b.Replacement(mv).Path)
	if b.Optional || b.HasSums {
		r.skipped[mv.Path+": "+text] = true
		return
	}
	r.item(mv).err = &versionError{text: text + "; name the whole checkout, or add its go.sum"}
}

// addSelected adds the .info files of the versions that "go list -m all" prints. A go.sum does not
// mark the selected versions, so we take the highest version of each module.
func (r *run) addSelected() {
	highest := map[string]string{}
	for mv := range r.List.Versions {
		if r.items[mv] != nil && semver.Compare(mv.Version, highest[mv.Path]) > 0 {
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
