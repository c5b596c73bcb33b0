package guard_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/mirrortest/rig"
)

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
			rig.RunInBubble(t, fmt.Sprint(how, ", stored ", stored), func(t *testing.T) {
				removal, block := &fetchtest.OneRemoval{Module: bad}, &rig.OneBlock{Module: bad}
				g := rig.NewRuled(t, func(c *rig.Setup) { c.Removals, c.Blocks = removal, block })
				g.Commit(rig.GoodCommit, "v1.4.0", rig.GoodAsV0)
				g.Commit(rig.BadCommit, "v1.4.1", "v1.5.0", rig.BadAsV0, rig.BadAsNext)
				g.Up.Alias("example.com/lib", "main", rig.BadAsV0)
				g.Up.Alias("example.com/lib", rig.BadCommit, "v1.5.0")
				if stored {
					g.WantVersions(200, "", "v1.4.1", "v1.5.0", rig.BadAsV0, rig.BadAsNext)
					g.Up.DeleteVersion(module.Version{Path: "example.com/lib", Version: "v1.4.1"})
				}
				switch how {
				case "removal":
					removal.Toggle()
				case "block":
					block.Changes.Add(1)
				default:
					g.Apply(tt.policy)
				}
				g.WantVersions(403, "v1.4.1", "v1.4.1", rig.BadAsV0, rig.BadAsNext)
				g.Want(rig.LibPath+"@v/main.info", 403, "v1.4.1")
				g.WantVersions(tt.otherTag, "", "v1.5.0")
				g.Want(rig.LibPath+"@v/"+rig.BadCommit+".info", tt.otherTag, "")
				g.Lists(rig.LibPath, map[int]string{200: "v1.4.0 v1.5.0", 403: "v1.4.0"}[tt.otherTag])
				g.WantVersions(200, "", "v1.4.0", rig.GoodAsV0)
				g.Want(rig.LibPath+"@v/"+rig.BadAsV0+".mod", 200, "")
				if n := g.Up.Count(rig.LibPath + "@v/" + rig.BadAsV0 + ".zip"); !stored && n > 0 {
					t.Errorf("the refused commit was downloaded %d times", n)
				}
			})
		}
	}
}

// Only the source can say that a commit without a tag lies in a range.
func TestUntaggedCommitInARange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		g.Commit(rig.BadCommit, rig.BadAsV0, rig.BadAsNext)
		g.Up.Alias("example.com/lib", rig.BadCommit, rig.BadAsNext)
		const rule = `rules: [{deny: example.com/lib, versions: ">v1.4.0 <v1.4.2"}]`
		g.Apply(rule)
		g.WantVersions(403, "same commit as "+rig.BadAsNext, rig.BadAsV0)
		g.Apply(rule + "\nwaivers: [{module: example.com/lib, versions: " + rig.BadAsV0 + ", owner: o, reason: r, until: 2030-01-01}]")
		g.WantVersions(200, "", rig.BadAsV0)
		g.Days.Store(1)
		g.WantVersions(403, "", rig.BadAsV0)

		g.Apply(`rules: [{deny: example.com/lib, versions: "<v1.4.0"}]`) // a low pseudo-version does not put the commit in the range
		g.WantVersions(403, "", rig.BadAsV0)
		g.WantVersions(200, "", rig.BadAsNext)
	})
}

func TestCommitsWhileTheSourceIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		g.Commit(rig.GoodCommit, rig.GoodAsV0)
		g.Commit(rig.BadCommit, "v1.4.1", rig.BadAsV0)
		g.WantVersions(200, "", rig.GoodAsV0)
		g.Apply(`rules: [{deny: example.com/lib, versions: v1.4.1}]`)
		g.Up.Status(rig.LibPath+"@v/v1.4.1.info", 503, "")
		g.Want(rig.LibPath+"@v/"+rig.BadAsV0+".zip", 503, "the rules need the commit")
		asked := len(g.Up.Requests())
		for range 3 {
			if a := g.Want(rig.LibPath+"@v/"+rig.GoodAsV0+".zip", 200, ""); strings.Contains(a.Header.Get("Cache-Control"), "immutable") {
				t.Error("caches may keep a zip whose check is incomplete")
			}
		}
		if n := len(g.Up.Requests()) - asked; n != 1 {
			t.Errorf("%d requests to a source that is down, want 1", n)
		}
		g.Up.Heal()
		g.Want(rig.LibPath+"@v/"+rig.BadAsV0+".zip", 403, "same commit as v1.4.1")
	})
}

func TestWaiverOpensABlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		block := &rig.OneBlock{Module: module.Version{Path: "example.com/lib"}}
		g := rig.NewRuled(t, func(c *rig.Setup) { c.Blocks = block })
		g.Commit(rig.GoodCommit, "v1.4.0")
		block.Changes.Add(1)
		const waiver = "rules: []\nwaivers: [{module: example.com/lib, owner: o, reason: r, until: 2030-01-01, rule: %s}]"
		g.Apply(fmt.Sprintf(waiver, "deny"))
		g.WantVersions(403, "upstream-block", "v1.4.0")
		g.Apply(fmt.Sprintf(waiver, "upstream-block"))
		g.WantVersions(200, "", "v1.4.0")
		g.Days.Store(1)
		g.WantVersions(403, "malicious", "v1.4.0")
	})
}

// A version that is removed during its fetch does not reach the client that waits for it.
func TestRemovedDuringTheFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		removal := &fetchtest.OneRemoval{Module: rig.HelloV}
		g := rig.NewRuled(t, func(c *rig.Setup) { c.Removals = removal })
		g.Step = func(step string) {
			if step == "open" {
				if removal.Epoch() == 0 {
					removal.Toggle()
				}
			}
		}
		g.Want(rig.HelloPath+"v1.0.0.zip", 403, "removed")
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
		rig.RunInBubble(t, name, func(t *testing.T) {
			entries, err := private.New(private.Entry{Match: "example.com/plans", Served: true, Anyone: true, Kind: private.FromGit},
				private.Entry{Match: "example.com/team", Served: true}, private.Entry{Match: "hr.example.com", Served: true},
				private.Entry{Match: "example.com/keys"})
			if err != nil {
				t.Fatal(err)
			}
			g := rig.NewRuled(t, func(c *rig.Setup) { c.Private, c.Access = entries, rig.Doors{} })
			mv := g.Up.Add(rig.Plans + "-- .info --\n" + `{"Version":"v1.0.0","Origin":{` + tt.origin + `}}`)
			g.Up.Alias(mv.Path, "main", mv.Version)
			if tt.policy != "" {
				g.Apply(tt.policy)
			}
			for _, file := range []string{"@v/list", "@latest", "@v/main.info", "@v/v1.0.0.mod", "@v/v1.0.0.info", "@v/v1.0.0.zip"} {
				for _, reader := range []string{"acme", "", "acme"} { // the first request fills the caches
					want := map[string]int{"": tt.anonymous, "acme": tt.acme}[reader]
					if name == "denied" && file != "@v/list" && file != "@v/v1.0.0.mod" {
						want = 403
					}
					a := g.Want("/example.com/plans/"+file, want, "", rig.As(reader))
					if want != 200 && (strings.Contains(a.Body, "payroll") || strings.Contains(a.Body, "Keys") || strings.Contains(a.Body, "team")) {
						t.Errorf("%s names the other repository: %s", file, a.Body)
					}
					if cc := a.Header.Get("Cache-Control"); tt.anonymous != 200 && strings.Contains(cc, "public") {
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
		g := rig.NewRuled(t, func(c *rig.Setup) { c.Private, c.Access = entries, rig.Doors{} })
		moved := rig.Plans + "-- .info --\n" + `{"Version":"v1.0.0","Origin":{"ReadAs":"example.com/team/x"}}`
		g.Up.Add(moved)
		g.Up.Add(strings.ReplaceAll(moved, "v1.0.0", "v1.1.0"))
		g.Apply("rules: [{deny: example.com/plans, versions: v1.1.0}]")

		for _, file := range []string{"v1.1.0.zip", "v1.1.0.info"} {
			g.Want("/example.com/plans/@v/"+file, 401, "leads to another repository")
			g.Want("/example.com/plans/@v/"+file, 403, "newest allowed version: v1.0.0", rig.As("acme"))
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
		g := rig.NewRuled(t, func(c *rig.Setup) { c.Private, c.Access = entries, rig.Doors{} })
		const oldZip = "/example.com/plans/@v/v1.0.0.zip"
		g.Up.Add(rig.Plans)
		g.Want(oldZip, 200, "")

		g.Up.Add(strings.ReplaceAll(rig.Plans, "v1.0.0", "v1.1.0") +
			"-- .info --\n" + `{"Version":"v1.1.0","Origin":{"ReadAs":"example.com/team/x"}}`)
		g.Apply("rules: [{deny: example.com/plans, versions: v1.0.0}]")

		if a := g.Want(oldZip, 403, "refused by the rule"); strings.Contains(a.Body, "v1.1.0") {
			t.Errorf("the refusal names a version of the new repository:\n%s", a.Body)
		}
		g.Want(oldZip, 403, "newest allowed version: v1.1.0", rig.As("acme"))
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
		g := rig.NewRuled(t, func(c *rig.Setup) { c.Private, c.Removals = entries, removal })
		g.Up.Add(rig.Plans + "-- .info --\n" + `{"Version":"v1.0.0","Origin":{"ReadAs":"example.com/plans/new"}}`)
		g.Up.Add(strings.ReplaceAll(rig.Plans, "example.com/plans", "example.com/plans/new"))
		g.Want("/example.com/plans/@v/v1.0.0.zip", 200, "")
		removal.Toggle()
		g.Want("/example.com/plans/new/@v/v1.0.0.zip", 403, "example.com/plans/new@v1.0.0 was removed")
	})
}

// A stored tag that the source has deleted is found under another spelling of the module, too.
func TestRefusedCommitUnderAnotherSpelling(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		g.Commit(rig.BadCommit, "v1.4.1")
		g.WantVersions(200, "", "v1.4.1")
		g.Add("example.com/Lib.git@" + rig.BadAsV0 + "\n-- go.mod --\nmodule example.com/lib\n")
		g.Apply(`rules: [{deny: example.com/lib, versions: v1.4}]`)
		g.Want("/example.com/!lib.git/@v/"+rig.BadAsV0+".zip", 403, "same commit as v1.4.1")
	})
}

func TestCommitOfAnAdvisory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t, func(c *rig.Setup) {
			c.Policy.Names = func(_, path string) bool { return path == "example.com/lib" }
			c.Policy.Match = func(_, _, version string) []*advisory.Advisory {
				return map[string][]*advisory.Advisory{"v1.4.1": {{ID: "MAL-1", Malicious: true}}}[version]
			}
		})
		g.Commit(rig.BadCommit, "v1.4.1", rig.BadAsV0)
		g.Apply("rules: [{advisories: /feed}]")
		g.WantVersions(403, "advisory MAL-1", rig.BadAsV0)
	})
}

