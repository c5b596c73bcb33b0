package mirror

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
)

// wantListed checks the list and @latest of secretV.Path.
func (g *rig) wantListed(list, latest string) {
	g.t.Helper()
	if got := g.want(secretPath+"list", 200, "").body; got != list {
		g.t.Errorf("list = %q, want %q", got, list)
	}
	g.want("/"+secretV.Path+"/@latest", 200, `"`+latest+`"`)
}

func withNotes(r *http.Request) { r.Header.Set(artifact.NotesHeader, "true") }

func TestVersionOfFormerRepositoryLeavesTheList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := newTagRig(t, nil)
		g.want(secretPath+"v1.90.0.zip", 200, "PK")

		h.change(func() { h.url += "-new" })
		h.setTags("v1.9.0=3")
		g.wantTags("v1.9.0")
		g.want(secretPath+"v1.90.0.zip", 200, "PK")
	})
}

// "go install" of an exact version fails without a list and an @latest.
func TestModuleWithoutTagsCanStillBeInstalled(t *testing.T) {
	for name, later := range map[string]error{
		"git is up":                 artifact.ErrLeftGit,
		"git is down":               artifact.ErrUnavailable,
		"the repository is deleted": artifact.NotExist("gone"),
	} {
		runInBubble(t, name, func(t *testing.T) {
			var first setup
			g, h := newTagRig(t, nil, func(c *setup) { first = *c })
			g.wantTags("v1.8.0", "v1.90.0")

			h.fail(artifact.ErrLeftGit)
			g.wantListed("", "v1.8.0")

			h.fail(later)
			g.start(func(c *setup) { c.Private, c.Upstream = first.Private, h })
			g.wantListed("", "v1.8.0")
			g.want(secretPath+"v1.8.0.zip", 200, "PK")
		})
	}
}

// headHost is a [tagHost] whose @latest is a commit once it has no tags.
type headHost struct{ *tagHost }

const headCommit = "v0.0.0-20200101000000-999999999999"

func (h headHost) Versions(ctx context.Context, path string) ([]byte, error) {
	list, err := h.tagHost.Versions(ctx, path)
	return artifact.FormatList(artifact.ParseList(list, path)), err
}

func TestListStoresTheCommitThatReplacesAllTags(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := newTagRig(t, nil, func(c *setup) { c.Upstream = headHost{c.Upstream.(*tagHost)} })
		g.up.Add(secretV.Path + "@" + headCommit + "\n-- a.go --\n")

		h.setTags(headCommit + "=9")
		g.want(secretPath+"list", 200, "", asAgent("Renovate/44.0.0"))

		h.fail(artifact.ErrUnavailable)
		g.wantListed("", headCommit)
		g.want(secretPath+headCommit+".mod", 200, "module")
	})
}

// The names of these versions do not fit into one response of the catalog.
func TestManyPrunedTagsLeaveTheList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := newTagRig(t, nil)
		var nightly []string
		for i := range 50 {
			v := fmt.Sprintf("v1.9.0-%s.%d", strings.Repeat("nightly", 14), i)
			g.up.Add(secretV.Path + "@" + v + "\n-- a.go --\n")
			h.change(func() { h.tags[v] = "3" })
			g.want(secretPath+v+".zip", 200, "PK")
			nightly = append(nightly, v)
		}

		h.setTags("v1.8.0=1")
		g.wantTags("v1.8.0")

		h.setTags("v1.8.0=1 " + strings.Join(nightly[1:], "=3 ") + "=3")
		list := g.want(secretPath+"list", 200, "", withNotes).body
		if notes, _ := artifact.ParseListNotes([]byte(list), secretV.Path); !slices.Equal(notes.Untagged, nightly[:1]) {
			t.Errorf("after the other tags have returned, the notes name %q, want %q", notes.Untagged, nightly[:1])
		}
	})
}

func TestListHasNotesOnlyOnRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := newTagRig(t, nil)
		wantList := func(want string) {
			t.Helper()
			if got := g.want(secretPath+"list", 200, "", withNotes).body; got != want {
				t.Errorf("list with notes = %q, want %q", got, want)
			}
		}
		wantList("v1.8.0\nv1.90.0\n")

		h.setTags("v1.9.0=2")
		wantList("v1.9.0\n#untagged v1.8.0\n#package false\n")
		g.wantTags("v1.9.0")

		h.setTags("v1.8.0=1")
		wantList("v1.8.0\n#untagged \n#package false\n")
	})
}

// asFollower makes a [tagHost] the proxy of a private entry.
func asFollower(c *setup) {
	c.Private, _ = private.New(private.Entry{Match: "corp.example/team", Served: true, Anyone: true})
}

func TestNoCacheKeepsNotes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := newTagRig(t, nil, asFollower)
		if got := g.want(secretPath+"list", 200, "", withNotes).header.Get("Cache-Control"); got != "no-store" {
			t.Errorf("Cache-Control = %q, want no-store", got)
		}
	})
}

// commitless is a [tagHost] whose @latest names no commit, like that of a proxy for uploads.
type commitless struct{ *tagHost }

func (commitless) Latest(context.Context, string) ([]byte, error) {
	return []byte(`{"Version":"v1.90.0"}`), nil
}

func TestListStoresNoTagThroughAnotherMirror(t *testing.T) {
	withoutGit := func(c *setup) { c.Upstream = commitless{c.Upstream.(*tagHost)} }
	for name, c := range map[string]struct {
		options []func(*setup)
		want    int
	}{
		"the source reads git": {[]func(*setup){asFollower}, http.StatusNotFound},
		"it does not":          {[]func(*setup){asFollower, withoutGit}, http.StatusOK},
	} {
		runInBubble(t, name, func(t *testing.T) {
			g, _ := newTagRig(t, nil, c.options...)
			g.want(secretPath+"list", 200, "v1.90.0")
			synctest.Wait()
			g.want(artifact.CachedOnlyPrefix+secretPath+"v1.90.0.mod", c.want, "")
		})
	}
}

func TestPrunedVersionCanBeInstalledInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := newTagRig(t, nil)
		h.setTags("v1.9.0=2")
		g.wantTags("v1.9.0")

		h.fail(artifact.ErrUnavailable)
		g.wantListed("", "v1.8.0")

		h.fail(nil)
		g.wantTags("v1.9.0")
	})
}

func TestMistypedVersionDoesNotReturnInAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, h := newTagRig(t, nil)
		h.setTags("v1.7.0=2")
		g.wantTags("v1.7.0")

		h.fail(artifact.ErrUnavailable)
		g.wantTags("v1.7.0")
	})
}
