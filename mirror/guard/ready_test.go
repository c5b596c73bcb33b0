package guard_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/rig"
)

const (
	exemptingHold     = "{hold: '*', for: 7d, fixes: exempt}"
	recommendedPolicy = "rules: [" + exemptingHold + ", " + rig.Fixable + "]"
	vulnerableZip     = rig.LibPath + "@v/v1.0.0.zip"
)

// newSecurityRelease returns a mirror under the recommended policy that has stored lib@v1.0.0. Each
// new release is NAME@VERSION and its requirements. The feed names those that begin with "fix ".
func newSecurityRelease(t *testing.T, releases ...string) *rig.Ruled {
	var feed strings.Builder
	for i, release := range releases {
		if fields := strings.Fields(release); fields[0] == "fix" {
			name, version, _ := strings.Cut(fields[1], "@v")
			fmt.Fprintf(&feed, `{"id":"GO-%d","affected":[{"package":{"name":"example.com/%s"},`+
				`"ranges":[{"events":[{"introduced":"0"},{"fixed":%q}]}]}]}`, i, name, version)
		}
	}

	g := rig.NewWithFeed(t, feed.String())
	g.Requiring("old@v1.0.0")
	g.Requiring("lib@v1.0.0")
	g.Age()
	g.Want(vulnerableZip, 200, "")
	for _, release := range releases {
		fields := strings.Fields(strings.TrimPrefix(release, "fix "))
		g.Requiring(fields[0], fields[1:]...)
	}

	g.Apply(recommendedPolicy)
	return g
}

func TestListsAndRefusalsAgreeOnReadyFixes(t *testing.T) {
	const held = "new@v1.0.0"
	for _, c := range []struct {
		name            string
		releases        []string
		now, afterAWeek string // the only version on offer
	}{
		{"an old requirement", []string{"fix lib@v1.1.0 old@v1.0.0"}, "v1.1.0", "v1.1.0"},
		{"a missing requirement", []string{"fix lib@v1.1.0 old@v0.0.0"}, "v1.1.0", "v1.1.0"},
		{"a held requirement", []string{held, "fix lib@v1.1.0 old@v1.0.0 " + held}, "v1.0.0", "v1.1.0"},
		{"a required fix is ready", []string{"fix a@v1.1.0 old@v1.0.0", "fix lib@v1.1.0 a@v1.1.0"}, "v1.1.0", "v1.1.0"},
		{"a required fix waits", []string{held, "fix a@v1.1.0 " + held, "fix lib@v1.1.0 a@v1.1.0"}, "v1.0.0", "v1.1.0"},
		{"a cycle of fixes", []string{"fix a@v1.1.0 lib@v1.1.0", "fix lib@v1.1.0 a@v1.1.0"}, "v1.1.0", "v1.1.0"},
		{"two fixes wait", []string{held, "fix lib@v1.1.0 " + held, "fix lib@v1.2.0 " + held}, "v1.0.0", "v1.2.0"},
		{"the later fix waits", []string{held, "fix lib@v1.1.0", "fix lib@v1.2.0 " + held}, "v1.1.0", "v1.2.0"},
	} {
		for _, first := range []string{"@v/list", "@latest", "@v/v1.0.0.zip"} {
			rig.RunInBubble(t, c.name+", beginning with "+first, func(t *testing.T) {
				g := newSecurityRelease(t, c.releases...)
				for week, want := range []string{c.now, c.afterAWeek} {
					g.Days.Store(int64(7 * week))
					for _, path := range []string{first, "@v/v1.0.0.zip", "@latest", "@v/list"} {
						switch {
						case path == "@v/list":
							g.Lists(rig.LibPath, want)
						case path == "@latest":
							g.Want(rig.LibPath+path, 200, want)
						case want == "v1.0.0":
							g.Want(vulnerableZip, 200, "")
						default:
							g.Want(vulnerableZip, 403, "newest allowed version: "+want)
						}
					}
				}
			})
		}
	}
}

