package mirror

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/advisory"
)

const (
	badCommit, goodCommit = "badbadbadbad", "600d600d600d"

	badAsV0   = "v0.0.0-20240102030405-" + badCommit
	badAsNext = "v1.4.1-0.20240102030405-" + badCommit
	goodAsV0  = "v0.0.0-20240102030405-" + goodCommit
)

// commit adds versions of example.com/lib whose infos name a commit.
func (g *ruled) commit(hash string, versions ...string) {
	for _, v := range versions {
		g.lib(v, "-- .info --", fmt.Sprintf(`{"Version":%q,"Origin":{"Hash":"%s%028d"}}`, v, hash, 0))
	}
}

// wantVersions checks the status of the info and the zip of versions of example.com/lib.
func (g *ruled) wantVersions(status int, text string, versions ...string) {
	g.t.Helper()
	for _, v := range versions {
		g.want(libPath+"@v/"+v+".zip", status, text)
		g.want(libPath+"@v/"+v+".info", status, text)
	}
}

// oneBlock blocks one version in all odd epochs.
type oneBlock struct {
	mv    module.Version
	epoch atomic.Uint64
}

func (b *oneBlock) Epoch() uint64 { return b.epoch.Load() }

func (b *oneBlock) Blocks(context.Context) ([]guard.Block, error) {
	return []guard.Block{{Module: b.mv, Reason: "malicious"}}[:b.Epoch()%2], nil
}

func TestRefusedCommitHasNoOtherName(t *testing.T) {
	bad := module.Version{Path: "example.com/Lib.git", Version: "v1.4.1"}
	for how, tt := range map[string]struct {
		policy   string
		otherTag int // the status of v1.5.0, which has the same commit
	}{
		"exact":        {`rules: [{deny: example.com/lib, versions: v1.4.1}]`, 403},
		"range":        {`rules: [{deny: example.com/*, versions: ">v1.4.0 <v1.4.2"}]`, 200},
		"default deny": {"default: deny\nrules: [{allow: example.com/lib, versions: '<=v1.4.0 || v1.5'}]", 200},
		"waiver":       {"rules: [{deny: example.com}]\nwaivers: [{module: example.com, versions: '<=v1.4.0 || v1.5', owner: o, reason: r, until: 2031-01-01}]", 200},
		"removal":      {"", 403},
		"block":        {"", 403},
	} {
		for _, stored := range []bool{false, true} {
			runInBubble(t, fmt.Sprint(how, ", stored ", stored), func(t *testing.T) {
				removal, block := &fetchtest.OneRemoval{Module: bad}, &oneBlock{mv: bad}
				g := newRuled(t, func(c *setup) { c.Removals, c.Blocks = removal, block })
				g.commit(goodCommit, "v1.4.0", goodAsV0)
				g.commit(badCommit, "v1.4.1", "v1.5.0", badAsV0, badAsNext)
				g.up.Alias("example.com/lib", "main", badAsV0)
				g.up.Alias("example.com/lib", badCommit, "v1.5.0")
				if stored {
					g.wantVersions(200, "", "v1.4.1", "v1.5.0", badAsV0, badAsNext)
					g.up.DeleteVersion(module.Version{Path: "example.com/lib", Version: "v1.4.1"})
				}
				switch how {
				case "removal":
					removal.Toggle()
				case "block":
					block.epoch.Add(1)
				default:
					g.apply(tt.policy)
				}
				g.wantVersions(403, "v1.4.1", "v1.4.1", badAsV0, badAsNext)
				g.want(libPath+"@v/main.info", 403, "v1.4.1")
				g.wantVersions(tt.otherTag, "", "v1.5.0")
				g.want(libPath+"@v/"+badCommit+".info", tt.otherTag, "")
				g.lists(libPath, map[int]string{200: "v1.4.0 v1.5.0", 403: "v1.4.0"}[tt.otherTag])
				g.wantVersions(200, "", "v1.4.0", goodAsV0)
				g.want(libPath+"@v/"+badAsV0+".mod", 200, "")
				if n := g.up.Count(libPath + "@v/" + badAsV0 + ".zip"); !stored && n > 0 {
					t.Errorf("the refused commit was downloaded %d times", n)
				}
			})
		}
	}
}

