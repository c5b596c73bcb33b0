package warm

import (
	"cmp"
	"context"
	"slices"
	"strings"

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
		for name, origin := range r.List.Origins {
			if origin == modlist.GoQuery {
				r.skipped["go@"+strings.TrimPrefix(name, "go")+": the platform is none"] = true
			}
		}
		return nil
	}
	if (len(r.List.Toolchains)+len(r.minimumGo))*len(r.Platforms) > MaxVersions {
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
	var implied []string
	for _, name := range r.List.Toolchains {
		origin := r.List.Origins[name]
		if name == modlist.LatestGo {
			name = ""
		}
		if name == "" || toolchain.IsSeries(name) {
			name = cmp.Or(toolchain.Newest(complete, name), toolchain.Newest(all, name), toolchain.First(name))
		}

		if origin == modlist.GoLine {
			implied = append(implied, name)
		} else {
			r.addRelease(name, origin)
		}
	}
	if err := r.addImplied(ctx, implied, isForbidden); err != nil {
		return err
	}

	implied = nil
	for name := range r.minimumGo {
		implied = append(implied,
			cmp.Or(toolchain.Switch(complete, name), toolchain.Switch(all, name), toolchain.First(name)))
	}
	return r.addImplied(ctx, implied, func(err error) bool {
		return isForbidden(err) || isNotFound(err) && len(listed) == 0 // the upstream has no toolchains
	})
}

// addImplied adds releases that only go lines ask for. Such a line is a minimum, and clients with a
// newer Go download nothing. So a toolchain is skipped if isRuledOut reports true for its error.
func (r *run) addImplied(ctx context.Context, releases []string, isRuledOut func(error) bool) error {
	var added []module.Version
	for _, release := range releases {
		for _, p := range r.Platforms {
			mv := toolchain.Toolchain{Release: release, Platform: p}.Module()
			if r.items[mv] == nil || r.items[mv].onlyInfo {
				added = append(added, mv)
			}
			r.needZip(mv)
		}
	}
	if err := r.forEach(ctx, added, r.fetch); err != nil {
		return err
	}

	for _, mv := range added {
		if err := r.items[mv].err; isRuledOut(err) {
			r.skip(mv, "only a go line implies it, so install this Go or a newer one yourself: "+err.Error())
		}
	}
	return nil
}

func (r *run) needZip(mv module.Version) {
	it := r.item(mv)
	it.needsZip, it.onlyInfo = true, false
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
func (r *run) addRelease(release string, origin modlist.Origin) {
	if release == "" {
		it := r.item(latestToolchain)
		it.err = cmp.Or[error](it.err, &versionError{text: "the mirror lists no Go release; name one, as in go@1.27.5"})
		return
	}

	for _, p := range r.Platforms {
		r.needZip(toolchain.Toolchain{Release: release, Platform: p}.Module())
	}

	// On every platform, "go get go@1.26.1" requests this info to see that the release exists.
	witness := toolchain.Toolchain{Release: release, Platform: "linux-amd64"}.Module()
	if origin == modlist.GoQuery && r.items[witness] == nil {
		r.items[witness] = &item{onlyInfo: true, selected: true}
	}
}
