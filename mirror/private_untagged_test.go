package mirror_test

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
)

// wantListed checks the list and @latest of SecretV.Path.
func wantListed(g *rig.Rig, list, latest string) {
	g.T.Helper()
	if got := g.Want(rig.SecretPath+"list", 200, "").Body; got != list {
		g.T.Errorf("list = %q, want %q", got, list)
	}
	g.Want("/"+rig.SecretV.Path+"/@latest", 200, `"`+latest+`"`)
}

func withNotes(r *http.Request) { r.Header.Set(artifact.NotesHeader, "true") }

func TestVersionOfFormerRepositoryLeavesTheList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := rig.NewTagRig(t, nil)
		g.Want(rig.SecretPath+"v1.90.0.zip", 200, "PK")

		h.Change(func() { h.Url += "-new" })
		h.SetTags("v1.9.0=3")
		g.WantTags("v1.9.0")
		g.Want(rig.SecretPath+"v1.90.0.zip", 200, "PK")
	})
}

// "go install" of an exact version fails without a list and an @latest.
func TestModuleWithoutTagsCanStillBeInstalled(t *testing.T) {
	for name, later := range map[string]error{
		"git is up":                 artifact.ErrLeftGit,
		"git is down":               artifact.ErrUnavailable,
		"the repository is deleted": artifact.NotExist("gone"),
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			var first rig.Setup
			g, h := rig.NewTagRig(t, nil, func(c *rig.Setup) { first = *c })
			g.WantTags("v1.8.0", "v1.90.0")

			h.Fail(artifact.ErrLeftGit)
			wantListed(g, "", "v1.8.0")

			h.Fail(later)
			g.Start(func(c *rig.Setup) { c.Private, c.Upstream = first.Private, h })
			wantListed(g, "", "v1.8.0")
			g.Want(rig.SecretPath+"v1.8.0.zip", 200, "PK")
		})
	}
}

const headCommit = "v0.0.0-20200101000000-999999999999"

func TestListStoresTheCommitThatReplacesAllTags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := rig.NewTagRig(t, nil)
		g.Up.Add(rig.SecretV.Path + "@" + headCommit + "\n-- a.go --\n")

		h.SetTags(headCommit + "=9")
		g.Want(rig.SecretPath+"list", 200, "", asAgent("Renovate/44.0.0"))

		h.Fail(artifact.ErrUnavailable)
		wantListed(g, "", headCommit)
		g.Want(rig.SecretPath+headCommit+".mod", 200, "module")
	})
}

// The names of these versions do not fit into one response of the catalog.
func TestManyPrunedTagsLeaveTheList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := rig.NewTagRig(t, nil)
		var nightly []string
		for i := range 50 {
			v := fmt.Sprintf("v1.9.0-%s.%d", strings.Repeat("nightly", 14), i)
			g.Up.Add(rig.SecretV.Path + "@" + v + "\n-- a.go --\n")
			h.Change(func() { h.Tags[v] = "3" })
			g.Want(rig.SecretPath+v+".zip", 200, "PK")
			nightly = append(nightly, v)
		}

		h.SetTags("v1.8.0=1")
		g.WantTags("v1.8.0")

		h.SetTags("v1.8.0=1 " + strings.Join(nightly[1:], "=3 ") + "=3")
		list := g.Want(rig.SecretPath+"list", 200, "", withNotes).Body
		if notes, _ := artifact.ParseListNotes([]byte(list), rig.SecretV.Path); !slices.Equal(notes.Untagged, nightly[:1]) {
			t.Errorf("after the other tags have returned, the notes name %q, want %q", notes.Untagged, nightly[:1])
		}
	})
}

func TestListHasNotesOnlyOnRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := rig.NewTagRig(t, nil)
		wantList := func(want string) {
			t.Helper()
			if got := g.Want(rig.SecretPath+"list", 200, "", withNotes).Body; got != want {
				t.Errorf("list with notes = %q, want %q", got, want)
			}
		}
		wantList("v1.8.0\nv1.90.0\n")

		h.SetTags("v1.9.0=2")
		wantList("v1.9.0\n#untagged v1.8.0\n#package false\n")
		g.WantTags("v1.9.0")

		h.SetTags("v1.8.0=1")
		wantList("v1.8.0\n#untagged \n#package false\n")
	})
}

