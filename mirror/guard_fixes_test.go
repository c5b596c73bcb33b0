package mirror

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"modmirror/mirror/artifact"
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
	file := filepath.Join(t.TempDir(), "feed.json")
	if err := os.WriteFile(file, []byte(text.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	feed, err := advisory.Open(advisory.Config{Dir: t.TempDir()}).Load(t.Context(), file)
	if err != nil {
		t.Fatal(err)
	}
	g := newRuled(t)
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
			g.want(libPath+"@v/v1.0.0.info", status, c.want)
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
