package gate_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/rig"
)

var largeMod = rig.PlainMod + strings.Repeat("// comment\n", artifact.MaxInline/10)

// zipsWithMod has the files of versions whose .mod file follows from the zip.
var zipsWithMod = map[string]struct{ files, mod string }{
	"a go.mod":           {"-- go.mod --\n" + rig.PlainMod + "go 1.21\n", rig.PlainMod + "go 1.21\n"},
	"no go.mod":          {"-- a.go --\npackage a\n", rig.PlainMod},
	"other line endings": {"-- .mod --\n" + rig.PlainMod + "-- go.mod --\nmodule example.com/lib\r\n", rig.PlainMod},
	"a large go.mod":     {"-- go.mod --\n" + largeMod, largeMod},
}

func TestZipAndGoModShareOneCommit(t *testing.T) {
	for name, c := range zipsWithMod {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := rig.New(t, rig.NoLookAhead)
			mv := g.Add("example.com/lib@v1.0.0\n" + c.files)
			g.Want(rig.LibZip, 200, "")

			first, _, err := g.Index.Change(t.Context(), 0)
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

			g.Up.DeleteVersion(mv)
			g.Want(rig.LibGoMod, 200, c.mod)
			g.WantAsked(rig.LibGoMod, 0)
		})
	}
}

func TestZipOfEarlierReleaseHasItsGoMod(t *testing.T) {
	for state, c := range map[string]struct {
		prefix string
		option func(*rig.Setup)
	}{
		"the upstream has deleted it": {"", rig.NoLookAhead},
		"cached-only":                 {artifact.CachedOnlyPrefix, rig.NoLookAhead},
		"offline":                     {"", func(c *rig.Setup) { c.Upstream, c.Checksums = nil, nil }},
	} {
		for name, version := range zipsWithMod {
			rig.RunInBubble(t, state+", "+name, func(t *testing.T) {
				g := rig.New(t, rig.NoLookAhead)
				mv := g.Add("example.com/lib@v1.0.0\n" + version.files)
				g.Want(rig.LibZip, 200, "")
				rig.DropGoMod(t, g.Index, mv)
				g.Up.DeleteVersion(mv)

				g.Start(c.option)
				g.Want(c.prefix+rig.LibGoMod, 200, version.mod)
				if !g.Index.State().Manifests[mv].IsHeld() {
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
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := rig.New(t, rig.NoLookAhead, func(config *rig.Setup) { config.PassThrough = c.passThrough })
			g.Want(rig.ZipPath, 200, "")
			rig.DropGoMod(t, g.Index, rig.HelloV)
			g.Up.DeleteVersion(rig.HelloV)

			g.Index.FailPublish(artifact.ErrNoQuorum)
			g.Want(rig.HelloPath+"v1.0.0.mod", c.want, "")
			g.Want(rig.HelloPath+"v1.0.0.mod", c.want, "")
		})
	}
}

func TestGoModComesFromTheZipOfAPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		c.Spread = func(to int, _ artifact.Manifest) error {
			if to == 2 {
				return artifact.ErrUnavailable
			}
			return nil
		}
		c.Nodes[0].Want(rig.ZipPath, 200, "")

		for _, n := range c.Nodes {
			rig.DropGoMod(t, n.Index, rig.HelloV)
		}
		c.Up.DeleteVersion(rig.HelloV)
		if c.Nodes[2].Store.Has(c.Agreed.State().Manifests[rig.HelloV].Zip) {
			t.Fatal("all nodes have the zip, want only a quorum")
		}

		c.Nodes[2].Want(rig.HelloPath+"v1.0.0.mod", 200, "module example.com/hello")
	})
}

// Git's attribute "ident" changes a go.mod only in the zip.
func TestGoModOfZipMustMatchTheRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, rig.NoLookAhead)
		const recorded = rig.PlainMod + "// $Id$\n"
		mv := g.Add("example.com/lib@v1.0.0\n-- .mod --\n" + recorded + "-- go.mod --\n" + rig.PlainMod + "// $Id: 1 $\n")
		g.Want(rig.LibZip, 200, "")
		if man := g.Index.State().Manifests[mv]; !man.Mod.IsZero() {
			t.Fatalf("the zip was committed with the go.mod %v, want none", man.Mod)
		}

		g.Want(artifact.CachedOnlyPrefix+rig.LibGoMod, 404, "")
		g.Want(rig.LibGoMod, 200, recorded)
	})
}

func TestLeaderStoresMissingGoMods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1)
		n := c.Nodes[0]
		n.Want(rig.ZipPath, 200, "")
		rig.DropGoMod(t, n.Index, rig.HelloV)
		n.AppliedChanges[0].Manifest.Mod = artifact.Ref{}
		c.Up.DeleteVersion(rig.HelloV)
		isHeld := func() bool { return n.Index.State().Manifests[rig.HelloV].IsHeld() }

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		elected := time.Now().Add(time.Hour)
		go n.Parts.Fetcher.StoreMissingMods(ctx, "catalog", func() bool { return time.Now().After(elected) })

		time.Sleep(time.Hour)
		if isHeld() {
			t.Error("a follower has stored the go.mod")
		}

		c.Set(func() { c.Quorum = false })
		time.Sleep(time.Minute)
		c.Set(func() { c.Quorum = true })
		time.Sleep(time.Hour)
		if !isHeld() {
			t.Error("the leader has not stored the go.mod after a failed commit")
		}
	})
}

func TestSearchForMissingGoModsResumesAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1)
		n := c.Nodes[0]
		n.Want(rig.ZipPath, 200, "")
		c.Set(func() {
			for seq := len(n.AppliedChanges); seq < 1100; seq++ {
				change := artifact.Change{Seq: int64(seq)}
				change.Manifest.Module.Path = fmt.Sprint("example.com/m", seq)
				n.AppliedChanges = append(n.AppliedChanges, change)
			}
		})
		search := func(catalogID string) (isHeld bool) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			n.Parts.Fetcher.StoreMissingMods(ctx, catalogID, func() bool { return true })
			return n.Index.State().Manifests[rig.HelloV].IsHeld()
		}

		search("first")
		rig.DropGoMod(t, n.Index, rig.HelloV)
		c.Set(func() { n.AppliedChanges[0].Manifest.Mod = artifact.Ref{} })
		if search("first") {
			t.Fatal("the search has read the same catalog again")
		}

		c.Set(func() { c.Quorum = false })
		search("second")
		c.Set(func() { c.Quorum = true })
		if !search("second") {
			t.Error("the search has skipped a change of another catalog, or one that had failed")
		}
	})
}
