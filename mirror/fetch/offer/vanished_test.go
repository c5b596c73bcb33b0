package offer_test

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/rig"
)

// loseList lets the cached responses expire, and makes the upstream respond with a status to the list
// and with 404 to @latest.
func loseList(g *rig.Rig, status int) {
	time.Sleep(time.Hour)
	g.Up.Status(rig.LibPath+"@v/list", status, "")
	g.Up.Status(rig.LibPath+"@latest", http.StatusNotFound, "")
}

func TestLostListCausesNoDowngrade(t *testing.T) {
	const newerZip = rig.LibPath + "@v/v1.1.0.zip"
	for name, c := range map[string]struct {
		status       int
		before       func(*rig.Ruled) // runs before the last good list
		after        func(*rig.Ruled) // runs when the list is lost
		list, latest string
	}{
		"a 404":         {status: 404, list: "v1.0.0 v1.1.0", latest: "v1.1.0"},
		"an empty list": {status: 200, list: "v1.0.0 v1.1.0", latest: "v1.1.0"},
		"the zip fails": {status: 404, list: "v1.0.0 v1.1.0", latest: "v1.1.0",
			after: func(g *rig.Ruled) { g.Up.Status(newerZip, 503, "") }},
		"the search for the zip fails": {status: 404, list: "v1.0.0 v1.1.0", latest: "v1.1.0",
			after: func(g *rig.Ruled) { g.Up.Status(newerZip, 404, "", artifact.CodeHeader, "search-failed") }},
		"the module is deleted": {status: 404, list: "v1.0.0", latest: "v1.0.0",
			after: func(g *rig.Ruled) { g.Up.Status(rig.LibPath, 404, "") }},
		"the newest version retracts itself": {status: 404, list: "v1.0.0 v1.1.0 v1.2.0", latest: "v1.1.0",
			before: func(g *rig.Ruled) { g.Lib("v1.2.0", "retract v1.2.0") }},
		"the newest version is denied": {status: 404, list: "v1.0.0 v1.1.0", latest: "v1.1.0",
			before: func(g *rig.Ruled) {
				g.Lib("v1.2.0")
				g.Apply("rules: [{deny: example.com/lib, versions: v1.2.0}]")
			}},
	} {
		for _, first := range []string{"@v/list", "@latest"} {
			rig.RunInBubble(t, name+", first "+first, func(t *testing.T) {
				g := newOutdated(t)
				if c.before != nil {
					c.before(g)
				}
				g.Want(rig.LibPath+"@v/v1.0.0.mod", 200, "")
				g.Want(rig.LibZip, 200, "")
				g.Want(rig.LibPath+"@v/list", 200, "v1.1.0")
				g.Want(rig.LibPath+"@latest", 200, "")

				loseList(g.Rig, c.status)
				if c.after != nil {
					c.after(g)
				}

				for range 2 { // the second round follows the refresh that has replaced the last list
					g.Want(rig.LibPath+first, 200, c.latest)
					g.Lists(rig.LibPath, c.list)
					g.Want(rig.LibPath+"@latest", 200, c.latest)
					time.Sleep(time.Hour)
				}
			})
		}
	}
}

func TestEmptyListWithoutLatestIsAnOutage(t *testing.T) {
	for name, c := range map[string]struct {
		latestStatus int
		latest, list string
	}{
		"the source has no @latest":     {404, "", "v1.0.0 v1.1.0"},
		"its @latest fails":             {503, "", "v1.0.0 v1.1.0"},
		"the author has deleted a tag":  {200, `{"Version":"v0.0.0-20200101000000-0123456789ab"}`, "v1.0.0"},
		"another mirror refuses it all": {403, "", "v1.0.0"},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := newOutdated(t)
			g.Want(rig.LibZip, 200, "")
			g.Lists(rig.LibPath, "v1.0.0 v1.1.0")

			time.Sleep(time.Hour)
			g.Up.Status(rig.LibPath+"@v/list", 200, "")
			g.Up.Status(rig.LibPath+"@v/v1.1.0.zip", 404, "")
			g.Up.Status(rig.LibPath+"@latest", c.latestStatus, c.latest)
			for range 2 { // the second round would follow a refresh that has replaced the last list
				g.Lists(rig.LibPath, c.list)
				time.Sleep(time.Hour)
			}

			g.Up.Heal()
			g.Lib("v1.2.0")
			g.Lists(rig.LibPath, "v1.0.0 v1.1.0 v1.2.0")
		})
	}
}

func TestLostLatestOfAModuleWithoutTagsCausesNoDowngrade(t *testing.T) {
	for _, status := range []int{200, 404} {
		rig.RunInBubble(t, http.StatusText(status), func(t *testing.T) {
			const older, newer = "v0.0.0-20200101000000-0123456789ab", "v0.0.0-20210101000000-ba9876543210"
			g := rig.NewRuled(t)
			g.Lib(older)
			g.Lib(newer)
			g.Want(rig.LibPath+"@v/"+older+".mod", 200, "")
			g.Want(rig.LibPath+"@v/"+older+".zip", 200, "")
			g.Want(rig.LibPath+"@latest", 200, newer)

			// Its list is always empty, which is no reason for a download.
			time.Sleep(time.Hour)
			g.Lists(rig.LibPath, "")
			g.WantAsked(rig.LibPath+"@v/"+newer+".zip", 0)

			loseList(g.Rig, status)
			g.Lists(rig.LibPath, "")
			g.Want(rig.LibPath+"@latest", 200, newer)
		})
	}
}

func TestLostListIsCheckedWithOneFetchSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newOutdated(t, func(c *rig.Setup) { c.MaxFetches = 1 })
		g.Want(rig.LibPath+"@v/v1.0.0.mod", 200, "")
		g.Want(rig.LibZip, 200, "")
		g.Lists(rig.LibPath, "v1.0.0 v1.1.0")
		synctest.Wait()
		rig.Unstore(g.Index, rig.LibAt("v1.1.0"))

		loseList(g.Rig, 404)
		g.Lists(rig.LibPath, "v1.0.0 v1.1.0")
		g.Want(artifact.CachedOnlyPrefix+rig.LibPath+"@latest", 200, "v1.1.0")
	})
}

func TestLostListCausesNoDowngradeAtAnyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		first := c.Nodes[0]
		first.Add("example.com/lib@v1.0.0\n-- a.go --\npackage a\n")
		first.Add("example.com/lib@v1.1.0\n-- a.go --\npackage a\n")
		first.Want(rig.LibPath+"@v/v1.0.0.mod", 200, "")
		first.Want(rig.LibZip, 200, "")
		first.Want(rig.LibPath+"@v/list", 200, "v1.1.0")

		loseList(first.Rig, 404)
		for _, n := range c.Nodes {
			n.Want(rig.LibPath+"@v/list", 200, "v1.1.0")
			n.Want(rig.LibPath+"@latest", 200, "v1.1.0")
		}
		first.WantAsked(rig.LibPath+"@v/v1.1.0.zip", 1)
	})
}
