package guard_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/guard"
	"modmirror/mirror/mirrortest/rig"
)

var wrongTag = module.Version{Path: rig.SecretV.Path, Version: "v1.9.0"}

func TestDeniedCommitIsNotServedUnderATagJustPushed(t *testing.T) {
	for name, before := range map[string]string{"a new tag": "v1.8.0=1", "a moved tag": "v1.8.0=1 v1.9.0=2"} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			h := rig.NewTagHost()
			g := rig.NewRuled(t, h.Install)
			h.Fill(g.Rig)
			g.Apply("rules: [{deny: " + rig.SecretV.Path + ", versions: v1.8.0}]")
			h.SetTags(before)

			lookup := guard.Question{Version: wrongTag.Version, Zip: true, LookUp: true}
			if err := g.Parts.Guard.Check(t.Context(), wrongTag.Path, guard.Alias{}, lookup); err != nil {
				t.Fatal(err)
			}

			h.Push(wrongTag.Version, "1")
			g.Want(rig.SecretPath+"v1.9.0.zip", 403, "same commit as v1.8.0")
		})
	}
}

// withholdingHost refuses to deliver wrongTag, as the git source does for a removed commit.
type withholdingHost struct{ *rig.TagHost }

func (h withholdingHost) Open(mv module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(ctx context.Context, k artifact.Kind, _ *artifact.Resume,
		accept artifact.AcceptFunc) error {
		if mv == wrongTag {
			return artifact.ErrWithheld
		}
		return h.TagHost.Open(mv).Fetch(ctx, k, nil, accept)
	})
}

func TestWithheldTagLeavesTheListOfAnOldName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := rig.NewTagHost()
		h.ReadAs = "corp.example/team/moved"
		removal := &fetchtest.OneRemoval{Module: module.Version{Path: h.ReadAs, Version: "v1.8.0"}}
		g := rig.New(t, h.Install, func(c *rig.Setup) { c.Removals, c.Upstream = removal, withholdingHost{h} })
		h.Fill(g)
		removal.Toggle()

		h.SetTags("v1.8.0=1 v1.9.0=1 v1.90.0=2")
		g.Want(rig.SecretPath+"v1.9.0.mod", 403, "")
		g.WantTags("v1.90.0")
	})
}

func TestCorrectedTagIsFetchedForAPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := rig.NewRemovedTagRig(t)
		h.SetTags("v1.8.0=1 v1.9.0=1")
		if _, err := g.Parts.Fetcher.FetchForPeer(t.Context(), wrongTag, artifact.Info); !guard.IsRefusal(err) {
			t.Fatalf("before the correction: got %v, want a refusal", err)
		}

		h.Push(wrongTag.Version, "2")
		time.Sleep(2 * artifact.MirrorLag) // only the cached queries expire
		if _, err := g.Parts.Fetcher.FetchForPeer(t.Context(), wrongTag, artifact.Info); err != nil {
			t.Errorf("after the correction: %v", err)
		}
	})
}