// Only the source can say that a commit without a tag lies in a range.
func TestUntaggedCommitInARange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		g.commit(badCommit, badAsV0, badAsNext)
		g.up.Alias("example.com/lib", badCommit, badAsNext)
		const rule = `rules: [{deny: example.com/lib, versions: ">v1.4.0 <v1.4.2"}]`
		g.apply(rule)
		g.wantVersions(403, "same commit as "+badAsNext, badAsV0)
		g.apply(rule + "\nwaivers: [{module: example.com/lib, versions: " + badAsV0 + ", owner: o, reason: r, until: 2030-01-01}]")
		g.wantVersions(200, "", badAsV0)
		g.days.Store(1)
		g.wantVersions(403, "", badAsV0)

		g.apply(`rules: [{deny: example.com/lib, versions: "<v1.4.0"}]`) // a low pseudo-version does not put the commit in the range
		g.wantVersions(403, "", badAsV0)
		g.wantVersions(200, "", badAsNext)
	})
}

func TestCommitsWhileTheSourceIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		g.commit(goodCommit, goodAsV0)
		g.commit(badCommit, "v1.4.1", badAsV0)
		g.wantVersions(200, "", goodAsV0)
		g.apply(`rules: [{deny: example.com/lib, versions: v1.4.1}]`)
		g.up.Status(libPath+"@v/v1.4.1.info", 503, "")
		g.want(libPath+"@v/"+badAsV0+".zip", 503, "the rules need the commit")
		asked := len(g.up.Requests())
		for range 3 {
			if a := g.want(libPath+"@v/"+goodAsV0+".zip", 200, ""); strings.Contains(a.header.Get("Cache-Control"), "immutable") {
				t.Error("caches may keep a zip whose check is incomplete")
			}
		}
		if n := len(g.up.Requests()) - asked; n != 1 {
			t.Errorf("%d requests to a source that is down, want 1", n)
		}
		g.up.Heal()
		g.want(libPath+"@v/"+badAsV0+".zip", 403, "same commit as v1.4.1")
	})
}

func TestWaiverOpensABlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		block := &oneBlock{mv: module.Version{Path: "example.com/lib"}}
		g := newRuled(t, func(c *setup) { c.Blocks = block })
		g.commit(goodCommit, "v1.4.0")
		block.epoch.Add(1)
		const waiver = "rules: []\nwaivers: [{module: example.com/lib, owner: o, reason: r, until: 2030-01-01, rule: %s}]"
		g.apply(fmt.Sprintf(waiver, "deny"))
		g.wantVersions(403, "upstream-block", "v1.4.0")
		g.apply(fmt.Sprintf(waiver, "upstream-block"))
		g.wantVersions(200, "", "v1.4.0")
		g.days.Store(1)
		g.wantVersions(403, "malicious", "v1.4.0")
	})
}

// A version that is removed during its fetch does not reach the client that waits for it.
func TestRemovedDuringTheFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		removal := &fetchtest.OneRemoval{Module: helloV}
		g := newRuled(t, func(c *setup) { c.Removals = removal })
		g.step = func(step string) {
			if step == "open" {
				if removal.Epoch() == 0 {
					removal.Toggle()
				}
			}
		}
		g.want(helloPath+"v1.0.0.zip", 403, "removed")
	})
}

