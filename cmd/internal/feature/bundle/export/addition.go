package export

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sync/atomic"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/feature/bundle"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/warm"
	"modmirror/mirror/warm/modlist"
)

// addition is a version that the operator has not named, with its dependencies. It is exported whole or
// not at all, because "go get" at the other site selects that version, and would fail without them.
type addition struct {
	run     *run
	root    module.Version
	private *private.List
	parts   map[module.Version]describedVersion

	// onlyStored is set once the build has a private module. From then on, only versions that the mirror
	// has recorded are requested. A first fetch makes a private tag permanent, and a private go.mod can
	// name internal modules that the mirror would look up in public.
	onlyStored atomic.Bool
}

type describedVersion struct {
	want   bundle.Want
	answer answer
}

// prepareAddition makes the node fetch the companion of a retraction, and its dependencies. It changes
// nothing in the bundle.
func (r *run) prepareAddition(ctx context.Context, found *retraction) (*addition, error) {
	list, err := private.New(r.private...)
	if err != nil {
		return nil, err
	}
	a := &addition{run: r, root: found.companion, private: list, parts: map[module.Version]describedVersion{}}

	if !found.isListed { // it is probably refused, and then its dependencies are of no use
		if err := a.describe(ctx, []warm.Need{{Module: a.root, Zip: true, Info: true}}); err != nil {
			return nil, err
		}
	}

	// The dependencies come first. Once the zip of the root is stored, the next --since carries it.
	plan, err := r.plan(ctx, a.source(), &modlist.List{Builds: []*modlist.Build{modlist.ToolBuild(a.root)}})
	if err != nil {
		return nil, err
	}
	isRoot := func(n warm.Need) bool { return n.Module == a.root && n.Err == nil }
	if err := a.describe(ctx, slices.DeleteFunc(plan.Needs, isRoot)); err != nil {
		return nil, err
	}

	// Only the zip shows the imports that an untidy go.mod lacks.
	if plan, err = r.plan(ctx, a.source(), &modlist.List{Roots: []module.Version{a.root}}); err != nil {
		return nil, err
	}
	if err := a.describe(ctx, plan.Needs); err != nil {
		return nil, err
	}

	if a.parts[a.root].answer.Zip.IsZero() {
		return nil, fmt.Errorf("%s: its zip is unavailable", a.root)
	}
	return a, nil
}

// source is [run.source], limited by onlyStored.
func (a *addition) source() warm.Source {
	send := func(ctx context.Context, path string, h http.Header) (*http.Response, error) {
		if req, err := artifact.ParseRequest(path); err == nil && a.mustBeStored(req.Module) {
			req.CachedOnly = true
			path = req.Path()
		}
		return a.run.node.get(ctx, path, h)
	}
	return warm.Remote{Send: send, Host: a.run.Conn.Host}
}

func (a *addition) mustBeStored(mv module.Version) bool {
	if a.private.IsConfigured(mv.Path) {
		a.onlyStored.Store(true)
	}
	return a.onlyStored.Load() && mv != a.root && mv.Path != toolchain
}

// describe adds to a.parts the needs that the bundle does not meet yet. It fails if a build would lack one.
func (a *addition) describe(ctx context.Context, needs []warm.Need) error {
	var requests []request
	for _, n := range needs {
		if a.isMet(n) {
			continue
		}

		err := cmp.Or(n.Err, modlist.Check(n.Module))
		if err != nil && !n.Optional {
			return fmt.Errorf("%s: %w", n.Module, err)
		}
		if err == nil {
			// A fresh list of a private module would make its newest tag permanent.
			w := bundle.Want{Module: n.Module, Zip: n.Zip, Info: n.Info, Fresh: !a.private.IsConfigured(n.Module.Path)}
			requests = append(requests, request{Want: w, explicit: !n.Optional})
		}
	}

	requests, err := a.withoutUnrecorded(ctx, requests)
	if err != nil {
		return err
	}
	return a.run.describe(ctx, requests, func(req request, ans answer) error {
		err := a.check(req.Module, ans)
		if err == nil {
			a.parts[req.Module] = describedVersion{want: req.Want, answer: ans}
		}
		if err != nil && (req.explicit || ans.Status >= http.StatusInternalServerError) {
			return fmt.Errorf("%s: %w", req.Module, err)
		}
		return nil
	})
}

// isMet reports whether the bundle or a.parts has the files of a need.
func (a *addition) isMet(n warm.Need) bool {
	if part, ok := a.parts[n.Module]; ok && (part.want.Zip || !n.Zip) {
		return true
	}
	return slices.ContainsFunc(a.run.selection.versionsOf(n.Module.Path), func(v version) bool {
		return v.Module == n.Module && v.hasZip()
	})
}

// withoutUnrecorded omits the optional requests that onlyStored forbids, and fails for any other.
func (a *addition) withoutUnrecorded(ctx context.Context, requests []request) (kept []request, _ error) {
	for _, req := range requests {
		if a.mustBeStored(req.Module) {
			goMod := artifact.Request{Op: artifact.OpArtifact, Module: req.Module, Kind: artifact.Mod, CachedOnly: true}
			resp, err := a.run.node.get(ctx, goMod.Path(), nil)
			if err != nil {
				return nil, err
			}
			resp.Body.Close()

			isStored := resp.StatusCode == http.StatusOK
			if !isStored && req.explicit {
				return nil, fmt.Errorf("%s: it is not stored", req.Module)
			}
			if !isStored {
				continue
			}
		}
		kept = append(kept, req)
	}
	return kept, nil
}

// check returns the reason why the version in an answer cannot be exported, if there is one.
func (a *addition) check(mv module.Version, ans answer) error {
	_, matchesSums := a.run.Builds.Versions[mv].Compare("the mirror", ans.ModSum, ans.ZipSum)
	switch {
	case ans.Status != 0:
		return fmt.Errorf("%d %s: %s", ans.Status, http.StatusText(ans.Status), ans.Reason)
	case ans.Mod == nil:
		return errors.New("it is private; include it with --with-private")
	case !matchesSums:
		return errors.New("it differs from a go.sum")
	}
	return nil
}

// add puts the versions into the bundle, with the lists of the modules that are new there.
func (a *addition) add(ctx context.Context) error {
	versions := slices.Collect(maps.Keys(a.parts))
	module.Sort(versions)

	var newPaths []string
	for _, mv := range versions {
		if _, isSelected := a.run.selection.modules[mv.Path]; !isSelected {
			newPaths = append(newPaths, mv.Path)
		}

		part := a.parts[mv]
		a.run.selection.markDescribed(part.want)
		if err := a.run.add(part.want, part.answer); err != nil {
			return err
		}
	}
	return a.run.addListsOf(ctx, newPaths)
}
