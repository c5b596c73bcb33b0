package mirror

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
)

const (
	toolFiles    = "/example.com/tool/@v/"
	replacedList = "/example.com/replaced/@v/list"
)

// wantBranchBuild sends the requests of a build with a tool from a branch, and a replaced module.
func (g *rig) wantBranchBuild(stale bool) {
	g.t.Helper()
	for path, status := range map[string]int{
		toolFiles + "main.info":                200,
		toolFiles + "v1.9.0.info":              404,
		"/example.com/tool/cmd/x/@v/main.info": 404,
		replacedList:                           404,
		"/example.com/replaced/@latest":        404,
	} {
		a := g.want(path, status, "")
		isMarked := a.header.Get(artifact.StaleHeader) == "true" && a.header.Get("Cache-Control") == "no-store"
		if isMarked != stale || stale && status == 404 && !strings.Contains(a.body, "at 2000-01-01T") {
			g.t.Errorf("GET %s = %q with %v, want stale = %v", path, a.body, a.header, stale)
		}
	}

	g.want(toolFiles+"v1.0.0.mod", 200, "")
	g.want(toolFiles+"v1.0.0.zip", 200, "")
}

// newBranchRig returns a rig that has served that build an hour ago.
func newBranchRig(t *testing.T) *rig {
	g := newToolRig(t, noLookAhead)
	g.up.Alias("example.com/tool", "main", "v1.0.0")
	g.wantBranchBuild(false)
	time.Sleep(time.Hour)
	return g
}

func TestLastResponseIsRepeated(t *testing.T) {
	runInBubble(t, "after a restart, and only in the outage", func(t *testing.T) {
		g := newBranchRig(t)
		g.up.Down(true)
		g.start()
		g.wantBranchBuild(true)
		g.want(toolFiles+"other.info", 503, "")
		g.want("/example.com/other/@v/list", 503, "")

		g.up.Down(false)
		g.wantBranchBuild(false)
	})

	runInBubble(t, "a moved branch, only once its new version is stored", func(t *testing.T) {
		g := newBranchRig(t)
		g.add(strings.Replace(tool, "v1.0.0", "v1.1.0", 1))
		g.up.Alias("example.com/tool", "main", "v1.1.0")
		g.want(toolFiles+"main.info", 200, "v1.1.0")

		time.Sleep(time.Hour)
		g.up.Down(true)
		g.start()
		g.want(toolFiles+"main.info", 503, "pin v1.0.0")
		for _, query := range []string{"main", "v1.0.0"} { // the go command shows the error, and can follow it
			g.want("/example.com/tool/cmd/x/@v/"+query+".info", 404, "")
		}
		g.want(toolFiles+"v1.0.0.info", 200, "")

		g.up.Down(false)
		g.want(toolFiles+"v1.1.0.zip", 200, "")
		g.up.Down(true)
		g.want(toolFiles+"main.info", 200, "v1.1.0")
	})

	runInBubble(t, "a deleted branch stays deleted", func(t *testing.T) {
		g := newBranchRig(t)
		g.up.Status(toolFiles+"main", 404, "")
		g.want(toolFiles+"main.info", 404, "")
		time.Sleep(time.Hour)

		g.up.Heal()
		g.outage()
		g.start()
		g.want(toolFiles+"main.info", 404, "last queried")
	})

	runInBubble(t, "a 404 that no cache may keep", func(t *testing.T) {
		const corpList = "/corp.example.com/m/@v/list"
		g := newBranchRig(t)
		up := &lister{err: artifact.NotExist("fetch timed out")}
		g.start(func(c *setup) { c.Upstream = up })
		g.want(corpList, 404, "timed out")
		g.want(corpList, 404, "timed out")
		g.want(toolFiles+"main.info", 200, "v1.0.0")

		time.Sleep(time.Second)
		g.start(func(c *setup) {
			c.Upstream = &lister{err: artifact.ErrUnavailable}
			c.Health = func(string, time.Duration) retry.Health { return retry.Health{State: retry.Down} }
		})
		g.want(corpList, 404, "last queried")
	})

	runInBubble(t, "not if only a firewall blocks direct", func(t *testing.T) {
		g := newBranchRig(t)
		g.start(func(c *setup) { c.Upstream = &lister{err: artifact.ErrFirewalled} })
		g.want(toolFiles+"main.info", 404, "")
	})

	runInBubble(t, "after a failed commit", func(t *testing.T) {
		g := newToolRig(t)
		g.index.FailPublish(artifact.ErrNoQuorum)
		g.want(replacedList, 404, "")
		time.Sleep(time.Minute)
		g.index.FailPublish(nil)
		time.Sleep(time.Minute)

		g.outage()
		g.start()
		g.want(replacedList, 404, "last queried")
	})

	runInBubble(t, "not if only the checksum database is down", func(t *testing.T) {
		g := newBranchRig(t)
		g.add(strings.Replace(tool, "v1.0.0", "v1.9.0", 1))
		g.sums.Fail(artifact.ErrUnavailable)
		g.want(toolFiles+"v1.9.0.info", 503, "")
	})

	runInBubble(t, "not in place of a refusal", func(t *testing.T) {
		g := newBranchRig(t)
		g.up.Status("/", 403, "")
		for _, path := range []string{toolFiles + "main.info", toolFiles + "v1.9.0.info", replacedList} {
			g.want(path, 403, "")
		}
	})
}

func TestUnchangedResponsesCommitNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newBranchRig(t)
		before := g.index.State()
		g.wantBranchBuild(false)
		time.Sleep(time.Hour)

		after := g.index.State()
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
			g.want(fmt.Sprintf("/example.com/tool/x%d/@v/list", i/2), 404, "")
			time.Sleep(10 * time.Millisecond)
		}
		g.want(laterList, 404, "")
		time.Sleep(time.Hour)
		if got := g.index.State().Batches; got > 30 {
			t.Errorf("20s of requests caused %d commits, want at most 30", got)
		}

		g.outage()
		g.start()
		g.wantBranchBuild(true)
		g.want(laterList, 404, "last queried")
	})
}

func TestChangeableResponsesWaitOncePerOutage(t *testing.T) {
	const branch, version = "/example.com/lib/@v/main.info", "/example.com/lib/@v/v1.9.0.info"
	last := map[string]int{branch: 200, version: 404, replacedList: 404}
	faults := map[string]sourceFault{
		"refused": {err: syscall.ECONNREFUSED},
		"503":     {status: http.StatusServiceUnavailable},
		"silent":  {delay: forever},
	}

	for name, fault := range faults {
		for first := range last {
			runHealthTest(t, name+first, "https://a.example", func(t *testing.T, b *healthBench) {
				b.rig.up.Alias("example.com/lib", "main", "v1.0.0")
				requestAll := func() {
					for path, status := range last {
						b.wantStatus(path, status)
					}
				}

				for outage := range 2 {
					requestAll()
					time.Sleep(time.Hour)
					b.setFaults(fault)

					start := time.Now()
					b.wantStatus(first, last[first])
					if took := time.Since(start); took < b.window-time.Second {
						t.Errorf("outage %d: the first request took %v, want %v", outage, took, b.window)
					}
					requestAll()
					if took, limit := time.Since(start), b.window+6*time.Second; took > limit {
						t.Errorf("outage %d: all requests took %v, want at most %v", outage, took, limit)
					}

					b.setFaults()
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
		"private list":    {listOf, fourVersions + "v1.2.0\n", true},
		"private @latest": {latestOf, newInfo, true},
		"direct list":     {listOf, fourVersions + "v1.2.0\n", false},
		"direct @latest":  {latestOf, newInfo, false},
	} {
		runInBubble(t, name, func(t *testing.T) {
			entries, err := private.New(private.Entry{Match: "example.com", Served: true, Anyone: true, Kind: private.FromGit})
			if err != nil {
				t.Fatal(err)
			}
			downAt := time.Now().Add(time.Hour)
			b := newOutageBench(t, func(c *setup) {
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
			b.set("", "", failure, 0)
			time.AfterFunc(10*time.Second, func() { b.set(fourVersions+"v1.2.0\n", newInfo, nil, 0) })
			b.want(test.path, 200, test.want)
		})
	}
}