// The owner tells its peers the commit of a tag, and stores no artifact for that.
func TestPeerTellsTheCommitOfATag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		told, err := g.Parts.Fetcher.QueryForPeer(t.Context(), artifact.OpQuery, rig.HelloV.Path, rig.HelloV.Version)
		if err != nil || !strings.Contains(string(told.Body), rig.HelloV.Version) {
			t.Errorf("QueryForPeer = %s, %v", told.Body, err)
		}
		g.NothingStored()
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
		g := rig.NewRuled(t, func(c *rig.Setup) { c.Private, c.Access = entries, rig.Doors{} })
		g.Up.Add(rig.Plans + "-- .info --\n" + `{"Version":"v1.0.0","Origin":{"ReadAs":"example.com/team/x"}}`)
		g.Up.Status("/example.com/plans/@v/v1.9.0", 404, "any wording", artifact.CodeHeader, "elsewhere")
		g.Up.Status("/example.com/plans/@v/branch", 404, "any wording", artifact.CodeHeader, "elsewhere")

		for _, file := range []string{"v1.9.0.info", "v1.9.0.mod", "v1.9.0.zip", "branch.info"} {
			path := "/example.com/plans/@v/" + file
			g.Want(path, 401, "", rig.As(""))
			g.Want(path, 404, "", rig.As("acme"))
			g.Want(path, 401, "", rig.As("")) // from the cache
		}
	})
}
