package resolve_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/upstream"
)

func sumOfTip(g *rig.Rig) string {
	return mirrortest.ZipSum(g.Up.Artifact(module.Version{Path: rig.SecretV.Path, Version: "v1.8.0"}, artifact.Zip))
}

func TestQueryForAMovedTag(t *testing.T) {
	for name, scenario := range map[string]func(*rig.Rig, *rig.TaggedTip){
		"is refused, also from the cache and in an outage": func(g *rig.Rig, h *rig.TaggedTip) {
			h.MoveTag(rig.OtherSum)
			for _, err := range []error{nil, artifact.ErrUnavailable} {
				h.Fail(err)
				for _, query := range []string{"main", "main", "333333333333"} {
					g.Want(rig.SecretPath+query+".info", 403, rig.TagMoved)
				}
			}
		},
		"leaves exact versions, lists and @latest alone": func(g *rig.Rig, h *rig.TaggedTip) {
			h.MoveTag(rig.OtherSum)
			g.Want(rig.SecretPath+"v1.8.0.info", 200, "111111")
			g.Want(rig.SecretPath+"v1.8.0.zip", 200, "PK")
			g.WantTags("v1.8.0")
		},
		"passes with the same content, also in an outage": func(g *rig.Rig, h *rig.TaggedTip) {
			h.MoveTag(sumOfTip(g))
			g.Want(rig.SecretPath+"main.info", 200, "v1.8.0")
			h.Fail(artifact.ErrUnavailable)
			g.Want(rig.SecretPath+"main.info", 200, "v1.8.0")
		},
		"is refused if the content is unknown": func(g *rig.Rig, h *rig.TaggedTip) {
			h.MoveTag("")
			g.Want(rig.SecretPath+"main.info", 403, rig.TagMoved)
		},
		"gets no advice to pin the former code": func(g *rig.Rig, h *rig.TaggedTip) {
			h.MoveTag(rig.OtherSum)
			g.Want(rig.SecretPath+"main.info", 403, rig.TagMoved)
			h.Fail(artifact.MayHaveMoved(artifact.ErrUnavailable))
			if got := g.Want(rig.SecretPath+"main.info", 503, "").Body; strings.Contains(got, "v1.8.0") {
				g.T.Errorf("main = %q, want no version", got)
			}
		},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) { scenario(rig.NewTaggedTipRig(t)) })
	}

	rig.RunInBubble(t, "passes if the stored commit is unknown", func(t *testing.T) {
		h := &rig.TaggedTip{TagHost: rig.NewTagHost()}
		g := rig.New(t, h.Install)
		g.Up.Add(rig.SecretV.Path + "@v1.8.0\n-- a.go --\n")
		h.SetTags("v1.8.0=?")
		g.Want(rig.SecretPath+"v1.8.0.zip", 200, "PK")

		h.MoveTag("")
		g.Want(rig.SecretPath+"main.info", 200, "v1.8.0")
	})
}

func TestPeerLeavesAMovedTagToTheOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hosts []*rig.TaggedTip
		c := rig.NewCluster(t, 2, func(c *rig.Setup) {
			h := &rig.TaggedTip{TagHost: rig.NewTagHost()}
			h.Install(c)
			hosts = append(hosts, h)
		})
		ofOwner, ofPeer, peer := hosts[0], hosts[1], c.Nodes[1]
		ofOwner.Fill(peer.Rig)

		ofOwner.MoveTag(rig.OtherSum)
		peer.Want(rig.SecretPath+"main.info", 403, rig.TagMoved)
		if got := ofPeer.Queries.Load(); got != 0 {
			t.Errorf("the peer has sent %d queries to git, want none", got)
		}
	})
}

func TestEdgeRepeatsNoBranchWhoseTagHasMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		primary, h := rig.NewTaggedTipRig(t)
		edge := rig.New(t)
		link := edge.Net.Serve(primary)
		defer link.Close()

		list, _, err := upstream.OpenCentre(link.URL, func() string { return "token" }, nil,
			upstream.Config{Transport: edge.Net.Transport})
		if err != nil {
			t.Fatal(err)
		}
		defer list.Close()
		edge.Start(func(c *rig.Setup) { c.Upstream, c.Private = list, primary.Parts.Config.Private })
		edge.Want(rig.SecretPath+"main.info", 200, "v1.8.0")
		edge.Want(rig.SecretPath+"v1.8.0.zip", 200, "PK")

		h.MoveTag(rig.OtherSum)
		edge.Want(rig.SecretPath+"main.info", 403, rig.TagMoved)
		edge.WantTags("v1.8.0")

		link.Close()
		time.Sleep(time.Hour)
		edge.Want(rig.SecretPath+"main.info", 503, "")
	})
}
