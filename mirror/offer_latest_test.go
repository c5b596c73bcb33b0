package mirror

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/fetchtest"
)

// unstore takes a version out of the catalog, as if the mirror had failed to store it after a list.
func unstore(index *fetchtest.MemIndex, mv module.Version) {
	synctest.Wait()
	index.Edit(func(s *fetchtest.IndexState) { delete(s.Manifests, mv) })
}

// newOutdated returns a mirror whose upstream has v1.0.0 and v1.1.0 of example.com/lib.
func newOutdated(t *testing.T, options ...func(*setup)) *ruled {
	g := newRuled(t, options...)
	g.lib("v1.0.0")
	g.lib("v1.1.0")
	return g
}

// beginOutage lets the cached responses expire, and takes the upstream down.
func (g *ruled) beginOutage() {
	time.Sleep(time.Hour)
	g.up.Down(true)
}

func TestOutageHidesNoVersionThatWasListed(t *testing.T) {
	for name, c := range map[string]struct{ before, listing, after string }{
		"a list after a download":      {before: "@v/v1.0.0.zip", listing: "@v/list"},
		"a list before a download":     {listing: "@v/list", after: "@v/v1.0.0.zip"},
		"a list before a module graph": {listing: "@v/list", after: "@v/v1.0.0.mod"},
		"@latest after a download":     {before: "@v/v1.0.0.zip", listing: "@latest"},
	} {
		runInBubble(t, name, func(t *testing.T) {
			g := newOutdated(t)
			for request := range strings.FieldsSeq(c.before + " " + c.listing + " " + c.after) {
				g.want(libPath+request, 200, "")
			}

			g.beginOutage()
			g.want(libPath+c.listing, 200, "v1.1.0")
			g.want(libPath+"@v/v1.1.0.mod", 200, "module example.com/lib")
			g.want(libPath+"@v/v1.1.0.info", 200, "Time")
			g.wantAsked(libPath+"@v/v1.1.0.zip", 0)
		})
	}
}

func TestOutageHidesNoCommitThatWasLatest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		const older, newer = "v0.0.0-20200101000000-0123456789ab", "v0.0.0-20210101000000-ba9876543210"
		g.lib(older)
		g.lib(newer)
		g.want(libPath+"@v/"+older+".zip", 200, "")
		g.want(libPath+"@latest", 200, newer)

		g.beginOutage()
		g.want(libPath+"@latest", 200, newer)
		g.want(libPath+"@v/"+newer+".zip", 503, "use the stored "+older)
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
		prepare func(*ruled)
		want    string // the versions whose go.mod is stored afterwards
	}{
		"the latest version":    {prepare: func(*ruled) {}, want: "v1.0.0 v1.1.0"},
		"no pre-release":        {prepare: func(g *ruled) { g.lib("v1.2.0-rc.1") }, want: "v1.0.0 v1.1.0"},
		"no version in between": {prepare: func(g *ruled) { g.lib("v1.2.0") }, want: "v1.0.0 v1.2.0"},
		"one that retracts itself, too": {want: "v1.0.0 v1.1.0 v1.2.0", prepare: func(g *ruled) {
			g.lib("v1.2.0", "retract v1.2.0")
		}},
		"the latest allowed version": {want: "v1.0.0 v1.1.0 v1.2.0", prepare: func(g *ruled) {
			g.lib("v1.2.0") // the policy reads its retractions
			g.apply("rules: [{deny: example.com/lib, versions: v1.2.0}]")
		}},
		"no private tag": {private: fromGit, prepare: func(*ruled) {}, want: "v1.0.0"},
	} {
		runInBubble(t, name, func(t *testing.T) {
			g := newOutdated(t, func(config *setup) { config.Private = c.private })
			g.want(libPath+"@v/v1.0.0.zip", 200, "")
			c.prepare(g)

			g.want(libPath+"@v/list", 200, "")
			synctest.Wait()

			stored := g.resolver.WithGoMod(t.Context(), "example.com/lib")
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
		g.lists(libPath, "v1.0.0 v1.1.0")
		g.nothingStored()
	})
}

// A go.mod that comes out of a stored zip counts as a new artifact.
func TestCachedOnlyGoModStartsNoFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newOutdated(t)
		g.want(libZip, 200, "")
		g.lists(libPath, "v1.0.0 v1.1.0")
		unstore(g.index, module.Version{Path: "example.com/lib", Version: "v1.1.0"})
		dropGoMod(t, g.index, module.Version{Path: "example.com/lib", Version: "v1.0.0"})
		g.up.Reset()

		g.want(artifact.CachedOnlyPrefix+libGoMod, 200, "")
		synctest.Wait()
		g.wantAsked(libPath+"@v/v1.1.0.mod", 0)
	})
}

func TestListWaitsForNoGoMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newOutdated(t)
		g.want(libPath+"@v/v1.0.0.zip", 200, "")
		g.up.Stall(libAt("v1.1.0"), artifact.Mod, 0)

		start := time.Now()
		g.lists(libPath, "v1.0.0 v1.1.0")
		if waited := time.Since(start); waited > 0 {
			t.Errorf("the list took %v, want no wait", waited)
		}
	})
}

func TestListsRetryAFailedGoModOnceAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const goMod = libPath + "@v/v1.1.0.mod"
		g := newOutdated(t, freshLists)
		g.want(libPath+"@v/v1.0.0.zip", 200, "")

		g.up.Status(goMod, http.StatusInternalServerError, "")
		for range 5 {
			g.lists(libPath, "v1.0.0 v1.1.0")
			time.Sleep(time.Second)
		}
		g.wantAsked(goMod, 1)

		g.up.Heal()
		time.Sleep(time.Minute)
		g.lists(libPath, "v1.0.0 v1.1.0")
		synctest.Wait()
		g.want(artifact.CachedOnlyPrefix+goMod, 200, "")
	})
}

func TestUnavailableZipNamesAStoredVersion(t *testing.T) {
	for name, c := range map[string]struct{ stored, policy, want string }{
		"the newest one":   {"v1.0.0 v1.0.1", "rules: []", "v1.0.1"},
		"an allowed one":   {"v1.0.0 v1.0.1", "rules: [{deny: example.com/lib, versions: v1.0.1}]", "v1.0.0"},
		"none is allowed":  {"v1.0.0", "rules: [{deny: example.com/lib, versions: v1.0.0}]", ""},
		"no zip is stored": {"", "rules: []", ""},
	} {
		runInBubble(t, name, func(t *testing.T) {
			g := newOutdated(t)
			g.lib("v1.0.1")
			g.lib("v1.2.0")
			for version := range strings.FieldsSeq(c.stored) {
				g.want(libPath+"@v/"+version+".zip", 200, "")
			}
			g.want(libPath+"@v/list", 200, "")
			g.apply(c.policy)

			g.beginOutage()
			body := g.want(libPath+"@v/v1.1.0.zip", 503, "try again later").body
			if c.want == "" {
				if strings.Contains(body, "stored") {
					t.Errorf("the error names a stored version: %s", body)
				}
				return
			}

			advice := "use the stored " + c.want + "; to select only stored versions, append /cached-only"
			g.want(libPath+"@v/v1.1.0.zip", 503, advice)
			g.want(libPath+"@v/v1.1.0.info", 503, "use the stored "+c.want)
			g.want(artifact.CachedOnlyPrefix+libPath+"@latest", 200, c.want)
			g.want(libPath+"@v/"+c.want+".zip", 200, "")
		})
	}
}

// If the last list would lose no version, a client gets it without a long wait for a slow source.
func TestSlowSourceListsNewVersionInTheNextList(t *testing.T) {
	runHealthTest(t, "slower than the wait", "https://a.example", func(t *testing.T, b *healthBench) {
		b.wantStatus(libPath+"@v/v1.1.0.mod", 200)
		b.release("lib", "v1.2.0")
		time.Sleep(time.Hour)

		const delay = 18 * time.Second
		b.setFaults(sourceFault{match: "/list", delay: delay})
		start := time.Now()
		b.want(libList, 200, libWhole)

		time.Sleep(delay - time.Since(start) + time.Second)
		b.want(libList, 200, libWhole+"v1.2.0\n")
	})
}

func TestCachedOnlyListsOnlyStoredZips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const cachedOnly = artifact.CachedOnlyPrefix + libPath
		g := newOutdated(t)
		g.lib("v1.0.1")
		g.lib("v1.2.0", "retract v1.1.0")
		g.want(libPath+"@v/v1.0.0.mod", 200, "")
		g.lists(libPath, "v1.0.0 v1.0.1 v1.1.0 v1.2.0")
		g.want(libPath+"@latest", 200, "v1.2.0")
		synctest.Wait()

		// The go command then tries its next proxy.
		g.want(cachedOnly+"@v/list", 404, "no zip")
		g.want(cachedOnly+"@latest", 404, "no zip")

		// It must not get a refused module there.
		g.apply("rules: [{deny: example.com/lib}]")
		g.lists(cachedOnly, "")
		g.want(cachedOnly+"@latest", 403, "deny")
		g.apply("rules: []")

		g.want(libPath+"@v/v1.0.1.zip", 200, "")
		g.want(libPath+"@v/v1.1.0.zip", 200, "")
		g.lists(cachedOnly, "v1.0.1")
		g.want(cachedOnly+"@latest", 200, "v1.0.1")
		g.want(libPath+"@latest", 200, "v1.0.1", func(r *http.Request) { r.Header.Set("Disable-Module-Fetch", "true") })
	})
}
