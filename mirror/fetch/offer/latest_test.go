package offer_test

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/mirrortest/rig"
)

// newOutdated returns a mirror whose upstream has v1.0.0 and v1.1.0 of example.com/lib.
func newOutdated(t *testing.T, options ...func(*rig.Setup)) *rig.Ruled {
	g := rig.NewRuled(t, options...)
	g.Lib("v1.0.0")
	g.Lib("v1.1.0")
	return g
}

func TestOutageHidesNoVersionThatWasListed(t *testing.T) {
	for name, c := range map[string]struct{ before, listing, after string }{
		"a list after a download":      {before: "@v/v1.0.0.zip", listing: "@v/list"},
		"a list before a download":     {listing: "@v/list", after: "@v/v1.0.0.zip"},
		"a list before a module graph": {listing: "@v/list", after: "@v/v1.0.0.mod"},
		"@latest after a download":     {before: "@v/v1.0.0.zip", listing: "@latest"},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := newOutdated(t)
			for request := range strings.FieldsSeq(c.before + " " + c.listing + " " + c.after) {
				g.Want(rig.LibPath+request, 200, "")
			}

			g.BeginOutage()
			g.Want(rig.LibPath+c.listing, 200, "v1.1.0")
			g.Want(rig.LibPath+"@v/v1.1.0.mod", 200, "module example.com/lib")
			g.Want(rig.LibPath+"@v/v1.1.0.info", 200, "Time")
			g.WantAsked(rig.LibPath+"@v/v1.1.0.zip", 0)
		})
	}
}

func TestOutageHidesNoCommitThatWasLatest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		const older, newer = "v0.0.0-20200101000000-0123456789ab", "v0.0.0-20210101000000-ba9876543210"
		g.Lib(older)
		g.Lib(newer)
		g.Want(rig.LibPath+"@v/"+older+".zip", 200, "")
		g.Want(rig.LibPath+"@latest", 200, newer)

		g.BeginOutage()
		g.Want(rig.LibPath+"@latest", 200, newer)
		g.Want(rig.LibPath+"@v/"+newer+".zip", 503, "use the stored "+older)
	})
}

func TestListStoresWhatTheGoCommandReads(t *testing.T) {
	entry := private.Entry{Match: "example.com/lib", Served: true, Anyone: true, Kind: private.FromGit}
	fromGit, err := private.New(entry)
	if err != nil {
		t.Fatal(err)
	}

	for name, c := range map[string]struct {
		private *private.List
		prepare func(*rig.Ruled)
		want    string // the versions whose go.mod is stored afterwards
	}{
		"the latest version":    {prepare: func(*rig.Ruled) {}, want: "v1.0.0 v1.1.0"},
		"no pre-release":        {prepare: func(g *rig.Ruled) { g.Lib("v1.2.0-rc.1") }, want: "v1.0.0 v1.1.0"},
		"no version in between": {prepare: func(g *rig.Ruled) { g.Lib("v1.2.0") }, want: "v1.0.0 v1.2.0"},
		"one that retracts itself, too": {want: "v1.0.0 v1.1.0 v1.2.0", prepare: func(g *rig.Ruled) {
			g.Lib("v1.2.0", "retract v1.2.0")
		}},
		"the latest allowed version": {want: "v1.0.0 v1.1.0 v1.2.0", prepare: func(g *rig.Ruled) {
			g.Lib("v1.2.0") // the policy reads its retractions
			g.Apply("rules: [{deny: example.com/lib, versions: v1.2.0}]")
		}},
		"no private tag": {private: fromGit, prepare: func(*rig.Ruled) {}, want: "v1.0.0"},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := newOutdated(t, func(config *rig.Setup) { config.Private = c.private })
			g.Want(rig.LibPath+"@v/v1.0.0.zip", 200, "")
			c.prepare(g)

			g.Want(rig.LibPath+"@v/list", 200, "")
			synctest.Wait()

			stored, err := g.Parts.Resolver.WithGoMod(t.Context(), "example.com/lib")
			if err != nil {
				t.Fatal(err)
			}
			artifact.SortVersions(stored)
			if got := strings.Join(stored, " "); got != c.want {
				t.Errorf("stored go.mod files: %s, want %s", got, c.want)
			}
		})
	}
}

func TestListOfUnstoredModuleStoresNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newOutdated(t)
		g.Lists(rig.LibPath, "v1.0.0 v1.1.0")
		g.NothingStored()
	})
}

// A go.mod that comes out of a stored zip counts as a new artifact.
func TestCachedOnlyGoModStartsNoFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newOutdated(t)
		g.Want(rig.LibZip, 200, "")
		g.Lists(rig.LibPath, "v1.0.0 v1.1.0")
		rig.Unstore(g.Index, module.Version{Path: "example.com/lib", Version: "v1.1.0"})
		rig.DropGoMod(t, g.Index, module.Version{Path: "example.com/lib", Version: "v1.0.0"})
		g.Up.Reset()

		g.Want(artifact.CachedOnlyPrefix+rig.LibGoMod, 200, "")
		synctest.Wait()
		g.WantAsked(rig.LibPath+"@v/v1.1.0.mod", 0)
	})
}

func TestListWaitsForNoGoMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newOutdated(t)
		g.Want(rig.LibPath+"@v/v1.0.0.zip", 200, "")
		g.Up.Stall(rig.LibAt("v1.1.0"), artifact.Mod, 0)

		start := time.Now()
		g.Lists(rig.LibPath, "v1.0.0 v1.1.0")
		if waited := time.Since(start); waited > 0 {
			t.Errorf("the list took %v, want no wait", waited)
		}
	})
}

func TestListsRetryAFailedGoModOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const goMod = rig.LibPath + "@v/v1.1.0.mod"
		g := newOutdated(t, rig.FreshLists)
		g.Want(rig.LibPath+"@v/v1.0.0.zip", 200, "")

		g.Up.Status(goMod, http.StatusInternalServerError, "")
		for range 5 {
			g.Lists(rig.LibPath, "v1.0.0 v1.1.0")
			time.Sleep(time.Second)
		}
		g.WantAsked(goMod, 1)

		g.Up.Heal()
		time.Sleep(time.Minute)
		g.Lists(rig.LibPath, "v1.0.0 v1.1.0")
		synctest.Wait()
		g.Want(artifact.CachedOnlyPrefix+goMod, 200, "")
	})
}

func TestUnavailableZipNamesAStoredVersion(t *testing.T) {
	for name, c := range map[string]struct{ stored, policy, want string }{
		"the newest one":   {"v1.0.0 v1.0.1", "rules: []", "v1.0.1"},
		"an allowed one":   {"v1.0.0 v1.0.1", "rules: [{deny: example.com/lib, versions: v1.0.1}]", "v1.0.0"},
		"none is allowed":  {"v1.0.0", "rules: [{deny: example.com/lib, versions: v1.0.0}]", ""},
		"no zip is stored": {"", "rules: []", ""},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := newOutdated(t)
			g.Lib("v1.0.1")
			g.Lib("v1.2.0")
			for version := range strings.FieldsSeq(c.stored) {
				g.Want(rig.LibPath+"@v/"+version+".zip", 200, "")
			}
			g.Want(rig.LibPath+"@v/list", 200, "")
			g.Apply(c.policy)

			g.BeginOutage()
			body := g.Want(rig.LibPath+"@v/v1.1.0.zip", 503, "try again later").Body
			if c.want == "" {
				if strings.Contains(body, "stored") {
					t.Errorf("the error names a stored version: %s", body)
				}
				return
			}

			advice := "use the stored " + c.want + "; to select only stored versions, append /cached-only"
			g.Want(rig.LibPath+"@v/v1.1.0.zip", 503, advice)
			g.Want(rig.LibPath+"@v/v1.1.0.info", 503, "use the stored "+c.want)
			g.Want(artifact.CachedOnlyPrefix+rig.LibPath+"@latest", 200, c.want)
			g.Want(rig.LibPath+"@v/"+c.want+".zip", 200, "")
		})
	}
}

