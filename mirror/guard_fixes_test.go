package mirror

import (
	"context"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/policy"
)

const fixable = "{advisories: /feed, refuse: fixable}"

// newAdvised returns a mirror whose feed /feed has advisories about example.com/lib. Each is an id
// and the last event of a range that begins with v1.0.0.
func newAdvised(t *testing.T, idsAndEvents ...string) *ruled {
	var text strings.Builder
	for i := 0; i < len(idsAndEvents); i += 2 {
		fmt.Fprintf(&text, `{"id":%q,"affected":[{"package":{"name":"example.com/lib"},`+
			`"ranges":[{"events":[{"introduced":"1.0.0"},{%s}]}]}]}`, idsAndEvents[i], idsAndEvents[i+1])
	}
	return newWithFeed(t, text.String())
}

func newWithFeed(t *testing.T, text string) *ruled {
	file := filepath.Join(t.TempDir(), "feed.json")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	feed, err := advisory.Open(advisory.Config{Dir: t.TempDir()}).Load(t.Context(), file)
	if err != nil {
		t.Fatal(err)
	}
	g := newRuled(t, func(c *setup) { // lookups obey their timeouts
		c.Checksums = patient{c.Checksums.(*fetchtest.Checksums), context.Context.Err}
	})
	g.enforcer.Facts = policy.FactsOf(map[string]*advisory.Index{"/feed": feed}, g.enforcer.Now)
	return g
}

func TestFixableNeedsAnAllowedFix(t *testing.T) {
	const fixed, waiver = `"fixed":"1.1.0"`, "\nwaivers: [{module: example.com, rule: GO-1, owner: o, reason: r, until: 2031-01-01}]"
	for _, c := range []struct{ name, id, event, others, rules, after, want string }{
		{"no fix", "GO-1", "", "v1.1.0", "", "", ""},
		{"a fix", "GO-1", fixed, "v1.1.0 v1.2.0", "", "", "fixed in v1.1.0"},
		{"the fix does not exist", "GO-1", fixed, "v1.0.1", "", "", ""},
		{"the fix is denied", "GO-1", fixed, "v1.1.0", ", {deny: example.com, versions: v1.1}", "", ""},
		{"a later version is allowed", "GO-1", fixed, "v1.1.0 v1.2.0", ", {deny: example.com, versions: v1.1}", "", "fixed in v1.2.0"},
		{"only the last affected is named", "GO-1", `"last_affected":"1.1.0"`, "v1.1.0 v1.2.0", "", "", "fixed in v1.2.0"},
		{"a waiver", "GO-1", fixed, "v1.1.0", "", waiver, ""},
		{"malware needs no fix", "MAL-1", "", "", "", "", "advisory MAL-1"},
	} {
		runInBubble(t, c.name, func(t *testing.T) {
			g := newAdvised(t, c.id, c.event)
			for v := range strings.FieldsSeq("v1.0.0 " + c.others) {
				g.lib(v)
			}
			g.apply("rules: [" + fixable + c.rules + "]" + c.after)
			status := 403
			if c.want == "" {
				status = 200
			}
			g.want(libPath+"@v/v1.0.0.zip", status, c.want)
			g.want(libPath+"@v/v1.0.0.mod", 200, "")
			if list := g.want(libPath+"@v/list", 200, "").body; strings.Contains(list, "v1.0.0") != (status == 200) {
				t.Errorf("the list is %q", list)
			}
		})
	}
}

func TestFixableWaitsForTheHoldOfItsFix(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.lib("v1.0.0")
		g.age()
		g.lib("v1.1.0")
		g.apply("rules: [{hold: '*', for: 7d}, " + fixable + "]")
		for range 3 { // repeated, so that a cache could keep the answer
			g.want(libPath+"@v/v1.0.0.zip", 200, "")
		}
		g.lists(libPath, "v1.0.0")
		g.days.Store(7)
		g.want(libPath+"@v/v1.0.0.zip", 403, "fixed in v1.1.0")
		g.lists(libPath, "v1.1.0")
	})
}

func TestFixableWhileTheListIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.lib("v1.0.0")
		g.lib("v1.0.1")
		g.up.Status(libPath+"@v/list", 503, "")
		g.want(libPath+"@v/v1.0.0.zip", 200, "")
		g.apply("rules: [" + fixable + "]")
		g.want(libPath+"@v/v1.0.0.zip", 200, "")
	})
}

func TestFixableCoversTheCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pseudo = "v0.0.0-20240101000000-abcdefabcdef"
		g := newAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		tag := g.lib("v1.0.0")
		g.up.AddZip(tag, g.up.Artifact(tag, artifact.Zip), g.up.Artifact(tag, artifact.Mod),
			[]byte(`{"Version":"v1.0.0","Origin":{"Hash":"abcdefabcdef0123456789012345678901234567"}}`))
		g.lib("v1.1.0")
		g.lib(pseudo)
		g.apply("rules: [" + fixable + "]")
		g.want(libPath+"@v/"+pseudo+".info", 200, "") // its cached result must not open the zip
		g.want(libPath+"@v/"+pseudo+".zip", 403, "same commit as v1.0.0: fixed in v1.1.0")
	})
}

func TestHoldExemptsFixes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.lib("v1.0.0")
		g.age()
		g.lib("v1.1.0")
		g.lib("v1.2.0")
		g.apply("rules: [{hold: '*', for: 7d}, {advisories: /feed}]")
		g.lists(libPath, "")
		g.apply("rules: [{hold: '*', for: 7d, fixes: exempt}, {hold: '*', for: 1d}, {advisories: /feed}]")
		g.want(libPath+"@v/v1.1.0.zip", 403, "hold * for 1d")
		g.days.Store(1)
		g.lists(libPath, "v1.1.0")
		g.want(libPath+"@latest", 200, "v1.1.0")
		g.want(libPath+"@v/v1.1.0.zip", 200, "")
		g.want(libPath+"@v/v1.2.0.zip", 403, "hold * for 7d")
	})
}

// "go list -m -u all" asks for @latest of modules whose zips no build needs.
func TestHoldOfANewCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const older, newer = "v0.0.0-20240101000000-aaaaaaaaaaaa", "v0.0.0-20250101000000-bbbbbbbbbbbb"
		g := newRuled(t)
		g.lib(older)
		g.age()
		g.want(libPath+"@v/"+older+".mod", 200, "")
		g.lib(newer)
		g.apply(weekHold)
		g.want(libPath+"@v/"+newer+".info", 403, "newest allowed version: "+older)
		g.want(libPath+"@latest", 200, older)
	})
}

func TestInfoOfUnbuiltVersion(t *testing.T) {
	const info, advice = libPath + "@v/v1.0.0.info", "go mod edit -exclude=example.com/lib@v1.0.0\n"
	for name, c := range map[string]struct {
		id, rules string
		refused   bool
	}{
		"a vulnerability with a fix":     {"GO-1", fixable, false},
		"any vulnerability":              {"GO-1", "{advisories: /feed}", false},
		"a licence":                      {"GO-1", "{licenses: MIT}", false},
		"malware":                        {"MAL-1", fixable, true},
		"a vulnerability and a denial":   {"GO-1", "{advisories: /feed}, {deny: '*', versions: v1.0}", true},
		"a vulnerability and a cooldown": {"GO-1", "{advisories: /feed}, {hold: '*', for: 7d}", true},
	} {
		runInBubble(t, name, func(t *testing.T) {
			g := newAdvised(t, c.id, `"fixed":"1.1.0"`)
			g.up.Alias(g.lib("v1.0.0").Path, "main", "v1.0.0")
			g.lib("v1.1.0")
			g.apply("rules: [" + c.rules + "]")

			for range 2 { // the second round meets the caches
				g.want(libPath+"@v/v1.0.0.zip", 403, "")
				g.want(libPath+"@v/main.info", 403, "")
				if c.refused {
					g.want(info, 403, advice)
				} else {
					g.want(info, 200, "v1.0.0")
				}
			}

			r, w := httptest.NewRequest("GET", info, nil), httptest.NewRecorder()
			r.Header.Set(artifact.QueryHeader, "true")
			if g.ServeHTTP(w, r); w.Code != 403 {
				t.Errorf("the query of an edge gets %d, want 403", w.Code)
			}
		})
	}
}