// A follower may have the zip, and learns only from the notes that the tag is gone.
func TestVersionWithoutAZipLosesItsTag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := rig.NewTagRig(t, nil)
		g.Want(rig.SecretPath+"v1.90.0.zip", 200, "PK")
		g.Index.Edit(func(s *fetchtest.IndexState) {
			mv := module.Version{Path: rig.SecretV.Path, Version: "v1.90.0"}
			man := s.Manifests[mv]
			man.Zip = artifact.Ref{}
			s.Manifests[mv] = man
		})

		h.SetTags("v1.8.0=1 v1.9.0=2")
		g.Want(rig.SecretPath+"list", 200, "#untagged v1.90.0\n", withNotes)
	})
}

// The node may crash right after the response, and no later list shows that a tag has delivered a version.
func TestFirstDownloadCommitsThatATagDeliveredIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := rig.NewTagRig(t, nil)
		g.Want(rig.SecretPath+"v1.90.0.mod", 200, "module")

		facts, err := g.Index.ModuleFacts(t.Context(), rig.SecretV.Path, "v1.90.0")
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Contains(facts.FromGit, "v1.90.0") {
			t.Errorf("after the response, the catalog has %q from git, want v1.90.0", facts.FromGit)
		}
	})
}

// asFollower makes a [TagHost] the proxy of a private entry.
func asFollower(c *rig.Setup) {
	c.Private, _ = private.New(private.Entry{Match: "corp.example/team", Served: true, Anyone: true})
}

func TestNoCacheKeepsNotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := rig.NewTagRig(t, nil, asFollower)
		if got := g.Want(rig.SecretPath+"list", 200, "", withNotes).Header.Get("Cache-Control"); got != "no-store" {
			t.Errorf("Cache-Control = %q, want no-store", got)
		}
	})
}

// commitless is a [TagHost] whose @latest names no commit, like that of a proxy for uploads.
type commitless struct{ *rig.TagHost }

func (h commitless) Ask(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	if q.Op != artifact.OpLatest {
		return h.TagHost.Ask(ctx, q)
	}
	return artifact.Reply{Info: artifact.RevInfo{Version: "v1.90.0"}, AsOf: time.Now()}, nil
}

func TestListStoresNoTagThroughAnotherMirror(t *testing.T) {
	withoutGit := func(c *rig.Setup) { c.Upstream = commitless{c.Upstream.(*rig.TagHost)} }
	for name, c := range map[string]struct {
		options []func(*rig.Setup)
		want    int
	}{
		"the source reads git": {[]func(*rig.Setup){asFollower}, http.StatusNotFound},
		"it does not":          {[]func(*rig.Setup){asFollower, withoutGit}, http.StatusOK},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g, _ := rig.NewTagRig(t, nil, c.options...)
			g.Want(rig.SecretPath+"list", 200, "v1.90.0")
			synctest.Wait()
			g.Want(artifact.CachedOnlyPrefix+rig.SecretPath+"v1.90.0.mod", c.want, "")
		})
	}
}

func TestPrunedVersionCanBeInstalledInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := rig.NewTagRig(t, nil)
		h.SetTags("v1.9.0=2")
		g.WantTags("v1.9.0")

		h.Fail(artifact.ErrUnavailable)
		wantListed(g, "", "v1.8.0")

		h.Fail(nil)
		g.WantTags("v1.9.0")
	})
}

func TestMistypedVersionDoesNotReturnInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := rig.NewTagRig(t, nil)
		h.SetTags("v1.7.0=2")
		g.WantTags("v1.7.0")

		h.Fail(artifact.ErrUnavailable)
		g.WantTags("v1.7.0")
	})
}
