package guard_test

import (
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/rig"
)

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
		rig.RunInBubble(t, c.name, func(t *testing.T) {
			g := rig.NewAdvised(t, c.id, c.event)
			for v := range strings.FieldsSeq("v1.0.0 " + c.others) {
				g.Lib(v)
			}
			g.Apply("rules: [" + rig.Fixable + c.rules + "]" + c.after)
			status := 403
			if c.want == "" {
				status = 200
			}
			g.Want(rig.LibPath+"@v/v1.0.0.zip", status, c.want)
			g.Want(rig.LibPath+"@v/v1.0.0.mod", 200, "")
			if list := g.Want(rig.LibPath+"@v/list", 200, "").Body; strings.Contains(list, "v1.0.0") != (status == 200) {
				t.Errorf("the list is %q", list)
			}
		})
	}
}

func TestFixableWaitsForTheHoldOfItsFix(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.Lib("v1.0.0")
		g.Age()
		g.Lib("v1.1.0")
		g.Apply("rules: [{hold: '*', for: 7d}, " + rig.Fixable + "]")
		for range 3 { // repeated, so that a cache could keep the answer
			g.Want(rig.LibPath+"@v/v1.0.0.zip", 200, "")
		}
		g.Lists(rig.LibPath, "v1.0.0")
		g.Days.Store(7)
		g.Want(rig.LibPath+"@v/v1.0.0.zip", 403, "fixed in v1.1.0")
		g.Lists(rig.LibPath, "v1.1.0")
	})
}

func TestFixableWhileTheListIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.Lib("v1.0.0")
		g.Lib("v1.0.1")
		g.Up.Status(rig.LibPath+"@v/list", 503, "")
		g.Want(rig.LibPath+"@v/v1.0.0.zip", 200, "")
		g.Apply("rules: [" + rig.Fixable + "]")
		g.Want(rig.LibPath+"@v/v1.0.0.zip", 200, "")
	})
}

func TestFixableCoversTheCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pseudo = "v0.0.0-20240101000000-abcdefabcdef"
		g := rig.NewAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		tag := g.Lib("v1.0.0")
		g.Up.AddZip(tag, g.Up.Artifact(tag, artifact.Zip), g.Up.Artifact(tag, artifact.Mod),
			[]byte(`{"Version":"v1.0.0","Origin":{"Hash":"abcdefabcdef0123456789012345678901234567"}}`))
		g.Lib("v1.1.0")
		g.Lib(pseudo)
		g.Apply("rules: [" + rig.Fixable + "]")
		g.Want(rig.LibPath+"@v/"+pseudo+".info", 200, "") // its cached result must not open the zip
		g.Want(rig.LibPath+"@v/"+pseudo+".zip", 403, "same commit as v1.0.0: fixed in v1.1.0")
	})
}

func TestHoldExemptsFixes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.Lib("v1.0.0")
		g.Age()
		g.Lib("v1.1.0")
		g.Lib("v1.2.0")
		g.Apply("rules: [{hold: '*', for: 7d}, {advisories: /feed}]")
		g.Lists(rig.LibPath, "")
		g.Apply("rules: [{hold: '*', for: 7d, fixes: exempt}, {hold: '*', for: 1d}, {advisories: /feed}]")
		g.Want(rig.LibPath+"@v/v1.1.0.zip", 403, "hold * for 1d")
		g.Days.Store(1)
		g.Lists(rig.LibPath, "v1.1.0")
		g.Want(rig.LibPath+"@latest", 200, "v1.1.0")
		g.Want(rig.LibPath+"@v/v1.1.0.zip", 200, "")
		g.Want(rig.LibPath+"@v/v1.2.0.zip", 403, "hold * for 7d")
	})
}

// "go list -m -u all" asks for @latest of modules whose zips no build needs.
func TestHoldOfANewCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const older, newer = "v0.0.0-20240101000000-aaaaaaaaaaaa", "v0.0.0-20250101000000-bbbbbbbbbbbb"
		g := rig.NewRuled(t)
		g.Lib(older)
		g.Age()
		g.Want(rig.LibPath+"@v/"+older+".mod", 200, "")
		g.Lib(newer)
		g.Apply(rig.WeekHold)
		g.Want(rig.LibPath+"@v/"+newer+".info", 403, "newest allowed version: "+older)
		g.Want(rig.LibPath+"@latest", 200, older)
	})
}