// The path example.com/plans leads to another repository, as its infos say.
func TestRightToTheRepositoryReallyRead(t *testing.T) {
	for name, tt := range map[string]struct {
		origin, policy  string
		anonymous, acme int
	}{
		"the same rights":      {`"ReadAs":"example.com/plans/new"`, "", 200, 200},
		"needs a right":        {`"ReadAs":"example.com/team/x"`, "", 401, 200},
		"needs another right":  {`"ReadAs":"hr.example.com/payroll","Vanity":true`, "", 401, 403},
		"refused":              {`"ReadAs":"example.com/Keys.git"`, "", 403, 403},
		"without an entry":     {`"ReadAs":"other.example.com/payroll"`, "", 401, 403},
		"a vanity path":        {`"ReadAs":"other.example.com/payroll","Vanity":true`, "", 200, 200},
		"denied":               {`"ReadAs":"example.com/plans/new"`, "rules: [{deny: example.com/plans/new}]", 200, 200},
		"allowed as requested": {`"ReadAs":"other.example.com/payroll","Vanity":true`, "default: deny\nrules: [{allow: example.com/plans}]", 200, 200},
	} {
		runInBubble(t, name, func(t *testing.T) {
			entries, err := private.New(private.Entry{Match: "example.com/plans", Served: true, Anyone: true, Kind: private.FromGit},
				private.Entry{Match: "example.com/team", Served: true}, private.Entry{Match: "hr.example.com", Served: true},
				private.Entry{Match: "example.com/keys"})
			if err != nil {
				t.Fatal(err)
			}
			g := newRuled(t, func(c *setup) { c.Private, c.Access = entries, doors{} })
			mv := g.up.Add(plans + "-- .info --\n" + `{"Version":"v1.0.0","Origin":{` + tt.origin + `}}`)
			g.up.Alias(mv.Path, "main", mv.Version)
			if tt.policy != "" {
				g.apply(tt.policy)
			}
			for _, file := range []string{"@v/list", "@latest", "@v/main.info", "@v/v1.0.0.mod", "@v/v1.0.0.info", "@v/v1.0.0.zip"} {
				for _, reader := range []string{"acme", "", "acme"} { // the first request fills the caches
					want := map[string]int{"": tt.anonymous, "acme": tt.acme}[reader]
					if name == "denied" && file != "@v/list" && file != "@v/v1.0.0.mod" {
						want = 403
					}
					a := g.want("/example.com/plans/"+file, want, "", as(reader))
					if want != 200 && (strings.Contains(a.body, "payroll") || strings.Contains(a.body, "Keys") || strings.Contains(a.body, "team")) {
						t.Errorf("%s names the other repository: %s", file, a.body)
					}
					if cc := a.header.Get("Cache-Control"); tt.anonymous != 200 && strings.Contains(cc, "public") {
						t.Errorf("%s: Cache-Control %q", file, cc)
					}
				}
			}
		})
	}
}

// A refusal shows that a version exists, and names another. A client that may not list the
// repository's versions gets the same response as for an allowed version.
func TestRefusalHidesVersionsOfAnotherRepository(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		entries, err := private.New(
			private.Entry{Match: "example.com/plans", Served: true, Anyone: true, Kind: private.FromGit},
			private.Entry{Match: "example.com/team", Served: true})
		if err != nil {
			t.Fatal(err)
		}
		g := newRuled(t, func(c *setup) { c.Private, c.Access = entries, doors{} })
		moved := plans + "-- .info --\n" + `{"Version":"v1.0.0","Origin":{"ReadAs":"example.com/team/x"}}`
		g.up.Add(moved)
		g.up.Add(strings.ReplaceAll(moved, "v1.0.0", "v1.1.0"))
		g.apply("rules: [{deny: example.com/plans, versions: v1.1.0}]")

		for _, file := range []string{"v1.1.0.zip", "v1.1.0.info"} {
			g.want("/example.com/plans/@v/"+file, 401, "leads to another repository")
			g.want("/example.com/plans/@v/"+file, 403, "newest allowed version: v1.0.0", as("acme"))
		}
	})
}

// A version that was stored before its repository moved stays readable, so its client learns the rule.
func TestRefusalOfVersionStoredBeforeAMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		entries, err := private.New(
			private.Entry{Match: "example.com/plans", Served: true, Anyone: true, Kind: private.FromGit},
			private.Entry{Match: "example.com/team", Served: true})
		if err != nil {
			t.Fatal(err)
		}
		g := newRuled(t, func(c *setup) { c.Private, c.Access = entries, doors{} })
		const oldZip = "/example.com/plans/@v/v1.0.0.zip"
		g.up.Add(plans)
		g.want(oldZip, 200, "")

		g.up.Add(strings.ReplaceAll(plans, "v1.0.0", "v1.1.0") +
			"-- .info --\n" + `{"Version":"v1.1.0","Origin":{"ReadAs":"example.com/team/x"}}`)
		g.apply("rules: [{deny: example.com/plans, versions: v1.0.0}]")

		if a := g.want(oldZip, 403, "refused by the rule"); strings.Contains(a.body, "v1.1.0") {
			t.Errorf("the refusal names a version of the new repository:\n%s", a.body)
		}
		g.want(oldZip, 403, "newest allowed version: v1.1.0", as("acme"))
	})
}

