package mirror_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/mirrortest/rig"
)

func TestDeletedHighestTagLeavesTheList(t *testing.T) {
	for name, c := range map[string]struct {
		then func(*rig.TagHost)
		want string
	}{
		"a later outage":        {func(h *rig.TagHost) { h.Fail(artifact.ErrUnavailable) }, "v1.8.0"},
		"the tag returns":       {func(h *rig.TagHost) { h.SetTags("v1.8.0=1 v1.90.0=2") }, "v1.8.0 v1.90.0"},
		"a higher tag":          {func(h *rig.TagHost) { h.SetTags("v1.8.0=1 v1.91.0=3") }, "v1.8.0 v1.91.0"},
		"a higher pre-release":  {func(h *rig.TagHost) { h.SetTags("v1.8.0=1 v1.91.0-rc.1=3") }, "v1.8.0 v1.91.0-rc.1"},
		"a deleted repository":  {func(h *rig.TagHost) { h.Fail(artifact.NotExist("gone")) }, "v1.8.0"},
		"a lower tag goes, too": {func(h *rig.TagHost) { h.SetTags("v1.9.0=2") }, "v1.9.0"},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g, h := rig.NewTagRig(t, nil)
			g.Want(rig.SecretPath+"v1.90.0.mod", 200, "module")
			g.WantTags("v1.8.0", "v1.90.0")

			h.SetTags("v1.8.0=1 v1.9.0=2")
			g.WantTags("v1.8.0", "v1.9.0")

			c.then(h)
			g.WantTags(strings.Fields(c.want)...)
			g.Want(rig.SecretPath+"v1.90.0.zip", 200, "PK")
		})
	}
}

func TestTagThatNoListHadIsWithdrawnAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var first rig.Setup
		g, h := rig.NewTagRig(t, nil, func(c *rig.Setup) { first = *c })
		g.Want(rig.SecretPath+"v1.90.0.zip", 200, "PK")
		h.SetTags("v1.8.0=1")

		g.Start(func(c *rig.Setup) { c.Private, c.Upstream = first.Private, h })
		g.WantTags("v1.8.0")
	})
}

func TestRefusedTagIsCheckedOnlyWithANewList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := rig.NewRemovedTagRig(t)
		h.SetTags("v1.8.0=1 v1.9.0=2 v1.90.0=1")
		g.Want(rig.SecretPath+"v1.90.0.zip", 403, "removed")
		g.WantTags("v1.9.0")

		time.Sleep(2 * artifact.MirrorLag) // only the cached queries expire
		h.Queries.Store(0)
		g.Want(rig.SecretPath+"list", 200, "v1.9.0")
		g.Want(rig.SecretPath+"v1.8.0.zip", 403, "removed")
		if got := h.Queries.Load(); got != 0 {
			t.Errorf("a cached list and another refusal cause %d queries, want none", got)
		}

		h.SetTags("v1.8.0=1 v1.9.0=2 v1.90.0=3")
		g.WantTags("v1.9.0", "v1.90.0")
	})
}

func TestOutageAfterAChangeOfTags(t *testing.T) {
	for name, listed := range map[string]string{"a release": "v1.8.0", "a correction": "v1.90.0"} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g, h := rig.NewTagRig(t, nil)
			h.SetTags(listed + "=2 v1.8.0=1")
			g.Want(rig.SecretPath+listed+".mod", 200, "module")
			g.Want(rig.SecretPath+"list", 200, listed)

			h.SetTags("v1.8.0=1 v1.9.0=2")
			g.Want(rig.SecretPath+"v1.9.0.zip", 200, "PK")

			h.Fail(artifact.ErrUnavailable)
			if got, want := g.Want(rig.SecretPath+"list", 200, "").Body, "v1.8.0\nv1.9.0\n"; got != want {
				t.Errorf("list = %q, want %q", got, want)
			}
		})
	}
}

func TestImportedVersionNeedsNoTag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := rig.NewTagRig(t, nil)
		mv := module.Version{Path: rig.SecretV.Path, Version: "v1.90.0"}
		offer := rig.OfferOf(g.Up, mv, g.Up.Artifact(mv, artifact.Zip))
		offer.Info, _ = h.Info(mv.Version)

		importer := fetch.NewImporter(g.Parts.Fetcher, g.Traffic.Answered)
		for range 2 {
			if err := importer.ImportOne(t.Context(), fetch.Upload{Offer: offer}); err != nil {
				t.Fatal(err)
			}
		}
		g.Want(rig.SecretPath+"v1.90.0.info", 200, string(offer.Info))
		g.WantTags("v1.8.0", "v1.90.0")

		h.SetTags("v1.8.0=1")
		g.Want(rig.SecretPath+"list", 200, "v1.90.0")
	})
}

func TestListingVersionsMakesNoTagPermanent(t *testing.T) {
	all := []string{"@v/list", "@latest", "@v/v1.90.0.info"}
	for agent, c := range map[string]struct {
		files  []string
		status int // of the cached zip
	}{
		"Renovate/44.0.0":    {all, 404},
		"mise/2026.9.15":     {all, 404},
		"modmirror/0.7.0":    {all[:1], 200},
		"curl/8.0.0":         {all[:2], 404},
		"Go-http-client/2.0": {all[:1], 200}, // it reads that go.mod next
		"GoCommand/1":        {all[:1], 200},
	} {
		rig.RunInBubble(t, agent, func(t *testing.T) {
			g, _ := rig.NewTagRig(t, &rig.ProvingSigner{})
			for _, file := range c.files {
				g.Want("/"+rig.SecretV.Path+"/"+file, 200, "v1.90.0", asAgent(agent))
			}
			g.Want("/cached-only"+rig.SecretPath+"v1.90.0.zip", c.status, "")
		})
	}

	rig.RunInBubble(t, "after a failed download", func(t *testing.T) {
		g, _ := rig.NewTagRig(t, &rig.ProvingSigner{})
		g.Up.Status(rig.SecretPath+"v", 503, "")
		g.Want(rig.SecretPath+"v1.90.0.zip", 503, "")
		g.Up.Heal()

		g.Want(rig.SecretPath+"list", 200, "v1.90.0", asAgent("Renovate/44.0.0"))
		g.Want("/cached-only"+rig.SecretPath+"v1.90.0.zip", 404, "")
	})
}

func asAgent(agent string) func(*http.Request) {
	return func(r *http.Request) { r.Header.Set("User-Agent", agent) }
}
