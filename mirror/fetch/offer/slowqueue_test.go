package offer_test

import (
	"fmt"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest/rig"
)

// newReleases stores v1.0.0 of some modules, and returns the v1.1.0 that the upstream has of each.
func newReleases(g *rig.Rig, count int) (releases []module.Version) {
	for i := range count {
		name := fmt.Sprint("m", i)
		g.Add("example.com/" + name + "@v1.0.0\n-- a.go --\npackage a\n")
		g.Want(rig.ModPath(name), 200, "")
		releases = append(releases, g.Add("example.com/"+name+"@v1.1.0\n-- a.go --\npackage a\n"))
	}
	return releases
}

func listAll(g *rig.Rig, releases []module.Version) {
	for _, mv := range releases {
		g.Want("/"+mv.Path+"/@v/list", 200, mv.Version)
		synctest.Wait()
	}
}

func wantStoredGoMods(t *testing.T, g *rig.Rig, releases []module.Version, want int) {
	t.Helper()
	synctest.Wait()

	got := 0
	for _, mv := range releases {
		if man, _ := g.Parts.Resolver.Manifest(t.Context(), mv); !man.Mod.IsZero() {
			got++
		}
	}
	if got != want {
		t.Errorf("%d new go.mod files are stored, want %d", got, want)
	}
}

func TestListsOfABotGoThroughASlowQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		releases := newReleases(g, 30)

		listAll(g, releases)
		wantStoredGoMods(t, g, releases, 4)

		time.Sleep(65 * time.Second)
		listAll(g, releases)
		wantStoredGoMods(t, g, releases, 10)

		// A client does not wait for the queue, and its versions need no turn.
		for _, mv := range releases[10:29] {
			g.Want("/"+mv.Path+"/@v/v1.1.0.mod", 200, "")
		}
		time.Sleep(10 * time.Second)
		wantStoredGoMods(t, g, releases, 30)
	})
}

// storeListed runs the search of a node's catalog until the test ends.
func storeListed(t *testing.T, g *rig.Rig) {
	var running sync.WaitGroup
	running.Go(func() { g.Parts.Filter.StoreListed(t.Context()) })
	t.Cleanup(running.Wait)
}

func TestRestartForgetsNoListedGoMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		releases := newReleases(g, 12)
		listAll(g, releases)
		wantStoredGoMods(t, g, releases, 4)
		unlisted := g.Add("example.com/hello@v1.1.0\n-- a.go --\npackage a\n")
		g.Want(rig.ModPath("hello"), 200, "")

		if err := g.Mirror.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		g.Start()
		storeListed(t, g)
		wantStoredGoMods(t, g, releases, 8)

		time.Sleep(25 * time.Second)
		wantStoredGoMods(t, g, releases, 10)
		time.Sleep(time.Hour)
		wantStoredGoMods(t, g, releases, 12)
		wantStoredGoMods(t, g, []module.Version{unlisted}, 0)
	})
}

func TestRestartInAnOutageForgetsNoListedGoMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		releases := newReleases(g, 8)
		listAll(g, releases)
		if err := g.Mirror.Close(t.Context()); err != nil {
			t.Fatal(err)
		}

		g.Up.Status("/example.com/", http.StatusServiceUnavailable, "")
		g.Start()
		storeListed(t, g)
		time.Sleep(10 * time.Minute)
		wantStoredGoMods(t, g, releases, 4)

		g.Up.Heal()
		time.Sleep(time.Hour)
		wantStoredGoMods(t, g, releases, 8)
	})
}

func TestFullQueueForgetsNoListedGoMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) { c.MaxQueue = 8 })
		storeListed(t, g)
		releases := newReleases(g, 12)
		listAll(g, releases)

		time.Sleep(time.Hour)
		wantStoredGoMods(t, g, releases, 12)
	})
}

func TestRestartStoresNoPrivateTag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _ := rig.NewTagRig(t, nil)
		g.WantTags("v1.8.0", "v1.90.0")

		storeListed(t, g)
		time.Sleep(time.Hour)
		wantStoredGoMods(t, g, []module.Version{{Path: rig.SecretV.Path, Version: "v1.90.0"}}, 0)
	})
}

func TestSlowQueueObeysTheBrake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		brake := new(retry.Brake)
		g := rig.New(t, func(c *rig.Setup) { c.Brake = brake })
		releases := newReleases(g, 1)

		host := retry.NewHost(retry.DefaultWindow, nil)
		host.Brake = brake
		pause := http.Header{"Retry-After": {"30"}}
		_ = host.Note("a file", retry.MarkStatus(artifact.ErrUnavailable, http.StatusTooManyRequests, pause))

		listAll(g, releases)
		time.Sleep(29 * time.Second)
		wantStoredGoMods(t, g, releases, 0)

		time.Sleep(2 * time.Second)
		wantStoredGoMods(t, g, releases, 1)
	})
}

func TestListLeavesTheWaitForARecordToAClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		releases := newReleases(g, 1)
		late := releases[0]
		g.Sums.Delete(late)

		listAll(g, releases)
		time.Sleep(time.Hour)

		time.AfterFunc(10*time.Second, func() {
			zip, mod := g.Up.Sums(late)
			g.Sums.Set(late, zip, mod)
		})
		g.Want("/"+late.Path+"/@v/v1.1.0.mod", 200, "")
	})
}
