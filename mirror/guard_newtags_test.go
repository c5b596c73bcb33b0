package mirror

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/guard"
)

var wrongTag = module.Version{Path: secretV.Path, Version: "v1.9.0"}

// push sets a tag, and leaves the mirror's caches valid.
func (h *tagHost) push(tag, commit string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.tags[tag] = commit
}

// newRemovedTagRig is like [newTagRig], but v1.8.0 is removed.
func newRemovedTagRig(t *testing.T) (*rig, *tagHost) {
	removal := &fetchtest.OneRemoval{Module: module.Version{Path: secretV.Path, Version: "v1.8.0"}}
	g, h := newTagRig(t, nil, func(c *setup) { c.Removals = removal })
	removal.Toggle()
	return g, h
}

func TestDeniedCommitIsNotServedUnderATagJustPushed(t *testing.T) {
	for name, before := range map[string]string{"a new tag": "v1.8.0=1", "a moved tag": "v1.8.0=1 v1.9.0=2"} {
		runInBubble(t, name, func(t *testing.T) {
			h := newTagHost()
			g := newRuled(t, h.install)
			h.fill(g.rig)
			g.apply("rules: [{deny: " + secretV.Path + ", versions: v1.8.0}]")
			h.setTags(before)

			lookup := guard.Question{Version: wrongTag.Version, Zip: true, LookUp: true}
			if err := g.guard.Check(t.Context(), wrongTag.Path, guard.Alias{}, lookup); err != nil {
				t.Fatal(err)
			}

			h.push(wrongTag.Version, "1")
			g.want(secretPath+"v1.9.0.zip", 403, "same commit as v1.8.0")
		})
	}
}

// withholdingHost refuses to deliver wrongTag, as the git source does for a removed commit.
type withholdingHost struct{ *tagHost }

func (h withholdingHost) Fetch(ctx context.Context, mv module.Version, k artifact.Kind, _ *artifact.Resume,
	accept func(io.Reader, int64, string) error) error {
	if mv == wrongTag {
		return artifact.ErrWithheld
	}
	return h.tagHost.Fetch(ctx, mv, k, nil, accept)
}

func TestWithheldTagLeavesTheListOfAnOldName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newTagHost()
		h.readAs = "corp.example/team/moved"
		removal := &fetchtest.OneRemoval{Module: module.Version{Path: h.readAs, Version: "v1.8.0"}}
		g := newRig(t, h.install, func(c *setup) { c.Removals, c.Upstream = removal, withholdingHost{h} })
		h.fill(g)
		removal.Toggle()

		h.setTags("v1.8.0=1 v1.9.0=1 v1.90.0=2")
		g.want(secretPath+"v1.9.0.mod", 403, "")
		g.wantTags("v1.90.0")
	})
}

func TestCorrectedTagIsFetchedForAPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := newRemovedTagRig(t)
		h.setTags("v1.8.0=1 v1.9.0=1")
		if _, err := g.fetcher.FetchForPeer(t.Context(), wrongTag, artifact.Info); !guard.IsRefusal(err) {
			t.Fatalf("before the correction: got %v, want a refusal", err)
		}

		h.push(wrongTag.Version, "2")
		time.Sleep(2 * artifact.MirrorLag) // only the cached queries expire
		if _, err := g.fetcher.FetchForPeer(t.Context(), wrongTag, artifact.Info); err != nil {
			t.Errorf("after the correction: %v", err)
		}
	})
}
