package guard_test

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
)

func TestRemovedVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const base, why = "/example.com/bad/", "was removed from this mirror: see https://example.com/why"
		r := &fetchtest.OneRemoval{Module: module.Version{Path: "example.com/bad", Version: "v1.0.0"}}
		g := rig.New(t, func(c *rig.Setup) { c.Removals, c.NoLookAhead = r, true })
		g.Add("example.com/bad@v1.0.0\n-- go.mod --\nmodule example.com/bad\n")
		r.Toggle()
		_, forPeer := g.Parts.Fetcher.FetchForPeer(t.Context(), r.Module, artifact.Zip)
		forFeed := g.Parts.Fetcher.Acquire(t.Context(), r.Module, artifact.Zip)
		if n := g.Up.Count(base + "@v/v1.0.0.zip"); n > 0 || !errors.Is(forPeer, artifact.ErrPolicy) || !errors.Is(forFeed, artifact.ErrPolicy) {
			t.Errorf("%d downloads; FetchForPeer: %v; Acquire: %v", n, forPeer, forFeed)
		}
		for _, path := range []string{"@v/v1.0.0.zip", "@v/v1.0.0.info", "@latest"} {
			r.Toggle()
			g.Want(base+path, 200, "")
			r.Toggle()
			g.Want(base+path, 403, why)
			g.Want(artifact.CachedOnlyPrefix+base+path, 403, why)
		}
		g.Want(base+"@v/v1.0.0.mod", 200, "module")
	})
}

func TestRemovalNamesTheContactOfThePolicy(t *testing.T) {
	for policy, want := range map[string]string{
		"rules: []":                      "\nnot served by this mirror; contact its operator\n",
		"contact: '#go-help'\nrules: []": "\ncontact: #go-help\nrequest id: ",
		"contact: '#go-help'\nrules: [{deny: example.com/other}]": "\ncontact: #go-help\nrequest id: ",
	} {
		rig.RunInBubble(t, policy, func(t *testing.T) {
			r := &fetchtest.OneRemoval{Module: rig.LibAt("v1.0.0")}
			g := rig.NewRuled(t, func(c *rig.Setup) { c.Removals = r })
			g.Lib("v1.0.0")
			g.Apply(policy)
			r.Toggle()

			g.Want(rig.LibZip, 403, want)
		})
	}
}

// Each request for a zip is reported, even if it is served from memory. Requests for an info or
// go.mod do not count as use of the zip.
func TestZipRequestsAreReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		g := rig.New(t, func(c *rig.Setup) {
			c.Requested = func(mv module.Version) {
				if mv == rig.HelloV {
					requests.Add(1)
				}
			}
		})
		for _, kind := range []string{"info", "mod", "zip", "info", "mod", "zip"} {
			g.Want(rig.HelloPath+"v1.0.0."+kind, 200, "")
		}
		if n := requests.Load(); n != 2 {
			t.Errorf("%d requests were reported, want 2", n)
		}
	})
}