func TestRefuseAllNamesAWaitingFix(t *testing.T) {
	for introduced, listed := range map[string]string{"0": "", "1.0.0": "v0.9.0"} {
		rig.RunInBubble(t, "introduced in "+introduced, func(t *testing.T) {
			g := rig.NewWithFeed(t, `{"id":"GO-1","affected":[{"package":{"name":"example.com/lib"},`+
				`"ranges":[{"events":[{"introduced":"`+introduced+`"},{"fixed":"1.1.0"}]}]}]}`)
			g.Requiring("lib@v0.9.0")
			g.Requiring("lib@v1.0.0")
			g.Age()
			g.Requiring("new@v1.0.0")
			g.Requiring("lib@v1.1.0", "new@v1.0.0")
			g.Apply("rules: [" + exemptingHold + ", {advisories: /feed, refuse: all}]")

			g.Want(vulnerableZip, 403, "newest allowed version: v1.1.0")
			g.WantAdviceOnPage("v1.0.0", "v1.1.0")
			g.Want(rig.LibPath+"@v/v1.1.0.zip", 200, "")
			g.Lists(rig.LibPath, listed)
		})
	}
}

func TestWaitingFix(t *testing.T) {
	for name, scenario := range map[string]func(*rig.Ruled){
		"is served by name, and stays unlisted": func(g *rig.Ruled) {
			for _, file := range []string{"info", "mod", "zip"} {
				g.Want(rig.LibPath+"@v/v1.1.0."+file, 200, "")
			}
			for _, base := range []string{rig.LibPath, artifact.CachedOnlyPrefix + rig.LibPath} {
				g.Lists(base, "v1.0.0")
				g.Want(base+"@latest", 200, "v1.0.0")
			}
		},
		"changes no refusal by being stored": func(g *rig.Ruled) {
			g.Want(rig.LibPath+"@v/v1.1.0.zip", 200, "")
			g.Want(vulnerableZip, 200, "")
			g.Want("/example.com/new/@v/v1.0.0.zip", 403, "hold")
		},
		"is not suggested in place of a version in its cooldown": func(g *rig.Ruled) {
			g.Requiring("lib@v1.2.0")
			g.Want(rig.LibPath+"@v/v1.2.0.zip", 403, "newest allowed version: v1.0.0")
			g.WantAdviceOnPage("v1.2.0", "v1.0.0")
		},
		"is unlisted without refuse: fixable": func(g *rig.Ruled) {
			g.Apply("rules: [" + exemptingHold + ", {advisories: /feed, refuse: malicious}]")
			g.Lists(rig.LibPath, "v1.0.0")
		},
		"is @latest if all other versions are refused": func(g *rig.Ruled) {
			g.Apply("rules: [" + exemptingHold + ", {advisories: /feed}]")
			g.Want(rig.LibPath+"@latest", 200, "v1.1.0")
		},
		"is ready after a waiver for its requirement": func(g *rig.Ruled) {
			g.Lists(rig.LibPath, "v1.0.0")
			g.Apply(recommendedPolicy +
				"\nwaivers: [{module: example.com/new, rule: hold, owner: o, reason: r, until: 2031-01-01}]")
			g.Lists(rig.LibPath, "v1.1.0")
			g.Want(vulnerableZip, 403, "fixed in v1.1.0")
		},
		"costs a repeated list no request": func(g *rig.Ruled) {
			g.Lists(rig.LibPath, "v1.0.0")
			synctest.Wait()
			g.Up.Reset()

			g.Days.Store(1) // outdates the cached results
			g.Lists(rig.LibPath, "v1.0.0")
			if requests := g.Up.Requests(); len(requests) > 0 {
				g.T.Errorf("the upstream got %v, want no requests", requests)
			}
		},
		"needs no go.mod below its requirements": func(g *rig.Ruled) {
			g.Want(vulnerableZip, 200, "")
			if n := g.Up.Count("/example.com/old/@v/v1.0.0.mod"); n > 0 {
				g.T.Errorf("the upstream got %d requests for it, want none", n)
			}
		},
		"fails no list if its requirement hangs": func(g *rig.Ruled) {
			g.Up.Stall(module.Version{Path: "example.com/new", Version: "v1.0.0"}, artifact.Mod, 0)
			defer g.Up.Release()
			g.Want(rig.LibPath+"@v/list", 200, "v1.1.0")

			time.Sleep(2 * time.Second) // outdates the cached list
			start := time.Now()
			g.Want(rig.LibPath+"@v/list", 200, "v1.1.0")
			if waited := time.Since(start); waited > 0 {
				g.T.Errorf("the next list waits %v, want no wait", waited)
			}
		},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			scenario(newSecurityRelease(t, "new@v1.0.0 old@v1.0.0", "fix lib@v1.1.0 new@v1.0.0"))
		})
	}
}

func TestRetractionsOfWaitingFixCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.Lib("v1.0.0")
		g.Lib("v1.0.1")
		g.Age()
		g.Requiring("new@v1.0.0")
		g.Lib("v1.1.0", "require example.com/new v1.0.0", "retract v1.0.1")

		g.Apply(recommendedPolicy)
		g.Lists(rig.LibPath, "v1.0.0")
	})
}

func TestListReadsNoGoModOfOldFix(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// A list stores the go.mod of the latest version, so the fix must be an earlier one.
		g := newSecurityRelease(t, "fix lib@v1.1.0 old@v1.0.0", "lib@v1.2.0")
		g.Age()

		g.Want(rig.LibPath+"@v/list", 200, "v1.1.0")
		synctest.Wait()
		if n := g.Up.Count(rig.LibPath+"@v/v1.1.0.mod") + g.Up.Count("/example.com/old/@v/v1.0.0.mod"); n > 0 {
			t.Errorf("the upstream got %d requests for go.mod files, want none", n)
		}
	})
}

// A repository with several modules often requires versions that only its replace directives provide.
func TestRepeatedListSkipsMissingRequirement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newSecurityRelease(t, "fix lib@v1.1.0 sibling@v0.0.0")
		g.Lists(rig.LibPath, "v1.1.0")
		synctest.Wait()
		g.Up.Reset()

		for range 3 {
			g.Days.Add(1) // outdates the cached results
			time.Sleep(5 * time.Minute)
			g.Lists(rig.LibPath, "v1.1.0")
		}
		if n := g.Up.Count("/example.com/sibling/@v/v0.0.0.mod"); n > 0 {
			t.Errorf("the upstream got %d more requests for the missing version, want none", n)
		}

		g.Requiring("sibling@v0.0.0")
		g.Days.Add(1)
		time.Sleep(time.Hour)
		g.Lists(rig.LibPath, "v1.0.0")
	})
}

func TestColdListWithManyFixes(t *testing.T) {
	tenFixes := func(requirement string) (releases []string) {
		for minor := 1; minor <= 10; minor++ {
			releases = append(releases, fmt.Sprintf("fix lib@v1.%d.0 %s", minor, requirement))
		}
		return append(releases, "new@v1.0.0", "fix lib@v1.0.1 new@v1.0.0")
	}

	rig.RunInBubble(t, "all of them wait", func(t *testing.T) {
		newSecurityRelease(t, tenFixes("new@v1.0.0")...).Lists(rig.LibPath, "v1.0.0")
	})
	rig.RunInBubble(t, "only the patch for the stored version waits", func(t *testing.T) {
		g := newSecurityRelease(t, tenFixes("old@v1.0.0")...)
		g.Want(rig.LibPath+"@v/v1.0.0.mod", 200, "")
		g.Apply("rules: [" + exemptingHold + ", {advisories: /feed, refuse: malicious}]")

		g.Lists(rig.LibPath, "v1.0.0 v1.1.0 v1.2.0 v1.3.0 v1.4.0 v1.5.0 v1.6.0 v1.7.0 v1.8.0 v1.9.0 v1.10.0")
		if n := g.Up.Count(rig.LibPath + "@v/v1.2.0.mod"); n > 0 {
			t.Errorf("the upstream got %d requests for the ninth newest fix, want none", n)
		}
	})
}
