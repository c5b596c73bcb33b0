package diff

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/web/browse"
)

const maxRequirements = 2000 // maximum number of requirements listed in a report

// Requirement describes a go.mod requirement that differs between the two versions.
type Requirement struct {
	Path     string `json:"path"` // a module, or "go" or "toolchain"
	Change   Change `json:"change"`
	From     string `json:"from,omitempty"`
	To       string `json:"to,omitempty"`
	Indirect bool   `json:"indirect"`
}

// IsModule reports whether r is neither the go line nor the toolchain line.
func (r Requirement) IsModule() bool { return r.Path != "go" && r.Path != "toolchain" }

// IsDowngrade reports whether r goes back to an older version of a module.
func (r Requirement) IsDowngrade() bool {
	return r.Change == Changed && semver.Compare(r.To, r.From) < 0
}

// group returns the sort key of r: the go and toolchain lines come first, then direct requirements,
// then indirect ones.
func (r Requirement) group() int {
	switch {
	case !r.IsModule():
		return 0
	case !r.Indirect:
		return 1
	}
	return 2
}

// compareGoMod stores the differences between the two go.mod files in r.Requirements. A missing
// go.mod counts as empty. If a go.mod requires a module twice, the higher version counts.
func (r *Report) compareGoMod(_ context.Context, from, to *browse.Module) error {
	var versions [2]map[string]string // required versions by path, in the old and the new go.mod
	var declared [2]string            // the paths in their module lines
	indirect := map[string]bool{}
	for i, m := range []*browse.Module{from, to} {
		data, readErr := m.ReadFile("go.mod", gomod.MaxRead)
		f, err := gomod.Parse(data)
		if !errors.Is(readErr, fs.ErrNotExist) {
			err = errors.Join(readErr, err)
		}
		if err != nil {
			r.RequirementsIncomplete = true
			r.Limits = append(r.Limits, fmt.Sprintf("The requirements are not compared. In %s: %s.",
				m.Version.Version, printable.Clip(err.Error(), 300)))
			return nil
		}

		versions[i] = map[string]string{}
		for j, mv := range f.Require {
			if semver.Compare(mv.Version, versions[i][mv.Path]) > 0 {
				versions[i][mv.Path] = mv.Version
				indirect[mv.Path] = f.Indirect[j]
			}
		}
		versions[i]["go"], versions[i]["toolchain"] = f.Go, f.Toolchain
		declared[i] = f.Module
	}

	if path := declared[1]; path != "" && path != declared[0] && path != to.Version.Path {
		r.APIIncomplete = true
		r.Limits = append(r.Limits, fmt.Sprintf("The go.mod of %s declares the path %s. Clients cannot require %s.",
			to.Version.Version, printable.Clip(path, 300), to.Version))
	}

	paths := slices.AppendSeq(slices.Collect(maps.Keys(versions[0])), maps.Keys(versions[1]))
	slices.Sort(paths)

	all := []Requirement{}
	for _, path := range slices.Compact(paths) {
		if a, b := versions[0][path], versions[1][path]; a != b {
			change := changeOf(a != "", b != "")
			all = append(all, Requirement{Path: path, Change: change, From: a, To: b, Indirect: indirect[path]})
		}
	}
	slices.SortStableFunc(all, func(a, b Requirement) int { return a.group() - b.group() })

	r.Requirements = all
	if len(all) > maxRequirements {
		r.Requirements = slices.Clone(all[:maxRequirements])
		r.Limits = append(r.Limits,
			fmt.Sprintf("Only %d of %d changed requirements are listed.", maxRequirements, len(all)))
	}
	return nil
}
