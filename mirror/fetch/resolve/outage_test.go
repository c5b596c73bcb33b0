package resolve_test

import (
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest/rig"
)

const (
	toolFiles    = "/example.com/tool/@v/"
	replacedList = "/example.com/replaced/@v/list"
)

// wantBranchBuild sends the requests of a build with a tool from a branch, and a replaced module.
func wantBranchBuild(g *rig.Rig, stale bool) {
	g.T.Helper()
	for path, status := range map[string]int{
		toolFiles + "main.info":                200,
		toolFiles + "v1.9.0.info":              404,
		"/example.com/tool/cmd/x/@v/main.info": 404,
		replacedList:                           404,
		"/example.com/replaced/@latest":        404,
	} {
		a := g.Want(path, status, "")
		isMarked := a.Header.Get(artifact.StaleHeader) == "true" && a.Header.Get("Cache-Control") == "no-store"
		if isMarked != stale || stale && status == 404 && !strings.Contains(a.Body, "at 2000-01-01T") {
			g.T.Errorf("GET %s = %q with %v, want stale = %v", path, a.Body, a.Header, stale)
		}
	}

	g.Want(toolFiles+"v1.0.0.mod", 200, "")
	g.Want(toolFiles+"v1.0.0.zip", 200, "")
}

// newBranchRig returns a rig that has served that build an hour ago.
func newBranchRig(t *testing.T) *rig.Rig {
	g := newToolRig(t, rig.NoLookAhead)
	g.Up.Alias("example.com/tool", "main", "v1.0.0")
	wantBranchBuild(g, false)
	time.Sleep(time.Hour)
	return g
}

func TestLastResponseIsRepeated(t *testing.T) {
	rig.RunInBubble(t, "after a restart, and only in the outage", func(t *testing.T) {
		g := newBranchRig(t)
		g.Up.Down(true)
		g.Start()
		wantBranchBuild(g, true)
		g.Want(toolFiles+"other.info", 503, "")
		g.Want("/example.com/other/@v/list", 503, "")

		g.Up.Down(false)
		wantBranchBuild(g, false)
	})

	rig.RunInBubble(t, "a moved branch, only once its new version is stored", func(t *testing.T) {
		g := newBranchRig(t)
		g.Add(strings.Replace(tool, "v1.0.0", "v1.1.0", 1))
		g.Up.Alias("example.com/tool", "main", "v1.1.0")
		g.Want(toolFiles+"main.info", 200, "v1.1.0")

		time.Sleep(time.Hour)
		g.Up.Down(true)
		g.Start()
		g.Want(toolFiles+"main.info", 503, "pin v1.0.0")
		for _, query := range []string{"main", "v1.0.0"} { // the go command shows the error, and can follow it
			g.Want("/example.com/tool/cmd/x/@v/"+query+".info", 404, "")
		}
		g.Want(toolFiles+"v1.0.0.info", 200, "")

		g.Up.Down(false)
		g.Want(toolFiles+"v1.1.0.zip", 200, "")
		g.Up.Down(true)
		g.Want(toolFiles+"main.info", 200, "v1.1.0")
	})

	rig.RunInBubble(t, "a deleted branch stays deleted", func(t *testing.T) {
		g := newBranchRig(t)
		g.Up.Status(toolFiles+"main", 404, "")
		g.Want(toolFiles+"main.info", 404, "")
		time.Sleep(time.Hour)

		g.Up.Heal()
		g.Outage()
		g.Start()
		g.Want(toolFiles+"main.info", 404, "last queried")
	})

	rig.RunInBubble(t, "a 404 that no cache may keep", func(t *testing.T) {
		const corpList = "/corp.example.com/m/@v/list"
		g := newBranchRig(t)
		up := &rig.Lister{Err: artifact.NotExist("fetch timed out")}
		g.Start(func(c *rig.Setup) { c.Upstream = up })
		g.Want(corpList, 404, "timed out")
		g.Want(corpList, 404, "timed out")
		g.Want(toolFiles+"main.info", 200, "v1.0.0")

		time.Sleep(time.Second)
		g.Start(func(c *rig.Setup) {
			c.Upstream = &rig.Lister{Err: artifact.ErrUnavailable}
			c.Health = func(string, time.Duration) retry.Health { return retry.Health{State: retry.Down} }
		})
		g.Want(corpList, 404, "last queried")
	})

	rig.RunInBubble(t, "not if only a firewall blocks direct", func(t *testing.T) {
		g := newBranchRig(t)
		g.Start(func(c *rig.Setup) { c.Upstream = &rig.Lister{Err: artifact.ErrFirewalled} })
		g.Want(toolFiles+"main.info", 404, "")
	})

	rig.RunInBubble(t, "after a failed commit", func(t *testing.T) {
		g := newToolRig(t)
		g.Index.FailPublish(artifact.ErrNoQuorum)
		g.Want(replacedList, 404, "")
		time.Sleep(time.Minute)
		g.Index.FailPublish(nil)
		time.Sleep(time.Minute)

		g.Outage()
		g.Start()
		g.Want(replacedList, 404, "last queried")
	})

	rig.RunInBubble(t, "not if only the checksum database is down", func(t *testing.T) {
		g := newBranchRig(t)
		g.Add(strings.Replace(tool, "v1.0.0", "v1.9.0", 1))
		g.Sums.Fail(artifact.ErrUnavailable)
		g.Want(toolFiles+"v1.9.0.info", 503, "")
	})

	rig.RunInBubble(t, "not in place of a refusal", func(t *testing.T) {
		g := newBranchRig(t)
		g.Up.Status("/", 403, "")
		for _, path := range []string{toolFiles + "main.info", toolFiles + "v1.9.0.info", replacedList} {
			g.Want(path, 403, "")
		}
	})
}

func TestUnchangedResponsesCommitNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newBranchRig(t)
		before := g.Index.State()
		wantBranchBuild(g, false)
		time.Sleep(time.Hour)

		after := g.Index.State()
		if got := after.Batches + after.Publishes - before.Batches - before.Publishes; got != 0 {
			t.Errorf("the second build caused %d commits, want none", got)
		}
	})
}

func TestRandomPathsDoNotDisplaceBuilds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const laterList = "/example.com/later/@v/list"
		g := newBranchRig(t)
		for i := range 2000 {
			g.Want(fmt.Sprintf("/example.com/tool/x%d/@v/list", i/2), 404, "")
			time.Sleep(10 * time.Millisecond)
		}
		g.Want(laterList, 404, "")
		time.Sleep(time.Hour)
		if got := g.Index.State().Batches; got > 30 {
			t.Errorf("20s of requests caused %d commits, want at most 30", got)
		}

		g.Outage()
		g.Start()
		wantBranchBuild(g, true)
		g.Want(laterList, 404, "last queried")
	})
}

func TestChangeableResponsesWaitOncePerOutage(t *testing.T) {
	const branch, version = "/example.com/lib/@v/main.info", "/example.com/lib/@v/v1.9.0.info"
	last := map[string]int{branch: 200, version: 404, replacedList: 404}
	faults := map[string]rig.SourceFault{
		"refused": {Err: syscall.ECONNREFUSED},
		"503":     {Status: http.StatusServiceUnavailable},
		"silent":  {Delay: rig.Forever},
	}

	for name, fault := range faults {
		for first := range last {
			rig.RunHealthTest(t, name+first, "https://a.example", func(t *testing.T, b *rig.HealthBench) {
				b.Rig.Up.Alias("example.com/lib", "main", "v1.0.0")
				requestAll := func() {
					for path, status := range last {
						b.WantStatus(path, status)
					}
				}

				for outage := range 2 {
					requestAll()
					time.Sleep(time.Hour)
					b.SetFaults(fault)

					start := time.Now()
					b.WantStatus(first, last[first])
					if took := time.Since(start); took < b.Window-time.Second {
						t.Errorf("outage %d: the first request took %v, want %v", outage, took, b.Window)
					}
					requestAll()
					if took, limit := time.Since(start), b.Window+6*time.Second; took > limit {
						t.Errorf("outage %d: all requests took %v, want at most %v", outage, took, limit)
					}

					b.SetFaults()
					time.Sleep(time.Hour)
				}
			})
		}
	}
}

func TestRestartOfGitHostSelectsNoOlderVersion(t *testing.T) {
	const newInfo = `{"Version":"v1.2.0"}`
	for name, test := range map[string]struct {
		path, want string
		isPrivate  bool
	}{
		"private list":    {rig.ListOf, rig.FourVersions + "v1.2.0\n", true},
		"private @latest": {rig.LatestOf, newInfo, true},
		"direct list":     {rig.ListOf, rig.FourVersions + "v1.2.0\n", false},
		"direct @latest":  {rig.LatestOf, newInfo, false},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			entries, err := private.New(private.Entry{Match: "example.com", Served: true, Anyone: true, Kind: private.FromGit})
			if err != nil {
				t.Fatal(err)
			}
			downAt := time.Now().Add(time.Hour)
			b := rig.NewOutageBench(t, func(c *rig.Setup) {
				c.Retry.Window, c.Direct = retry.DefaultWindow, !test.isPrivate
				if test.isPrivate {
					c.Private = entries
				}
				c.Health = func(string, time.Duration) retry.Health {
					if age := time.Since(downAt); age > time.Second && age < 10*time.Second {
						return retry.Health{State: retry.Down, Since: downAt}
					}
					return retry.Health{}
				}
			})
			time.Sleep(time.Hour)

			failure := artifact.ErrUnavailable // such as a missing mount
			if !test.isPrivate {
				failure = retry.Mark(failure) // such as a refused connection
			}
			b.Set("", "", failure, 0)
			time.AfterFunc(10*time.Second, func() { b.Set(rig.FourVersions+"v1.2.0\n", newInfo, nil, 0) })
			b.Want(test.path, 200, test.want)
		})
	}
}
