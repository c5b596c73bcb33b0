package mirror

import (
	"fmt"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/guard/advisory"
)

// manyVersions is enough to tell a pass over all versions from a few reads.
const manyVersions = 250

func nthTag(n int) string    { return fmt.Sprintf("v1.%d.0", n) }
func nthCommit(n int) string { return fmt.Sprintf("v0.0.0-20240102030405-%07d00000", n) }

func libAt(version string) module.Version {
	return module.Version{Path: "example.com/lib", Version: version}
}

func freshLists(c *setup) { c.ListTTL = time.Hour }

// hold makes a version of example.com/lib held, as if a peer had fetched it.
func (g *ruled) hold(version string) {
	mv, goMod := libAt(version), []byte("module example.com/lib\n")
	g.index.Edit(func(s *fetchtest.IndexState) {
		s.Manifests[mv] = artifact.Manifest{Module: mv, Mod: artifact.RefOf(goMod), Zip: artifact.RefOf([]byte("zip"))}
		s.Inlined[artifact.DigestOf(goMod)] = goMod
	})
	if g.config.Private.Of(mv.Path) != nil {
		g.index.MarkPrivate(mv)
	}

	g.index.Epoch.Add(1)
	g.resolver.Published(g.t.Context(), mv)
}

// holdMany holds many tags and pseudo-versions. The upstream has only v1.999.0, which is not stored.
func (g *ruled) holdMany() {
	g.commit(badCommit, "v1.999.0")
	for n := range manyVersions {
		g.hold(nthTag(n))
		g.hold(nthCommit(n))
	}
}

// wantFewReads fails the test if the calls of f read all versions each. The bound leaves room for
// the first call.
func (g *ruled) wantFewReads(what string, f func(n int)) {
	g.t.Helper()
	const calls = 100

	before := g.index.Reads.Load()
	for n := range calls {
		f(n)
	}
	if reads := (g.index.Reads.Load() - before) / calls; reads > manyVersions/5 {
		g.t.Errorf("%s reads %d versions on average", what, reads)
	}
}

func TestRequestsReadFewVersions(t *testing.T) {
	entries, err := private.New(private.Entry{Match: "example.com/lib", Served: true, Anyone: true})
	if err != nil {
		t.Fatal(err)
	}
	removal := &fetchtest.OneRemoval{Module: libAt("v1.999.0")}
	removal.Toggle()

	for name, tt := range map[string]struct {
		policy  string
		option  func(*setup)
		refused bool // v1.999.0
	}{
		"no rules":     {"rules: []", freshLists, false},
		"old denied":   {"rules: [{deny: example.com/lib, versions: v1.0.0}]", freshLists, false},
		"range":        {"rules: [{deny: example.com/lib, versions: '>v1.900.0'}]", freshLists, true},
		"hold":         {weekHold, freshLists, true},
		"removal":      {"rules: []", func(c *setup) { c.Removals = removal }, true},
		"own database": {"rules: []", func(c *setup) { c.OwnSumDB = &signedVersions{} }, false},
		"private":      {"rules: []", func(c *setup) { c.Private = entries }, false},
	} {
		runInBubble(t, name, func(t *testing.T) {
			g := newRuled(t, freshLists, tt.option)
			g.holdMany()
			g.apply(tt.policy)
			g.want(libPath+"@v/list", 200, "")
			synctest.Wait() // the list stores a go.mod, which outdates the cached results

			newest := "v1.999.0"
			if tt.refused {
				newest = nthTag(manyVersions - 1)
				g.wantFewReads("a refusal", func(int) { g.want(libPath+"@v/v1.999.0.zip", 403, "") })
			}
			g.wantFewReads("a list", func(int) { g.want(libPath+"@v/list", 200, newest) })
			g.wantFewReads("@latest", func(int) { g.want(libPath+"@latest", 200, newest) })

			g.wantFewReads("the status of a pseudo-version", func(n int) {
				s, err := g.Viewer().Status(httptest.NewRequest("GET", "/", nil), libAt(nthCommit(n)))
				if err != nil || s.Refusal != nil {
					t.Fatal(err, s.Refusal)
				}
			})
		})
	}
}

func TestRepeatedShortListIsNotFilteredAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t, freshLists)
		for n := range 20 {
			g.want(libPath+"@v/"+g.lib(nthTag(n)).Version+".mod", 200, "")
		}
		g.age()

		var decisions atomic.Int64
		g.enforcer.Match = func(_, _, _ string) []*advisory.Advisory { decisions.Add(1); return nil }
		g.apply("rules: [{advisories: /feed}, {hold: '*', for: 7d}, {licenses: MIT}]")
		for range 3 { // the first rounds store the list, and learn the ages
			decisions.Store(0)
			g.want(libPath+"@v/list", 200, "v1.19.0")
			synctest.Wait()
		}
		if n := decisions.Load(); n > 0 {
			t.Errorf("a repeated list takes %d decisions, want none", n)
		}

		g.apply("rules: [{deny: example.com, versions: '>v1.0.0'}]")
		g.lists(libPath, "v1.0.0")
	})
}

func TestFixIsFoundWithFewReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newAdvised(t, "GO-1", `"fixed":"1.200.0"`)
		g.holdMany()
		g.apply("rules: [" + fixable + "]")
		g.wantFewReads("a refusal", func(n int) { g.want(libPath+"@v/"+nthTag(n)+".zip", 403, "v1.200.0") })
	})
}

func TestStoringReadsFewVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t, freshLists)
		g.holdMany()
		g.want(libPath+"@v/list", 200, "")

		g.wantFewReads("a new tag", func(n int) { g.hold(nthTag(1000 + n)) })
		g.wantFewReads("a new pseudo-version", func(n int) {
			g.hold(nthCommit(1000 + n))
			g.want(libPath+"@v/list", 200, nthTag(1099))
		})
	})
}

func TestOutageLeavesFewReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t, freshLists)
		g.holdMany()
		g.up.Status(libPath+"@v/v1.999.0.zip", 503, "")
		g.want(libPath+"@v/v1.999.0.zip", 503, "")
		g.hold("v1.999.0")

		g.wantFewReads("a list after a failed fetch", func(int) { g.want(libPath+"@v/list", 200, "v1.999.0") })
		g.wantFewReads("a commit that the upstream lacks", func(n int) {
			g.want(fmt.Sprintf("%s@v/%07d.info", libPath, n), 200, nthCommit(n))
		})
	})
}

func TestReusedAnswersFollowChangesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		removal, block := &fetchtest.OneRemoval{Module: libAt("v1.249.0")}, &oneBlock{mv: libAt("v1.248.0")}
		g := newRuled(t, freshLists, func(c *setup) { c.Removals, c.Blocks = removal, block })
		g.holdMany()
		wantNewest := func(version string) {
			t.Helper()
			for range 2 { // the first round may change the catalog
				g.want(libPath+"@latest", 200, version)
				if list := strings.Fields(g.want(libPath+"@v/list", 200, "").body); list[len(list)-1] != version {
					t.Fatalf("the list ends with %s, want %s", list[len(list)-1], version)
				}
			}
		}

		g.apply("rules: [{deny: example.com/lib, versions: v1.999.0}]")
		wantNewest("v1.249.0")
		removal.Toggle()
		wantNewest("v1.248.0")
		block.epoch.Add(1)
		wantNewest("v1.247.0")

		g.apply("rules: [{deny: example.com/lib, versions: 'v1.999.0 || v1.247.0 || v1.246.0'}]\n" +
			"waivers: [{module: example.com/lib, versions: v1.246.0, owner: o, reason: r, until: 2030-01-01}]")
		wantNewest("v1.246.0")
		g.days.Store(1)
		wantNewest("v1.245.0")

		g.hold("v1.300.0")
		wantNewest("v1.300.0")
	})
}

func TestReusedLatestFollowsNewCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t, freshLists)
		g.holdMany()
		g.apply("rules: [{deny: example.com/lib, versions: '>=v1.0.0'}]")
		for n := manyVersions; n < manyVersions+3; n++ {
			g.hold(nthCommit(n))
			g.want(libPath+"@latest", 200, nthCommit(n))
		}
	})
}

// A check that asks no other host sees a commit as soon as the catalog or the source has named it.
func TestIndexOfCommitsFollowsChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t, freshLists)
		g.holdMany()
		g.apply("rules: [{deny: example.com/lib, versions: '>v1.900.0'}]")
		wantRefused := func(version string, want bool) {
			t.Helper()
			if why, err := g.guard.Refusal(t.Context(), libAt(version)); err != nil || (why != "") != want {
				t.Fatalf("Refusal(%s) = %q, %v", version, why, err)
			}
		}

		wantRefused(goodAsV0, false)
		g.hold("v1.901.1-0.20240102030405-" + goodCommit)
		wantRefused(goodAsV0, true)

		wantRefused(badAsV0, false)
		g.want(libPath+"@v/"+badAsV0+".zip", 403, "same commit as v1.999.0")
		wantRefused(badAsV0, true)
	})
}
