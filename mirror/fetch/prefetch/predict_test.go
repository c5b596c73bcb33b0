package prefetch

import (
	"fmt"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

const info, mod, zip = artifact.Info, artifact.Mod, artifact.Zip

// client plays a go command, and counts what was predicted for it.
type client struct {
	Run
	unused map[File]int // predicted, and not asked for
	waited map[artifact.Kind]int
}

func (c *client) ask(list []module.Version, kinds ...artifact.Kind) {
	for _, mv := range list {
		for _, k := range kinds {
			if f := (File{mv, k}); c.unused[f] > 0 {
				c.unused[f]--
			} else if v := c.versions[mv]; v == nil || !v.requested.has(k) {
				c.waited[k]++
			}
			for _, f := range c.Asked(File{mv, k}) {
				c.unused[f]++
			}
		}
	}
}

func (c *client) requires(mv module.Version, list []module.Version, pruned bool) {
	for _, f := range c.Requires(mv, list, pruned) {
		c.unused[f]++
	}
}

// every returns every nth of 100 modules.
func every(n int, version string) (list []module.Version) {
	for i := 0; i < 100; i += n {
		list = append(list, module.Version{Path: fmt.Sprintf("example.com/m%02d", i), Version: version})
	}
	return list
}

func TestCommands(t *testing.T) {
	all, roots := every(1, "v1.10.0"), every(2, "v1.10.0")
	load := func(c *client, pruned bool) {
		c.ask(roots[:2], mod)
		c.requires(roots[0], every(1, "v1.9.0"), true)
		c.requires(roots[1], all, pruned)
		c.ask(roots, mod)
		if !pruned {
			c.ask(all, mod)
		}
		clear(c.waited)
	}
	for _, tt := range []struct {
		name                      string
		play                      func(*client)
		infos, mods, zips, wasted int // the first three were not predicted
	}{
		{"go mod download all", func(c *client) { load(c, true); c.ask(all, info, mod); c.ask(all, zip) }, 3, 0, 3, 0},
		{"go mod download", func(c *client) { load(c, true); c.ask(roots, info); c.ask(roots, zip) }, 3, 0, 3, 0},
		{"go mod download without pruning", func(c *client) { load(c, false); c.ask(roots, info); c.ask(roots, zip) }, 50, 0, 3, 0},
		{"go list -m all", func(c *client) { load(c, true); c.ask(all, info) }, 3, 0, 0, 0},
		{"go list -m all, then go build", func(c *client) { load(c, true); c.ask(all, info); c.ask(roots, zip) }, 3, 0, 50, 0},
		{"go build", func(c *client) { c.ask(roots, zip, mod); c.ask(roots, info) }, 1, 1, 50, 0},
		{"go mod tidy", func(c *client) { c.ask(roots, zip, mod) }, 0, 1, 50, 0},
		{"one version after the other", func(c *client) { c.ask(roots, info, mod, zip); c.ask(all, info) }, 100, 50, 50, 0},
		{"interrupted early", func(c *client) { c.ask(all, info); c.ask(all[:3], zip) }, 100, 0, 3, 3 * predictionsPerRequest},
		{"interrupted late", func(c *client) { c.ask(all, info); c.ask(all[:40], zip) }, 100, 0, 3, maxPredictions},
	} {
		c := &client{unused: map[File]int{}, waited: map[artifact.Kind]int{}}
		tt.play(c)
		got := [4]int{c.waited[info], c.waited[mod], c.waited[zip]}
		for f, n := range c.unused {
			if f.Kind != mod { // those of the whole build list are guessed
				got[3] += n
			}
		}
		if want := [4]int{tt.infos, tt.mods, tt.zips, tt.wasted}; got != want {
			t.Errorf("%s: unpredicted infos, go.mod files and zips, and wasted infos and zips = %v, want %v", tt.name, got, want)
		}
	}
}

func TestRunIsBounded(t *testing.T) {
	var r Run
	for i := range 20_000 {
		mv := module.Version{Path: fmt.Sprintf("example.com/m%05d", i), Version: "v1.0.0"}
		r.Asked(File{mv, mod})
		r.Requires(mv, []module.Version{{Path: mv.Path + "/x", Version: "v1.0.0"}}, true)
	}
	if n := max(len(r.versions), len(r.graph), len(r.build)); n < 4000 || n > maxRunBytes/versionBytes {
		t.Errorf("a run keeps %d versions", n)
	}
}

func TestOnlyHighestRequiredVersionIsGuessed(t *testing.T) {
	var r Run
	roots, newer := every(50, "v1.0.0"), module.Version{Path: "example.com/dep", Version: "v1.10.0"}
	for _, mv := range roots {
		r.Asked(File{mv, zip})
		r.Asked(File{mv, mod})
	}

	if got := r.Requires(roots[0], []module.Version{newer}, true); len(got) != 1 || got[0] != (File{newer, mod}) {
		t.Errorf("predicted %v, want the go.mod of %v", got, newer)
	}
	if got := r.Requires(roots[1], []module.Version{{Path: newer.Path, Version: "v1.9.0"}}, true); got != nil {
		t.Errorf("predicted %v for an older version, want nothing", got)
	}
}