// requiring publishes example.com/NAME@VERSION, which requires other such versions.
func (g *ruled) requiring(nameAndVersion string, requirements ...string) {
	name, _, _ := strings.Cut(nameAndVersion, "@")
	text := "example.com/" + nameAndVersion + "\n-- go.mod --\nmodule example.com/" + name + "\n"
	for _, r := range requirements {
		text += "require example.com/" + strings.Replace(r, "@", " ", 1) + "\n"
	}
	g.add(text)
}

func TestFixableWaitsUntilItsFixIsReady(t *testing.T) {
	const rules = "{hold: '*', for: 7d, fixes: exempt, except: example.com/exempt}, " + fixable +
		", {deny: example.com/banned*}, {deny: example.com/dep, versions: v0.9.0}"
	for name, c := range map[string]struct {
		fixRequires     string
		now, afterAWeek int // the status of the vulnerable zip
	}{
		"an old version":                             {"dep@v1.0.0", 403, 403},
		"a version in its cooldown":                  {"dep@v1.1.0", 200, 403},
		"an excepted version that requires that one": {"exempt@v1.0.0", 403, 403},
		"a version that does not exist":              {"dep@v0.0.0", 403, 403},
		"a denied version below an allowed one":      {"dep@v0.9.0", 403, 403},
		"a denied module":                            {"banned@v1.0.0", 403, 403},
		"a denied module that is required already":   {"banned-unused@v1.0.0", 403, 403},
	} {
		runInBubble(t, name, func(t *testing.T) {
			g := newAdvised(t, "GO-1", `"fixed":"1.1.0"`)
			for _, old := range []string{"dep@v0.9.0", "dep@v1.0.0", "banned@v1.0.0", "banned-unused@v1.0.0"} {
				g.requiring(old)
			}
			g.requiring("lib@v1.0.0", "banned-unused@v1.0.0")
			g.age()
			g.requiring("dep@v1.1.0")
			g.requiring("exempt@v1.0.0", "dep@v1.1.0")
			g.requiring("lib@v1.1.0", c.fixRequires)

			const zip = libPath + "@v/v1.0.0.zip"
			g.want(zip, 200, "")
			g.lists(libPath, "v1.0.0 v1.1.0")
			unstore(g.index, libAt("v1.1.0"))
			g.apply("rules: [" + rules + "]")
			g.want("/example.com/dep/@v/v1.1.0.zip", 403, "hold")
			g.want(artifact.CachedOnlyPrefix+zip, 403, "fixed in") // the go.mod of the fix is not known yet

			for week, want := range []int{c.now, c.afterAWeek} {
				g.days.Store(int64(7 * week))
				time.Sleep(time.Minute)
				g.want(zip, want, "")
				g.want(artifact.CachedOnlyPrefix+zip, want, "")
				g.lists(libPath, map[int]string{200: "v1.0.0", 403: "v1.1.0"}[want])

				survey, err := g.guard.Survey(t.Context(), "example.com/lib", []string{"v1.0.0"}, time.Now().Add(time.Hour))
				if from, ok := survey.Fixes["v1.1.0"]; err != nil || !ok || from.IsZero() != (want == 403) {
					t.Errorf("week %d: sites get the fixes %v, %v; want them to respond with %d", week, survey.Fixes, err, want)
				}
			}
		})
	}
}