func TestInfoOfUnbuiltVersion(t *testing.T) {
	const info, advice = rig.LibPath + "@v/v1.0.0.info", "go mod edit -exclude=example.com/lib@v1.0.0\n"
	for name, c := range map[string]struct {
		id, rules string
		refused   bool
	}{
		"a vulnerability with a fix":     {"GO-1", rig.Fixable, false},
		"any vulnerability":              {"GO-1", "{advisories: /feed}", false},
		"a licence":                      {"GO-1", "{licenses: MIT}", false},
		"malware":                        {"MAL-1", rig.Fixable, true},
		"a vulnerability and a denial":   {"GO-1", "{advisories: /feed}, {deny: '*', versions: v1.0}", true},
		"a vulnerability and a cooldown": {"GO-1", "{advisories: /feed}, {hold: '*', for: 7d}", true},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := rig.NewAdvised(t, c.id, `"fixed":"1.1.0"`)
			g.Up.Alias(g.Lib("v1.0.0").Path, "main", "v1.0.0")
			g.Lib("v1.1.0")
			g.Apply("rules: [" + c.rules + "]")

			for range 2 { // the second round meets the caches
				g.Want(rig.LibPath+"@v/v1.0.0.zip", 403, "")
				g.Want(rig.LibPath+"@v/main.info", 403, "")
				if c.refused {
					g.Want(info, 403, advice)
				} else {
					g.Want(info, 200, "v1.0.0")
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

func TestFixableWaitsUntilItsFixIsReady(t *testing.T) {
	const rules = "{hold: '*', for: 7d, fixes: exempt, except: example.com/exempt}, " + rig.Fixable +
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
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := rig.NewAdvised(t, "GO-1", `"fixed":"1.1.0"`)
			for _, old := range []string{"dep@v0.9.0", "dep@v1.0.0", "banned@v1.0.0", "banned-unused@v1.0.0"} {
				g.Requiring(old)
			}
			g.Requiring("lib@v1.0.0", "banned-unused@v1.0.0")
			g.Age()
			g.Requiring("dep@v1.1.0")
			g.Requiring("exempt@v1.0.0", "dep@v1.1.0")
			g.Requiring("lib@v1.1.0", c.fixRequires)

			const zip = rig.LibPath + "@v/v1.0.0.zip"
			g.Want(zip, 200, "")
			g.Lists(rig.LibPath, "v1.0.0 v1.1.0")
			rig.Unstore(g.Index, rig.LibAt("v1.1.0"))
			g.Apply("rules: [" + rules + "]")
			g.Want("/example.com/dep/@v/v1.1.0.zip", 403, "hold")
			g.Want(artifact.CachedOnlyPrefix+zip, 403, "fixed in") // the go.mod of the fix is not known yet

			for week, want := range []int{c.now, c.afterAWeek} {
				g.Days.Store(int64(7 * week))
				time.Sleep(time.Minute)
				g.Want(zip, want, "")
				g.Want(artifact.CachedOnlyPrefix+zip, want, "")
				g.Lists(rig.LibPath, map[int]string{200: "v1.0.0", 403: "v1.1.0"}[want])

				survey, err := g.Parts.Guard.Survey(t.Context(), "example.com/lib", []string{"v1.0.0"}, time.Now().Add(time.Hour))
				if from, ok := survey.Fixes["v1.1.0"]; err != nil || !ok || from.IsZero() != (want == 403) {
					t.Errorf("week %d: sites get the fixes %v, %v; want them to respond with %d", week, survey.Fixes, err, want)
				}
			}
		})
	}
}

func TestOldFixNeedsOnlyItsOwnGoMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.Requiring("dep@v1.0.0")
		g.Requiring("lib@v1.0.0")
		g.Requiring("lib@v1.1.0", "dep@v1.0.0")
		g.Age()
		g.Apply("rules: [{hold: '*', for: 7d}, " + rig.Fixable + "]")

		g.Want(rig.LibPath+"@v/v1.0.0.zip", 403, "fixed in v1.1.0")
		if n := g.Up.Count("/example.com/dep/@v/v1.0.0.mod"); n > 0 {
			t.Errorf("the upstream got %d requests about a requirement, want none", n)
		}
	})
}

