package mirror

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/upstream"
)

const (
	tagMoved = "the tag v1.8.0 was moved"
	otherSum = "h1:other"
)

// taggedTip is a tagHost that resolves every query to the commit of v1.8.0, and reports an h1.
type taggedTip struct {
	*tagHost
	sum string
}

func (h *taggedTip) Query(ctx context.Context, path, _ string) ([]byte, error) {
	info, err := h.tagHost.Query(ctx, path, "v1.8.0")
	return bytes.Replace(info, []byte("}}"), fmt.Appendf(nil, `,"Sum":%q}}`, h.sum), 1), err
}

func (h *taggedTip) install(c *setup) {
	h.tagHost.install(c)
	c.Upstream = h
}

// moveTag moves v1.8.0 to a commit with the given h1.
func (h *taggedTip) moveTag(sum string) {
	h.change(func() { h.tags, h.sum = map[string]string{"v1.8.0": "3"}, sum })
}

func (g *rig) sumOfTip() string {
	return mirrortest.ZipSum(g.up.Artifact(module.Version{Path: secretV.Path, Version: "v1.8.0"}, artifact.Zip))
}

// newTaggedTipRig returns a mirror that holds v1.8.0, and has served it as main.
func newTaggedTipRig(t *testing.T) (*rig, *taggedTip) {
	h := &taggedTip{tagHost: newTagHost()}
	g := newRig(t, h.install)
	h.fill(g)
	g.want(secretPath+"main.info", 200, "v1.8.0")
	return g, h
}

func TestQueryForAMovedTag(t *testing.T) {
	for name, scenario := range map[string]func(*rig, *taggedTip){
		"is refused, also from the cache and in an outage": func(g *rig, h *taggedTip) {
			h.moveTag(otherSum)
			for _, err := range []error{nil, artifact.ErrUnavailable} {
				h.fail(err)
				for _, query := range []string{"main", "main", "333333333333"} {
					g.want(secretPath+query+".info", 403, tagMoved)
				}
			}
		},
		"leaves exact versions, lists and @latest alone": func(g *rig, h *taggedTip) {
			h.moveTag(otherSum)
			g.want(secretPath+"v1.8.0.info", 200, "111111")
			g.want(secretPath+"v1.8.0.zip", 200, "PK")
			g.wantTags("v1.8.0")
		},
		"passes with the same content, also in an outage": func(g *rig, h *taggedTip) {
			h.moveTag(g.sumOfTip())
			g.want(secretPath+"main.info", 200, "v1.8.0")
			h.fail(artifact.ErrUnavailable)
			g.want(secretPath+"main.info", 200, "v1.8.0")
		},
		"is refused if the content is unknown": func(g *rig, h *taggedTip) {
			h.moveTag("")
			g.want(secretPath+"main.info", 403, tagMoved)
		},
		"gets no advice to pin the former code": func(g *rig, h *taggedTip) {
			h.moveTag(otherSum)
			g.want(secretPath+"main.info", 403, tagMoved)
			h.fail(artifact.MayHaveMoved(artifact.ErrUnavailable))
			if got := g.want(secretPath+"main.info", 503, "").body; strings.Contains(got, "v1.8.0") {
				g.t.Errorf("main = %q, want no version", got)
			}
		},
	} {
		runInBubble(t, name, func(t *testing.T) { scenario(newTaggedTipRig(t)) })
	}

	runInBubble(t, "passes if the stored commit is unknown", func(t *testing.T) {
		h := &taggedTip{tagHost: newTagHost()}
		g := newRig(t, h.install)
		g.up.Add(secretV.Path + "@v1.8.0\n-- a.go --\n")
		h.setTags("v1.8.0=?")
		g.want(secretPath+"v1.8.0.zip", 200, "PK")

		h.moveTag("")
		g.want(secretPath+"main.info", 200, "v1.8.0")
	})
}

func TestPeerLeavesAMovedTagToTheOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var hosts []*taggedTip
		c := newCluster(t, 2, func(c *setup) {
			h := &taggedTip{tagHost: newTagHost()}
			h.install(c)
			hosts = append(hosts, h)
		})
		ofOwner, ofPeer, peer := hosts[0], hosts[1], c.nodes[1]
		ofOwner.fill(peer.rig)

		ofOwner.moveTag(otherSum)
		peer.want(secretPath+"main.info", 403, tagMoved)
		if got := ofPeer.queries.Load(); got != 0 {
			t.Errorf("the peer has sent %d queries to git, want none", got)
		}
	})
}

func TestEdgeRepeatsNoBranchWhoseTagHasMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		primary, h := newTaggedTipRig(t)
		edge := newRig(t)
		link := edge.net.serve(primary)
		defer link.Close()

		list, _, err := upstream.OpenCentre(link.URL, func() string { return "token" }, nil,
			upstream.Config{Transport: edge.net.transport})
		if err != nil {
			t.Fatal(err)
		}
		defer list.Close()
		edge.start(func(c *setup) { c.Upstream, c.Private = list, primary.config.Private })
		edge.want(secretPath+"main.info", 200, "v1.8.0")
		edge.want(secretPath+"v1.8.0.zip", 200, "PK")

		h.moveTag(otherSum)
		edge.want(secretPath+"main.info", 403, tagMoved)
		edge.wantTags("v1.8.0")

		link.Close()
		time.Sleep(time.Hour)
		edge.want(secretPath+"main.info", 503, "")
	})
}