// If the last list would lose no version, a client gets it without a long wait for a slow source.
func TestSlowSourceListsNewVersionInTheNextList(t *testing.T) {
	rig.RunHealthTest(t, "slower than the wait", "https://a.example", func(t *testing.T, b *rig.HealthBench) {
		b.WantStatus(rig.LibPath+"@v/v1.1.0.mod", 200)
		b.Release("lib", "v1.2.0")
		time.Sleep(time.Hour)

		const delay = 18 * time.Second
		b.SetFaults(rig.SourceFault{Match: "/list", Delay: delay})
		start := time.Now()
		b.Want(rig.LibList, 200, rig.LibWhole)

		time.Sleep(delay - time.Since(start) + time.Second)
		b.Want(rig.LibList, 200, rig.LibWhole+"v1.2.0\n")
	})
}

func TestCachedOnlyListsOnlyStoredZips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const cachedOnly = artifact.CachedOnlyPrefix + rig.LibPath
		g := newOutdated(t)
		g.Lib("v1.0.1")
		g.Lib("v1.2.0", "retract v1.1.0")
		g.Want(rig.LibPath+"@v/v1.0.0.mod", 200, "")
		g.Lists(rig.LibPath, "v1.0.0 v1.0.1 v1.1.0 v1.2.0")
		g.Want(rig.LibPath+"@latest", 200, "v1.2.0")
		synctest.Wait()

		// The go command then tries its next proxy.
		g.Want(cachedOnly+"@v/list", 404, "no zip")
		g.Want(cachedOnly+"@latest", 404, "no zip")

		// It must not get a refused module there.
		g.Apply("rules: [{deny: example.com/lib}]")
		g.Lists(cachedOnly, "")
		g.Want(cachedOnly+"@latest", 403, "deny")
		g.Apply("rules: []")

		g.Want(rig.LibPath+"@v/v1.0.1.zip", 200, "")
		g.Want(rig.LibPath+"@v/v1.1.0.zip", 200, "")
		g.Lists(cachedOnly, "v1.0.1")
		g.Want(cachedOnly+"@latest", 200, "v1.0.1")
		g.Want(rig.LibPath+"@latest", 200, "v1.0.1", func(r *http.Request) { r.Header.Set("Disable-Module-Fetch", "true") })
	})
}

func TestCachedOnlyKeepsTheRetractionsOfARefusedVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		g.Lib("v1.0.0")
		g.Lib("v1.1.0", "retract v1.0.0")
		g.Want(rig.LibZip, 200, "")
		g.Lists(rig.LibPath, "v1.0.0 v1.1.0")
		g.Want(rig.LibPath+"@latest", 200, "v1.1.0")
		synctest.Wait()

		g.Apply("rules: [{deny: example.com/lib, versions: v1.1.0}]")
		for _, path := range []string{rig.LibPath, artifact.CachedOnlyPrefix + rig.LibPath} {
			g.Lists(path, "")
			g.Want(path+"@latest", 403, "deny")
		}
	})
}

func TestOutageErrorForAPackageNamesItsStoredModule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		g.Add("example.com/lib@v1.0.0\n-- cmd/x/x.go --\npackage main\n")
		g.Want(rig.LibPath+"@v/v1.0.0.mod", 200, "")
		g.Want(rig.LibZip, 200, "")
		g.BeginOutage()

		const advice = "if this is a package of the stored example.com/lib, append /cached-only"
		for _, request := range []string{"@v/v1.0.0.info", "@v/list", "@latest"} {
			g.Want(rig.LibPath+"cmd/x/"+request, 503, advice)
			g.Want(artifact.CachedOnlyPrefix+rig.LibPath+"cmd/x/"+request, 404, "")
		}

		wantNoAdvice := func(request string) {
			t.Helper()
			if body := g.Want(rig.LibPath+request, 503, "").Body; strings.Contains(body, "stored") {
				t.Errorf("%s: got %q, want no stored module", request, body)
			}
		}
		wantNoAdvice("other/@v/v1.0.0.info")
		wantNoAdvice("cmd/x/@v/v1.1.0.info")
		g.Apply("rules: [{deny: example.com/lib, versions: v1.0.0}]")
		wantNoAdvice("cmd/x/@v/v1.0.0.info")
	})
}
