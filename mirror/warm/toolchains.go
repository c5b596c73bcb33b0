package warm

import (
	"cmp"
	"context"
	"slices"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/toolchain"
	"modmirror/mirror/warm/modlist"
)

// latestToolchain is the name under which the report shows a failure to list the toolchains.
var latestToolchain = module.Version{Path: toolchain.Path, Version: modlist.LatestGo}

// addToolchains adds the toolchains that the input names, and those that its dependencies require.
func (r *run) addToolchains(ctx context.Context) (err error) {
	if len(r.Platforms) == 0 {
		return nil
	}
	if (len(r.List.Toolchains)+len(r.minimumGo))*len(r.Platforms) > maxVersions {
		return errTooManyVersions
	}

	var listed []toolchain.Toolchain
	isQuery := func(name string) bool { return name == modlist.LatestGo || toolchain.IsSeries(name) }
	if hasQuery := slices.ContainsFunc(r.List.Toolchains, isQuery); hasQuery || len(r.minimumGo) > 0 {
		if listed, err = r.listToolchains(ctx, hasQuery); err != nil {
			return err
		}
	}

	// A proxy may have toolchains that it does not list, so each choice has fallbacks.
	complete, all := toolchain.Releases(listed, r.Platforms...), toolchain.Releases(listed)
	for _, name := range r.List.Toolchains {
		if name == modlist.LatestGo {
			name = ""
		}
		if name == "" || toolchain.IsSeries(name) {
			name = cmp.Or(toolchain.Newest(complete, name), toolchain.Newest(all, name), toolchain.First(name))
		}
		r.addRelease(name)
	}

	if len(listed) == 0 {
		return r.addUnlistedToolchains(ctx)
	}
	for name := range r.minimumGo {
		r.addRelease(cmp.Or(toolchain.Switch(complete, name), toolchain.Switch(all, name), toolchain.First(name)))
	}
	return nil
}

// addUnlistedToolchains adds the toolchains that dependencies require, on a mirror that lists none.
// If its policy or its upstream rules them out, clients bring their own Go, so that is no failure.
func (r *run) addUnlistedToolchains(ctx context.Context) error {
	var added []module.Version
	for name := range r.minimumGo {
		for _, p := range r.Platforms {
			mv := toolchain.Toolchain{Release: toolchain.First(name), Platform: p}.Module()
			if r.items[mv] == nil {
				added = append(added, mv)
			}
			r.item(mv).needsZip = true
		}
	}
	if err := r.forEach(ctx, added, r.fetch); err != nil {
		return err
	}

	for _, mv := range added {
		if err := r.items[mv].err; isNotFound(err) || isForbidden(err) {
			r.skip(mv, "the mirror offers no toolchains, so install this Go or a newer one yourself: "+err.Error())
		}
	}
	return nil
}

// listToolchains returns the mirror's toolchains. A refusal is a failure only if required is true.
func (r *run) listToolchains(ctx context.Context, required bool) (listed []toolchain.Toolchain, err error) {
	err = r.forEach(ctx, []module.Version{latestToolchain}, func(ctx context.Context, _ module.Version, _ *item) error {
		req := artifact.Request{Op: artifact.OpList, Module: module.Version{Path: toolchain.Path}}
		list, err := r.Source.get(ctx, req, maxSearchedList)
		listed = toolchain.ParseList(list)
		return err
	})

	listErr := r.item(latestToolchain).err
	if listErr == nil || isNotFound(listErr) || isForbidden(listErr) && !required {
		delete(r.items, latestToolchain)
	}
	return listed, err
}

// addRelease adds a release for all platforms. If release is "", it reports that none was found.
func (r *run) addRelease(release string) {
	if release == "" {
		it := r.item(latestToolchain)
		it.err = cmp.Or[error](it.err, &versionError{text: "the mirror lists no Go release; name one, as in go@1.26.1"})
		return
	}

	for _, p := range r.Platforms {
		r.item(toolchain.Toolchain{Release: release, Platform: p}.Module()).needsZip = true
	}
}
