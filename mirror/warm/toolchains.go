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
	if len(r.minimumGo) > 0 || slices.ContainsFunc(r.List.Toolchains, isQuery) {
		if listed, err = r.listToolchains(ctx); err != nil {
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
	for name := range r.minimumGo {
		r.addRelease(cmp.Or(toolchain.Switch(complete, name), toolchain.Switch(all, name), toolchain.First(name)))
	}
	return nil
}

func (r *run) listToolchains(ctx context.Context) (listed []toolchain.Toolchain, err error) {
	err = r.forEach(ctx, []module.Version{latestToolchain}, func(ctx context.Context, _ module.Version, _ *item) error {
		req := artifact.Request{Op: artifact.OpList, Module: module.Version{Path: toolchain.Path}}
		list, err := r.Source.get(ctx, req, maxSearchedList)
		listed = toolchain.ParseList(list)
		return err
	})

	if listErr := r.item(latestToolchain).err; listErr == nil || isNotFound(listErr) {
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
