package mirror

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

const (
	exemptingHold     = "{hold: '*', for: 7d, fixes: exempt}"
	recommendedPolicy = "rules: [" + exemptingHold + ", " + fixable + "]"
	vulnerableZip     = libPath + "@v/v1.0.0.zip"
)

// newSecurityRelease returns a mirror under the recommended policy that has stored lib@v1.0.0. Each
// new release is NAME@VERSION and its requirements. The feed names those that begin with "fix ".
func newSecurityRelease(t *testing.T, releases ...string) *ruled {
	var feed strings.Builder
	for i, release := range releases {
		if fields := strings.Fields(release); fields[0] == "fix" {
			name, version, _ := strings.Cut(fields[1], "@v")
			fmt.Fprintf(&feed, `{"id":"GO-%d","affected":[{"package":{"name":"example.com/%s"},`+
				`"ranges":[{"events":[{"introduced":"0"},{"fixed":%q}]}]}]}`, i, name, version)
		}
	}

	g := newWithFeed(t, feed.String())
	g.requiring("old@v1.0.0")
	g.requiring("lib@v1.0.0")
	g.age()
	g.want(vulnerableZip, 200, "")
	for _, release := range releases {
		fields := strings.Fields(strings.TrimPrefix(release, "fix "))
		g.requiring(fields[0], fields[1:]...)
	}

	g.apply(recommendedPolicy)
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
			runInBubble(t, c.name+", beginning with "+first, func(t *testing.T) {
				g := newSecurityRelease(t, c.releases...)
				for week, want := range []string{c.now, c.afterAWeek} {
					g.days.Store(int64(7 * week))
					for _, path := range []string{first, "@v/v1.0.0.zip", "@latest", "@v/list"} {
						switch {
						case path == "@v/list":
							g.lists(libPath, want)
						case path == "@latest":
							g.want(libPath+path, 200, want)
						case want == "v1.0.0":
							g.want(vulnerableZip, 200, "")
						default:
							g.want(vulnerableZip, 403, "newest allowed version: "+want)
						}
					}
				}
			})
		}
	}
}

func TestRefuseAllNamesAWaitingFix(t *testing.T) {
	for introduced, listed := range map[string]string{"0": "", "1.0.0": "v0.9.0"} {
		runInBubble(t, "introduced in "+introduced, func(t *testing.T) {
			g := newWithFeed(t, `{"id":"GO-1","affected":[{"package":{"name":"example.com/lib"},`+
				`"ranges":[{"events":[{"introduced":"`+introduced+`"},{"fixed":"1.1.0"}]}]}]}`)
			g.requiring("lib@v0.9.0")
			g.requiring("lib@v1.0.0")
			g.age()
			g.requiring("new@v1.0.0")
			g.requiring("lib@v1.1.0", "new@v1.0.0")
			g.apply("rules: [" + exemptingHold + ", {advisories: /feed, refuse: all}]")

			g.want(vulnerableZip, 403, "newest allowed version: v1.1.0")
			g.wantAdviceOnPage("v1.0.0", "v1.1.0")
			g.lists(libPath, listed)
			g.want(libPath+"@v/v1.1.0.zip", 200, "")
		})
	}
}

// wantAdviceOnPage checks which version of lib the page about a refused one offers.
func (g *ruled) wantAdviceOnPage(refused, want string) {
	g.t.Helper()
	synctest.Wait()
	r, mv := httptest.NewRequest("GET", "/", nil), libAt(refused)
	refusals, err := g.guard.Refusals(r.Context(), mv, false)
	if len(refusals) == 0 {
		g.t.Fatalf("%s has no refusal; error: %v", mv, err)
	}

	listed, _ := g.Viewer().Listed(r, mv.Path)
	if got, err := g.Viewer().Recommended(r, mv.Path, listed, refusals[0]); got != want {
		g.t.Errorf("the page of %s offers %q, %v, want %s", refused, got, err, want)
	}
}