func TestOldFixNeedsOnlyItsOwnGoMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.requiring("dep@v1.0.0")
		g.requiring("lib@v1.0.0")
		g.requiring("lib@v1.1.0", "dep@v1.0.0")
		g.age()
		g.apply("rules: [{hold: '*', for: 7d}, " + fixable + "]")

		g.want(libPath+"@v/v1.0.0.zip", 403, "fixed in v1.1.0")
		if n := g.up.Count("/example.com/dep/@v/v1.0.0.mod"); n > 0 {
			t.Errorf("the upstream got %d requests about a requirement, want none", n)
		}
	})
}

func TestUnavailableGoModOfFixOpensNoZip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.lib("v1.0.0")
		g.lib("v1.1.0")
		g.want(libPath+"@v/v1.0.0.zip", 200, "")

		g.up.Status(libPath+"@v/v1.1.0.mod", 503, "")
		g.apply("rules: [" + fixable + "]")
		g.want(libPath+"@v/v1.0.0.zip", 403, "fixed in v1.1.0")
	})
}

func TestLookupOfAnExemptFix(t *testing.T) {
	const zip = libPath + "@v/v1.0.0.zip"
	for name, scenario := range map[string]func(*ruled){
		"a failure opens no stored zip": func(g *ruled) {
			g.up.Status(libPath+"@v/v1.1.0.mod", 503, "")
			g.want(zip, 403, "fixed in v1.1.0")
			g.want(artifact.CachedOnlyPrefix+zip, 403, "fixed in v1.1.0")

			survey, err := g.guard.Survey(g.t.Context(), "example.com/lib", []string{"v1.0.0"}, time.Now().Add(time.Hour))
			if from, ok := survey.Fixes["v1.1.0"]; err != nil || !ok || !from.IsZero() || survey.Expires.IsZero() {
				g.t.Errorf("sites get %+v, %v; want the fix, and an expiry", survey, err)
			}

			g.up.Heal()
			time.Sleep(time.Minute)
			g.want(zip, 200, "")
		},
		"a known cooldown outlasts an outage": func(g *ruled) {
			g.want(zip, 200, "")
			g.up.Down(true)
			time.Sleep(time.Hour)
			g.want(zip, 200, "")
		},
		"a slow upstream causes no refusal": func(g *ruled) {
			for _, mv := range g.up.Versions() {
				g.up.Drip(mv, artifact.Mod, 1, time.Second)
			}
			g.want(zip, 200, "")
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			g := newAdvised(t, "GO-1", `"fixed":"1.1.0"`)
			g.lib("v1.0.0")
			g.age()
			g.requiring("dep@v1.1.0")
			g.requiring("lib@v1.1.0", "dep@v1.1.0")
			g.want(zip, 200, "")
			g.lists(libPath, "v1.0.0 v1.1.0")
			unstore(g.index, libAt("v1.1.0"))

			g.apply("rules: [{hold: '*', for: 7d, fixes: exempt}, " + fixable + "]")
			scenario(g)
		})
	}
}

func TestSlowWaitingFixHidesNoLaterOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.lib("v1.0.0")
		g.lib("v1.2.0")
		g.lib("v1.3.0")
		g.age()
		g.requiring("recent@v1.0.0")
		g.requiring("lib@v1.1.0", "recent@v1.0.0")
		g.want(libPath+"@v/v1.0.0.zip", 200, "")
		synctest.Wait()

		slowFix := module.Version{Path: "example.com/lib", Version: "v1.1.0"}
		g.up.Drip(slowFix, artifact.Mod, 1, 1250*time.Millisecond) // more than the rig's StaleWait in all
		g.apply("rules: [{hold: '*', for: 7d, fixes: exempt}, " + fixable + "]")
		g.want(libPath+"@v/v1.0.0.zip", 403, "v1.2.0")
	})
}
