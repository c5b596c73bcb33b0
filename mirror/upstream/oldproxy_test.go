package upstream

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/upstream/git"
	"modmirror/mirror/upstream/git/gittest"
)

const movedApp = "corp.example/team/app"

// sourcesOf returns the source of each artifact of a version of movedApp: "old" or "git".
func sourcesOf(t *testing.T, r *Router, version string) (all string, err error) {
	revision := r.Open(module.Version{Path: movedApp, Version: version})
	for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
		err = revision.Fetch(t.Context(), k, nil, func(_ io.Reader, _ int64, source string) error {
			all += map[bool]string{true: "git ", false: "old "}[strings.HasPrefix(source, "file:")]
			return nil
		})

		if err != nil {
			break
		}
	}
	return all, err
}

// newMovingRouter returns a Router without entries, a host with v1.0.0 to v1.2.0 of movedApp, and
// a function that gives the Router an entry for a directory of that host.
func newMovingRouter(t *testing.T, c Config) (r *Router, use func(dir, oldProxy string)) {
	h := gittest.New(t)
	h.Create("team/app", gittest.Commit{Files: map[string]string{"go.mod": "module " + movedApp + "\n", "util/a.go": ""},
		Tags: []string{"v1.0.0", "v1.1.0", "v1.2.0"}})
	public, err := Parse("off", c)
	if err != nil {
		t.Fatal(err)
	}
	r = NewRouter(public, new(private.List))
	t.Cleanup(r.Close)
	return r, func(dir, oldProxy string) {
		t.Helper()
		recorded := func(context.Context, string) ([]string, error) { return []string{"v0.1.0"}, nil }
		clones, err := r.Clones(git.Config{Dir: t.TempDir(), Env: h.Env(), Recorded: recorded})
		if err != nil {
			t.Fatal(err)
		}
		p, err := OpenGit(Repositories{Match: "corp.example/team/*", URL: "file://" + h.Dir + dir + "/{path}"}, clones, c)
		if err == nil && oldProxy != "" {
			err = p.AddOldProxy(oldProxy, credential.Files{}, c)
		}
		if err != nil {
			t.Fatal(err)
		}
		entries, _ := private.New(private.Entry{Match: p.match, Served: true, Kind: private.FromGit})
		r.Replace(entries, p)
	}
}

func TestOldProxyBeforeGit(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	old := mirrortest.New()
	defer old.Close()
	for _, v := range []string{"@v0.9.0", "@v1.0.0"} {
		old.Add(movedApp + v + "\n-- go.mod --\nmodule " + movedApp + " // before the tag moved\n")
	}
	old.Add(movedApp + "@v1.2.0\n-- go.mod --\nmodule " + movedApp + "\n")
	old.Status("/"+movedApp+"/@v/v1.2.0.zip", 410, "gone")
	old.Add("corp.example/team/deleted@v1.0.0\n-- go.mod --\nmodule corp.example/team/deleted\n")
	r, use := newMovingRouter(t, Config{})
	use("", old.URL())

	for version, want := range map[string]string{"v0.9.0": "old ", "v1.0.0": "old ", "v1.1.0": "git ", "v1.2.0": "git "} {
		if got, err := sourcesOf(t, r, version); err != nil || got != strings.Repeat(want, 3) {
			t.Errorf("%s comes from %q, want %q: %v", version, got, want, err)
		}
	}
	if _, err := sourcesOf(t, r, "v1.9.0"); !artifact.IsAbsent(err) {
		t.Errorf("a version that neither has: %v", err)
	}
	for path, want := range map[string]string{movedApp: "v0.9.0\nv1.0.0\nv1.1.0\nv1.2.0\n", "corp.example/team/deleted": "v1.0.0\n"} {
		if got, err := r.Versions(t.Context(), path); err != nil || string(got) != want {
			t.Errorf("the list of %s is %q, want %q: %v", path, got, want, err)
		}
		if _, err := r.Latest(t.Context(), path); err != nil {
			t.Errorf("@latest of %s: %v", path, err)
		}
	}

	asked := time.Now()
	list, err := r.Ask(t.Context(), artifact.Question{Op: artifact.OpList, Module: module.Version{Path: movedApp}})
	if err != nil || list.AsOf.IsZero() || !list.AsOf.Before(asked) {
		t.Errorf("a list from cached refs is as of %v, and was requested at %v: %v", list.AsOf, asked, err)
	}
	if _, err := r.Versions(t.Context(), "corp.example/team/none"); !artifact.IsAbsent(err) {
		t.Errorf("a module that neither has: %v", err)
	}

	old.Add(movedApp + "/util@v0.1.0\n-- a.go --\n")
	_, listErr := r.Versions(t.Context(), movedApp+"/util")
	_, latestErr := r.Latest(t.Context(), movedApp+"/util")
	if !errors.Is(listErr, artifact.ErrPackageOfParent) || !errors.Is(latestErr, artifact.ErrPackageOfParent) {
		t.Errorf("a module that is a package in git: the list: %v; @latest: %v", listErr, latestErr)
	}

	old.Status("/"+movedApp+"/@v/v1.0.0.zip", 404, "not found")
	if got, err := sourcesOf(t, r, "v1.0.0"); got != "" || !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("with another go.mod in the old proxy, the version comes from %q: %v", got, err)
	}
	for status, want := range map[int]error{503: artifact.ErrUnavailable, 404: artifact.ErrUnavailable, 403: artifact.ErrPolicy} {
		old.Status("/", status, "fetch timed out")
		_, listErr := r.Versions(t.Context(), movedApp)
		got, err := sourcesOf(t, r, "v1.1.0")
		if got != "" || !errors.Is(err, want) || !errors.Is(listErr, want) || artifact.IsAbsent(err) {
			t.Errorf("after a %d, the version comes from %q: %v; the list: %v", status, got, err, listErr)
		}
	}
}

func TestReplaceSources(t *testing.T) {
	t.Parallel()
	metrics := prometheus.NewRegistry()
	r, use := newMovingRouter(t, Config{Metrics: metrics})
	hasGauge := func() bool {
		all, _ := metrics.Gather()
		for _, m := range all {
			if m.GetName() == "modmirror_private_upstream_silent" {
				return true
			}
		}
		return false
	}
	use("/wrong", "")
	if _, err := r.Versions(t.Context(), movedApp); err == nil {
		t.Error("the wrong URL has the module")
	}
	use("", "")
	if _, err := r.Versions(t.Context(), movedApp); err != nil || !hasGauge() {
		t.Errorf("the corrected URL: %v; the gauge exists: %v", err, hasGauge())
	}
	before := r.sources()[0]
	if use("", ""); r.sources()[0] != before {
		t.Error("an unchanged source has lost its caches")
	}
	if r.Replace(nil); r.Private() != nil || hasGauge() {
		t.Errorf("without entries, there are the sources %v; the gauge exists: %v", r.Private(), hasGauge())
	}
}