// The removal of a version also applies under the name of the repository that it was read from.
func TestRemovalHoldsForTheRepositoryReallyRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		entries, err := private.New(private.Entry{Match: "example.com/plans", Served: true, Anyone: true})
		if err != nil {
			t.Fatal(err)
		}
		removal := &fetchtest.OneRemoval{Module: module.Version{Path: "example.com/plans", Version: "v1.0.0"}}
		g := newRuled(t, func(c *setup) { c.Private, c.Removals = entries, removal })
		g.up.Add(plans + "-- .info --\n" + `{"Version":"v1.0.0","Origin":{"ReadAs":"example.com/plans/new"}}`)
		g.up.Add(strings.ReplaceAll(plans, "example.com/plans", "example.com/plans/new"))
		g.want("/example.com/plans/@v/v1.0.0.zip", 200, "")
		removal.Toggle()
		g.want("/example.com/plans/new/@v/v1.0.0.zip", 403, "example.com/plans/new@v1.0.0 was removed")
	})
}

// A stored tag that the source has deleted is found under another spelling of the module, too.
func TestRefusedCommitUnderAnotherSpelling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		g.commit(badCommit, "v1.4.1")
		g.wantVersions(200, "", "v1.4.1")
		g.add("example.com/Lib.git@" + badAsV0 + "\n-- go.mod --\nmodule example.com/lib\n")
		g.apply(`rules: [{deny: example.com/lib, versions: v1.4}]`)
		g.want("/example.com/!lib.git/@v/"+badAsV0+".zip", 403, "same commit as v1.4.1")
	})
}

func TestCommitOfAnAdvisory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t, func(c *setup) {
			c.Policy.Names = func(_, path string) bool { return path == "example.com/lib" }
			c.Policy.Match = func(_, _, version string) []*advisory.Advisory {
				return map[string][]*advisory.Advisory{"v1.4.1": {{ID: "MAL-1", Malicious: true}}}[version]
			}
		})
		g.commit(badCommit, "v1.4.1", badAsV0)
		g.apply("rules: [{advisories: /feed}]")
		g.wantVersions(403, "advisory MAL-1", badAsV0)
	})
}

// The owner tells its peers the commit of a tag, and stores no artifact for that.
func TestPeerTellsTheCommitOfATag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		told, err := g.fetcher.QueryForPeer(t.Context(), artifact.OpQuery, helloV.Path, helloV.Version)
		if err != nil || !strings.Contains(string(told.Body), helloV.Version) {
			t.Errorf("QueryForPeer = %s, %v", told.Body, err)
		}
		g.nothingStored()
	})
}

func TestAbsenceInAnotherRepositoryNeedsItsRight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		entries, err := private.New(
			private.Entry{Match: "example.com/plans", Served: true, Anyone: true, Kind: private.FromGit},
			private.Entry{Match: "example.com/team", Served: true})
		if err != nil {
			t.Fatal(err)
		}
		g := newRuled(t, func(c *setup) { c.Private, c.Access = entries, doors{} })
		g.up.Add(plans + "-- .info --\n" + `{"Version":"v1.0.0","Origin":{"ReadAs":"example.com/team/x"}}`)
		g.up.Status("/example.com/plans/@v/v1.9.0", 404, "any wording", artifact.CodeHeader, "elsewhere")
		g.up.Status("/example.com/plans/@v/branch", 404, "any wording", artifact.CodeHeader, "elsewhere")

		for _, file := range []string{"v1.9.0.info", "v1.9.0.mod", "v1.9.0.zip", "branch.info"} {
			path := "/example.com/plans/@v/" + file
			g.want(path, 401, "", as(""))
			g.want(path, 404, "", as("acme"))
			g.want(path, 401, "", as("")) // from the cache
		}
	})
}