func TestWaitingFix(t *testing.T) {
	for name, scenario := range map[string]func(*ruled){
		"is unlisted until its zip is stored": func(g *ruled) {
			g.want(libPath+"@v/v1.1.0.info", 200, "")
			g.want(libPath+"@v/v1.1.0.mod", 200, "")
			g.lists(libPath, "v1.0.0")
			g.want(libPath+"@latest", 200, "v1.0.0")

			g.want(libPath+"@v/v1.1.0.zip", 200, "")
			for _, base := range []string{libPath, artifact.CachedOnlyPrefix + libPath} {
				g.lists(base, "v1.0.0 v1.1.0")
				g.want(base+"@latest", 200, "v1.1.0")
			}
		},
		"stays listed after the eviction of its zip": func(g *ruled) {
			g.dropped.Store(1)
			g.want(libPath+"@v/list", 200, "v1.1.0")
		},
		"changes no refusal by being stored": func(g *ruled) {
			g.want(libPath+"@v/v1.1.0.zip", 200, "")
			g.want(vulnerableZip, 200, "")
			g.want("/example.com/new/@v/v1.0.0.zip", 403, "hold")
		},
		"is not suggested in place of a version in its cooldown": func(g *ruled) {
			g.requiring("lib@v1.2.0")
			g.want(libPath+"@v/v1.2.0.zip", 403, "newest allowed version: v1.0.0")
			g.wantAdviceOnPage("v1.2.0", "v1.0.0")
		},
		"is unlisted without refuse: fixable": func(g *ruled) {
			g.apply("rules: [" + exemptingHold + ", {advisories: /feed, refuse: malicious}]")
			g.lists(libPath, "v1.0.0")
		},
		"is @latest if all other versions are refused": func(g *ruled) {
			g.apply("rules: [" + exemptingHold + ", {advisories: /feed}]")
			g.want(libPath+"@latest", 200, "v1.1.0")
		},
		"is ready after a waiver for its requirement": func(g *ruled) {
			g.lists(libPath, "v1.0.0")
			g.apply(recommendedPolicy +
				"\nwaivers: [{module: example.com/new, rule: hold, owner: o, reason: r, until: 2031-01-01}]")
			g.lists(libPath, "v1.1.0")
			g.want(vulnerableZip, 403, "fixed in v1.1.0")
		},
		"costs a repeated list no request": func(g *ruled) {
			g.lists(libPath, "v1.0.0")
			synctest.Wait()
			g.up.Reset()

			g.days.Store(1) // outdates the cached results
			g.lists(libPath, "v1.0.0")
			if requests := g.up.Requests(); len(requests) > 0 {
				g.t.Errorf("the upstream got %v, want no requests", requests)
			}
		},
		"needs no go.mod below its requirements": func(g *ruled) {
			g.want(vulnerableZip, 200, "")
			if n := g.up.Count("/example.com/old/@v/v1.0.0.mod"); n > 0 {
				g.t.Errorf("the upstream got %d requests for it, want none", n)
			}
		},
		"fails no list if its requirement hangs": func(g *ruled) {
			g.up.Stall(module.Version{Path: "example.com/new", Version: "v1.0.0"}, artifact.Mod, 0)
			defer g.up.Release()
			g.want(libPath+"@v/list", 200, "v1.1.0")

			time.Sleep(2 * time.Second) // outdates the cached list
			start := time.Now()
			g.want(libPath+"@v/list", 200, "v1.1.0")
			if waited := time.Since(start); waited > 0 {
				g.t.Errorf("the next list waits %v, want no wait", waited)
			}
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			scenario(newSecurityRelease(t, "new@v1.0.0 old@v1.0.0", "fix lib@v1.1.0 new@v1.0.0"))
		})
	}
}

func TestRetractionsOfWaitingFixCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.lib("v1.0.0")
		g.lib("v1.0.1")
		g.age()
		g.requiring("new@v1.0.0")
		g.lib("v1.1.0", "require example.com/new v1.0.0", "retract v1.0.1")

		g.apply(recommendedPolicy)
		g.lists(libPath, "v1.0.0")
	})
}

func TestListReadsNoGoModOfOldFix(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// A list stores the go.mod of the latest version, so the fix must be an earlier one.
		g := newSecurityRelease(t, "fix lib@v1.1.0 old@v1.0.0", "lib@v1.2.0")
		g.age()

		g.want(libPath+"@v/list", 200, "v1.1.0")
		synctest.Wait()
		if n := g.up.Count(libPath+"@v/v1.1.0.mod") + g.up.Count("/example.com/old/@v/v1.0.0.mod"); n > 0 {
			t.Errorf("the upstream got %d requests for go.mod files, want none", n)
		}
	})
}

// A repository with several modules often requires versions that only its replace directives provide.
func TestRepeatedListSkipsMissingRequirement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newSecurityRelease(t, "fix lib@v1.1.0 sibling@v0.0.0")
		g.lists(libPath, "v1.1.0")
		synctest.Wait()
		g.up.Reset()

		for range 3 {
			g.days.Add(1) // outdates the cached results
			time.Sleep(5 * time.Minute)
			g.lists(libPath, "v1.1.0")
		}
		if n := g.up.Count("/example.com/sibling/@v/v0.0.0.mod"); n > 0 {
			t.Errorf("the upstream got %d more requests for the missing version, want none", n)
		}

		g.requiring("sibling@v0.0.0")
		g.days.Add(1)
		time.Sleep(time.Hour)
		g.lists(libPath, "v1.0.0")
	})
}

func TestColdListWithManyFixes(t *testing.T) {
	tenFixes := func(requirement string) (releases []string) {
		for minor := 1; minor <= 10; minor++ {
			releases = append(releases, fmt.Sprintf("fix lib@v1.%d.0 %s", minor, requirement))
		}
		return append(releases, "new@v1.0.0", "fix lib@v1.0.1 new@v1.0.0")
	}

	runInBubble(t, "all of them wait", func(t *testing.T) {
		newSecurityRelease(t, tenFixes("new@v1.0.0")...).lists(libPath, "v1.0.0")
	})
	runInBubble(t, "only the patch for the stored version waits", func(t *testing.T) {
		g := newSecurityRelease(t, tenFixes("old@v1.0.0")...)
		g.want(libPath+"@v/v1.0.0.mod", 200, "")
		g.apply("rules: [" + exemptingHold + ", {advisories: /feed, refuse: malicious}]")

		g.lists(libPath, "v1.0.0 v1.1.0 v1.2.0 v1.3.0 v1.4.0 v1.5.0 v1.6.0 v1.7.0 v1.8.0 v1.9.0 v1.10.0")
		if n := g.up.Count(libPath + "@v/v1.2.0.mod"); n > 0 {
			t.Errorf("the upstream got %d requests for the ninth newest fix, want none", n)
		}
	})
}
