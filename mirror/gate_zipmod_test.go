package mirror

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
)

const (
	libZip   = libPath + "@v/v1.0.0.zip"
	libGoMod = libPath + "@v/v1.0.0.mod"
	plainMod = "module example.com/lib\n"
)

var largeMod = plainMod + strings.Repeat("// comment\n", artifact.MaxInline/10)

// zipsWithMod has the files of versions whose .mod file follows from the zip.
var zipsWithMod = map[string]struct{ files, mod string }{
	"a go.mod":           {"-- go.mod --\n" + plainMod + "go 1.21\n", plainMod + "go 1.21\n"},
	"no go.mod":          {"-- a.go --\npackage a\n", plainMod},
	"other line endings": {"-- .mod --\n" + plainMod + "-- go.mod --\nmodule example.com/lib\r\n", plainMod},
	"a large go.mod":     {"-- go.mod --\n" + largeMod, largeMod},
}

// dropGoMod leaves a version as earlier releases have stored it after a request for its zip.
func dropGoMod(t *testing.T, index *fetchtest.MemIndex, mv module.Version) {
	synctest.Wait()
	man := index.State().Manifests[mv]
	man.Mod = artifact.Ref{}

	unstore(index, mv)
	if err := index.Merge(artifact.Publication{Manifest: man}); err != nil {
		t.Fatal(err)
	}
}

func TestZipAndGoModShareOneCommit(t *testing.T) {
	for name, c := range zipsWithMod {
		runInBubble(t, name, func(t *testing.T) {
			g := newRig(t, noLookAhead)
			mv := g.add("example.com/lib@v1.0.0\n" + c.files)
			g.want(libZip, 200, "")

			first, _, err := g.index.Change(t.Context(), 0)
			if err != nil {
				t.Fatal(err)
			}
			want := artifact.RefOf([]byte(c.mod))
			if len(c.mod) > artifact.MaxInline {
				want = artifact.Ref{} // the zip waits for no second blob
			}
			if first.Manifest.Zip.IsZero() || first.Manifest.Mod != want {
				t.Errorf("the first commit has the zip %v and the go.mod %v, want a zip and %v",
					first.Manifest.Zip, first.Manifest.Mod, want)
			}

			g.up.DeleteVersion(mv)
			g.want(libGoMod, 200, c.mod)
			g.wantAsked(libGoMod, 0)
		})
	}
}

func TestZipOfEarlierReleaseHasItsGoMod(t *testing.T) {
	for state, c := range map[string]struct {
		prefix string
		option func(*setup)
	}{
		"the upstream has deleted it": {"", noLookAhead},
		"cached-only":                 {artifact.CachedOnlyPrefix, noLookAhead},
		"offline":                     {"", func(c *setup) { c.Upstream, c.Checksums = nil, nil }},
	} {
		for name, version := range zipsWithMod {
			runInBubble(t, state+", "+name, func(t *testing.T) {
				g := newRig(t, noLookAhead)
				mv := g.add("example.com/lib@v1.0.0\n" + version.files)
				g.want(libZip, 200, "")
				dropGoMod(t, g.index, mv)
				g.up.DeleteVersion(mv)

				g.start(c.option)
				g.want(c.prefix+libGoMod, 200, version.mod)
				if !g.index.State().Manifests[mv].IsHeld() {
					t.Error("the go.mod is not committed")
				}
			})
		}
	}
}

func TestGoModOfZipWithoutQuorum(t *testing.T) {
	for name, c := range map[string]struct {
		passThrough bool
		want        int
	}{"passthrough": {true, 200}, "fail": {false, 503}} {
		runInBubble(t, name, func(t *testing.T) {
			g := newRig(t, noLookAhead, func(config *setup) { config.PassThrough = c.passThrough })
			g.want(zipPath, 200, "")
			dropGoMod(t, g.index, helloV)
			g.up.DeleteVersion(helloV)

			g.index.FailPublish(artifact.ErrNoQuorum)
			g.want(helloPath+"v1.0.0.mod", c.want, "")
			g.want(helloPath+"v1.0.0.mod", c.want, "")
		})
	}
}

func TestGoModComesFromTheZipOfAPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.spread = func(to int, _ artifact.Manifest) error {
			if to == 2 {
				return artifact.ErrUnavailable
			}
			return nil
		}
		c.nodes[0].want(zipPath, 200, "")

		for _, n := range c.nodes {
			dropGoMod(t, n.index, helloV)
		}
		c.up.DeleteVersion(helloV)
		if c.nodes[2].store.Has(c.agreed.State().Manifests[helloV].Zip) {
			t.Fatal("all nodes have the zip, want only a quorum")
		}

		c.nodes[2].want(helloPath+"v1.0.0.mod", 200, "module example.com/hello")
	})
}

// Git's attribute "ident" changes a go.mod only in the zip.
func TestGoModOfZipMustMatchTheRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, noLookAhead)
		const recorded = plainMod + "// $Id$\n"
		mv := g.add("example.com/lib@v1.0.0\n-- .mod --\n" + recorded + "-- go.mod --\n" + plainMod + "// $Id: 1 $\n")
		g.want(libZip, 200, "")
		if man := g.index.State().Manifests[mv]; !man.Mod.IsZero() {
			t.Fatalf("the zip was committed with the go.mod %v, want none", man.Mod)
		}

		g.want(artifact.CachedOnlyPrefix+libGoMod, 404, "")
		g.want(libGoMod, 200, recorded)
	})
}

func TestLeaderStoresMissingGoMods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		n := c.nodes[0]
		n.want(zipPath, 200, "")
		dropGoMod(t, n.index, helloV)
		n.changes[0].Manifest.Mod = artifact.Ref{}
		c.up.DeleteVersion(helloV)
		isHeld := func() bool { return n.index.State().Manifests[helloV].IsHeld() }

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		elected := time.Now().Add(time.Hour)
		go n.fetcher.StoreMissingMods(ctx, func() bool { return time.Now().After(elected) })

		time.Sleep(time.Hour)
		if isHeld() {
			t.Error("a follower has stored the go.mod")
		}

		c.set(func() { c.quorum = false })
		time.Sleep(time.Minute)
		c.set(func() { c.quorum = true })
		time.Sleep(time.Hour)
		if !isHeld() {
			t.Error("the leader has not stored the go.mod after a failed commit")
		}
	})
}
