package mirror_test

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/mirrortest/rig"
)

func TestRequestsReadFewVersions(t *testing.T) {
	entries, err := private.New(private.Entry{Match: "example.com/lib", Served: true, Anyone: true})
	if err != nil {
		t.Fatal(err)
	}
	removal := &fetchtest.OneRemoval{Module: rig.LibAt("v1.999.0")}
	removal.Toggle()

	for name, tt := range map[string]struct {
		policy  string
		option  func(*rig.Setup)
		refused bool // v1.999.0
	}{
		"no rules":     {"rules: []", rig.FreshLists, false},
		"old denied":   {"rules: [{deny: example.com/lib, versions: v1.0.0}]", rig.FreshLists, false},
		"range":        {"rules: [{deny: example.com/lib, versions: '>v1.900.0'}]", rig.FreshLists, true},
		"hold":         {rig.WeekHold, rig.FreshLists, true},
		"removal":      {"rules: []", func(c *rig.Setup) { c.Removals = removal }, true},
		"own database": {"rules: []", func(c *rig.Setup) { c.OwnSumDB = &rig.SignedVersions{} }, false},
		"private":      {"rules: []", func(c *rig.Setup) { c.Private = entries }, false},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := rig.NewRuled(t, rig.FreshLists, tt.option)
			g.HoldMany()
			g.Apply(tt.policy)
			g.Want(rig.LibPath+"@v/list", 200, "")
			synctest.Wait() // the list stores a go.mod, which outdates the cached results

			newest := "v1.999.0"
			if tt.refused {
				newest = rig.NthTag(rig.ManyVersions - 1)
				g.WantFewReads("a refusal", func(int) { g.Want(rig.LibPath+"@v/v1.999.0.zip", 403, "") })
			}
			g.WantFewReads("a list", func(int) { g.Want(rig.LibPath+"@v/list", 200, newest) })
			g.WantFewReads("@latest", func(int) { g.Want(rig.LibPath+"@latest", 200, newest) })

			g.WantFewReads("the status of a pseudo-version", func(n int) {
				s, err := g.Viewer().Status(httptest.NewRequest("GET", "/", nil), rig.LibAt(rig.NthCommit(n)))
				if err != nil || s.Refusal != nil {
					t.Fatal(err, s.Refusal)
				}
			})
		})
	}
}

func TestRepeatedShortListIsNotFilteredAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t, rig.FreshLists)
		for n := range 20 {
			g.Want(rig.LibPath+"@v/"+g.Lib(rig.NthTag(n)).Version+".mod", 200, "")
		}
		g.Age()

		var decisions atomic.Int64
		g.Enforcer.Match = func(_, _, _ string) []*advisory.Advisory { decisions.Add(1); return nil }
		g.Apply("rules: [{advisories: /feed}, {hold: '*', for: 7d}, {licenses: MIT}]")
		for range 3 { // the first rounds store the list, and learn the ages
			decisions.Store(0)
			g.Want(rig.LibPath+"@v/list", 200, "v1.19.0")
			synctest.Wait()
		}
		if n := decisions.Load(); n > 0 {
			t.Errorf("a repeated list takes %d decisions, want none", n)
		}

		g.Apply("rules: [{deny: example.com, versions: '>v1.0.0'}]")
		g.Lists(rig.LibPath, "v1.0.0")
	})
}

func TestFixIsFoundWithFewReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewAdvised(t, "GO-1", `"fixed":"1.200.0"`)
		g.HoldMany()
		g.Apply("rules: [" + rig.Fixable + "]")
		g.WantFewReads("a refusal", func(n int) { g.Want(rig.LibPath+"@v/"+rig.NthTag(n)+".zip", 403, "v1.200.0") })
	})
}

func TestStoringReadsFewVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t, rig.FreshLists)
		g.HoldMany()
		g.Want(rig.LibPath+"@v/list", 200, "")

		g.WantFewReads("a new tag", func(n int) { g.Hold(rig.NthTag(1000 + n)) })
		g.WantFewReads("a new pseudo-version", func(n int) {
			g.Hold(rig.NthCommit(1000 + n))
			g.Want(rig.LibPath+"@v/list", 200, rig.NthTag(1099))
		})
	})
}

func TestOutageLeavesFewReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t, rig.FreshLists)
		g.HoldMany()
		g.Up.Status(rig.LibPath+"@v/v1.999.0.zip", 503, "")
		g.Want(rig.LibPath+"@v/v1.999.0.zip", 503, "")
		g.Hold("v1.999.0")

		g.WantFewReads("a list after a failed fetch", func(int) { g.Want(rig.LibPath+"@v/list", 200, "v1.999.0") })
		g.WantFewReads("a commit that the upstream lacks", func(n int) {
			g.Want(fmt.Sprintf("%s@v/%07d.info", rig.LibPath, n), 200, rig.NthCommit(n))
		})
	})
}

func TestReusedAnswersFollowChangesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		removal, block := &fetchtest.OneRemoval{Module: rig.LibAt("v1.249.0")}, &rig.OneBlock{Module: rig.LibAt("v1.248.0")}
		g := rig.NewRuled(t, rig.FreshLists, func(c *rig.Setup) { c.Removals, c.Blocks = removal, block })
		g.HoldMany()
		wantNewest := func(version string) {
			t.Helper()
			for range 2 { // the first round may change the catalog
				g.Want(rig.LibPath+"@latest", 200, version)
				if list := strings.Fields(g.Want(rig.LibPath+"@v/list", 200, "").Body); list[len(list)-1] != version {
					t.Fatalf("the list ends with %s, want %s", list[len(list)-1], version)
				}
			}
		}

		g.Apply("rules: [{deny: example.com/lib, versions: v1.999.0}]")
		wantNewest("v1.249.0")
		removal.Toggle()
		wantNewest("v1.248.0")
		block.Changes.Add(1)
		wantNewest("v1.247.0")

		g.Apply("rules: [{deny: example.com/lib, versions: 'v1.999.0 || v1.247.0 || v1.246.0'}]\n" +
			"waivers: [{module: example.com/lib, versions: v1.246.0, owner: o, reason: r, until: 2030-01-01}]")
		wantNewest("v1.246.0")
		g.Days.Store(1)
		wantNewest("v1.245.0")

		g.Hold("v1.300.0")
		wantNewest("v1.300.0")
	})
}

func TestReusedLatestFollowsNewCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t, rig.FreshLists)
		g.HoldMany()
		g.Apply("rules: [{deny: example.com/lib, versions: '>=v1.0.0'}]")
		for n := rig.ManyVersions; n < rig.ManyVersions+3; n++ {
			g.Hold(rig.NthCommit(n))
			g.Want(rig.LibPath+"@latest", 200, rig.NthCommit(n))
		}
	})
}

// A check that asks no other host sees a commit as soon as the catalog or the source has named it.
func TestIndexOfCommitsFollowsChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t, rig.FreshLists)
		g.HoldMany()
		g.Apply("rules: [{deny: example.com/lib, versions: '>v1.900.0'}]")
		wantRefused := func(version string, want bool) {
			t.Helper()
			if why, err := g.Parts.Guard.Refusal(t.Context(), rig.LibAt(version)); err != nil || (why != "") != want {
				t.Fatalf("Refusal(%s) = %q, %v", version, why, err)
			}
		}

		wantRefused(rig.GoodAsV0, false)
		g.Hold("v1.901.1-0.20240102030405-" + rig.GoodCommit)
		wantRefused(rig.GoodAsV0, true)

		wantRefused(rig.BadAsV0, false)
		g.Want(rig.LibPath+"@v/"+rig.BadAsV0+".zip", 403, "same commit as v1.999.0")
		wantRefused(rig.BadAsV0, true)
	})
}