func TestUnavailableGoModOfFixOpensNoZip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.Lib("v1.0.0")
		g.Lib("v1.1.0")
		g.Want(rig.LibPath+"@v/v1.0.0.zip", 200, "")

		g.Up.Status(rig.LibPath+"@v/v1.1.0.mod", 503, "")
		g.Apply("rules: [" + rig.Fixable + "]")
		g.Want(rig.LibPath+"@v/v1.0.0.zip", 403, "fixed in v1.1.0")
	})
}

func TestLookupOfAnExemptFix(t *testing.T) {
	const zip = rig.LibPath + "@v/v1.0.0.zip"
	for name, scenario := range map[string]func(*rig.Ruled){
		"a failure opens no stored zip": func(g *rig.Ruled) {
			g.Up.Status(rig.LibPath+"@v/v1.1.0.mod", 503, "")
			g.Want(zip, 403, "fixed in v1.1.0")
			g.Want(artifact.CachedOnlyPrefix+zip, 403, "fixed in v1.1.0")

			survey, err := g.Parts.Guard.Survey(g.T.Context(), "example.com/lib", []string{"v1.0.0"}, time.Now().Add(time.Hour))
			if from, ok := survey.Fixes["v1.1.0"]; err != nil || !ok || !from.IsZero() || survey.Expires.IsZero() {
				g.T.Errorf("sites get %+v, %v; want the fix, and an expiry", survey, err)
			}

			g.Up.Heal()
			time.Sleep(time.Minute)
			g.Want(zip, 200, "")
		},
		"a known cooldown outlasts an outage": func(g *rig.Ruled) {
			g.Want(zip, 200, "")
			g.Up.Down(true)
			time.Sleep(time.Hour)
			g.Want(zip, 200, "")
		},
		"a slow upstream causes no refusal": func(g *rig.Ruled) {
			for _, mv := range g.Up.Versions() {
				g.Up.Drip(mv, artifact.Mod, 1, time.Second)
			}
			g.Want(zip, 200, "")
		},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := rig.NewAdvised(t, "GO-1", `"fixed":"1.1.0"`)
			g.Lib("v1.0.0")
			g.Age()
			g.Requiring("dep@v1.1.0")
			g.Requiring("lib@v1.1.0", "dep@v1.1.0")
			g.Want(zip, 200, "")
			g.Lists(rig.LibPath, "v1.0.0 v1.1.0")
			rig.Unstore(g.Index, rig.LibAt("v1.1.0"))

			g.Apply("rules: [{hold: '*', for: 7d, fixes: exempt}, " + rig.Fixable + "]")
			scenario(g)
		})
	}
}

func TestSlowWaitingFixHidesNoLaterOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewAdvised(t, "GO-1", `"fixed":"1.1.0"`)
		g.Lib("v1.0.0")
		g.Lib("v1.2.0")
		g.Lib("v1.3.0")
		g.Age()
		g.Requiring("recent@v1.0.0")
		g.Requiring("lib@v1.1.0", "recent@v1.0.0")
		g.Want(rig.LibPath+"@v/v1.0.0.zip", 200, "")
		synctest.Wait()

		slowFix := module.Version{Path: "example.com/lib", Version: "v1.1.0"}
		g.Up.Drip(slowFix, artifact.Mod, 1, 1250*time.Millisecond) // more than the rig's StaleWait in all
		g.Apply("rules: [{hold: '*', for: 7d, fixes: exempt}, " + rig.Fixable + "]")
		g.Want(rig.LibPath+"@v/v1.0.0.zip", 403, "v1.2.0")
	})
}
