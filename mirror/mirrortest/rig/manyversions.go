package rig

import (
	"fmt"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
)

// ManyVersions is enough to tell a pass over all versions from a few reads.
const ManyVersions = 250

func NthTag(n int) string { return fmt.Sprintf("v1.%d.0", n) }

func NthCommit(n int) string { return fmt.Sprintf("v0.0.0-20240102030405-%07d00000", n) }

func LibAt(version string) module.Version {
	return module.Version{Path: "example.com/lib", Version: version}
}

func FreshLists(c *Setup) { c.ListTTL = time.Hour }

// Hold makes a version of example.com/lib held, as if a peer had fetched it.
func (g *Ruled) Hold(version string) {
	mv, goMod := LibAt(version), []byte("module example.com/lib\n")
	g.Index.Edit(func(s *fetchtest.IndexState) {
		s.Manifests[mv] = artifact.Manifest{Module: mv, Mod: artifact.RefOf(goMod), Zip: artifact.RefOf([]byte("zip"))}
		s.Inlined[artifact.DigestOf(goMod)] = goMod
	})
	if g.Parts.Config.Private.Of(mv.Path) != nil {
		g.Index.MarkPrivate(mv)
	}

	g.Index.Epoch.Add(1)
	g.Parts.Resolver.Published(g.T.Context(), mv)
}

// HoldMany holds many tags and pseudo-versions. The upstream has only v1.999.0, which is not stored.
func (g *Ruled) HoldMany() {
	g.Commit(BadCommit, "v1.999.0")
	for n := range ManyVersions {
		g.Hold(NthTag(n))
		g.Hold(NthCommit(n))
	}
}

// WantFewReads fails the test if the calls of f read all versions each. The bound leaves room for
// the first call.
func (g *Ruled) WantFewReads(what string, f func(n int)) {
	g.T.Helper()
	const calls = 100

	before := g.Index.Reads.Load()
	for n := range calls {
		f(n)
	}
	if reads := (g.Index.Reads.Load() - before) / calls; reads > ManyVersions/5 {
		g.T.Errorf("%s reads %d versions on average", what, reads)
	}
}
