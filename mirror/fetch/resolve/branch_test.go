package resolve_test

import (
	"fmt"
	"net/http"
	"path"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/upstream"
)

const (
	mainInfo = "/@v/main.info"
	oneDay   = 24 * time.Hour
)

var (
	sourceDown   = tableFault{SourceFault: rig.SourceFault{Status: http.StatusServiceUnavailable}}
	tokenExpired = tableFault{SourceFault: rig.SourceFault{Status: http.StatusUnauthorized}}
)

// newBranchWorld returns a mirror that has built the main branch of a private module an hour ago.
func newBranchWorld(t *testing.T) *tableWorld {
	w := newTableWorld(t, "git")
	requestedBefore(tableCommit)(w, mainInfo)
	time.Sleep(time.Hour)
	return w
}

func TestAgeOfBranch(t *testing.T) {
	rig.RunInBubble(t, "the outage does not count", func(t *testing.T) {
		w := newBranchWorld(t)
		time.Sleep(7*oneDay - 2*time.Hour)
		w.setFault(sourceDown)
		for range 3 {
			w.wantOK(mainInfo)
			time.Sleep(oneDay)
		}
	})

	rig.RunInBubble(t, "an offline mirror has no limit", func(t *testing.T) {
		g := newBranchRig(t)
		time.Sleep(400 * oneDay)
		g.Start(func(c *rig.Setup) { c.Upstream = nil })
		g.Want(toolFiles+"main.info", 200, "v1.0.0")
	})

	rig.RunInBubble(t, "another mirror's stale response confirms nothing", func(t *testing.T) {
		w := newBranchWorld(t)
		time.Sleep(8 * oneDay)
		w.setFault(tableFault{header: http.Header{artifact.StaleHeader: {"true"}}})
		w.wantOK(mainInfo)
		w.setFault(sourceDown)
		w.Want("/"+tableModule+mainInfo, 503, "pin "+tableCommit)
	})

	rig.RunInBubble(t, "an unchanged response commits once a day", func(t *testing.T) {
		w := newBranchWorld(t)
		before := w.Index.State().Batches
		for range 3 * 24 {
			w.wantOK(mainInfo)
			time.Sleep(time.Hour)
		}
		if got := w.Index.State().Batches - before; got != 3 {
			t.Errorf("three days of hourly requests caused %d commits, want 3", got)
		}
	})
}

func TestLaterVersionEndsOnlyItsOwnBranch(t *testing.T) {
	const laterCommit = "v1.0.1-0.19990202000000-ba9876543210"
	for name, notice := range map[string]func(*tableWorld){
		"a pinned commit": func(w *tableWorld) { w.hold(laterCommit) },
		"a listed tag": func(w *tableWorld) {
			w.wantOK("/@v/list")
			w.Parts.Resolver.ListingChanged(tableModule)
		},
	} {
		for tip, want := range map[string]int{tableCommit: 200, "v1.1.0": 503} {
			rig.RunInBubble(t, name+", main at "+tip, func(t *testing.T) {
				w := newBranchWorld(t)
				w.release(laterCommit, "")
				w.moveMain(tip)
				w.start()
				notice(w)

				w.start()
				w.setFault(sourceDown)
				if got := w.get(mainInfo); got.Code != want {
					t.Errorf("main = %d %q, want %d", got.Code, got.Body, want)
				}
			})
		}
	}
}

func TestReleaseWhileBranchIsCachedIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newTableWorld(t, "proxy")
		requestedBefore(tableCommit)(w, mainInfo)
		w.moveMain("v1.1.0")
		w.hold("v1.1.0")

		time.Sleep(time.Hour)
		w.setFault(sourceDown)
		if got := w.get(mainInfo); !strings.Contains(got.Body.String(), `"v1.1.0"`) {
			t.Errorf("main = %d %q, want v1.1.0", got.Code, got.Body)
		}
	})
}

func TestStaleBranchIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newBranchRig(t)
		g.Up.Down(true)
		wantBranchBuild(g, true)
		if got := g.Logs.String(); strings.Count(got, `level=WARN msg="serving a stale branch`) != 1 {
			t.Errorf("the log is %q, want one warning about the branch", got)
		}
	})
}

func TestBranchErrorNamesNoForbiddenVersion(t *testing.T) {
	for name, forbid := range map[string]func(*tableWorld){
		"policy": func(w *tableWorld) { w.rules.Apply("rules: [{deny: " + tableModule + ", reason: broken}]") },
		"permission": func(w *tableWorld) {
			w.release("v1.1.1", "-- .info --\n"+`{"Version":"v1.1.1","Origin":{"ReadAs":"other.example/lib"}}`)
			w.moveMain("v1.1.1")
			w.get(mainInfo)
			w.get("/@v/v1.1.1.zip")
			time.Sleep(time.Hour)
		},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			w := newBranchWorld(t)
			forbid(w)
			w.setFault(tokenExpired)
			if got := w.get(mainInfo); got.Code != 502 || strings.Contains(got.Body.String(), "v1.") {
				t.Errorf("main = %d %q, want 502 without a version", got.Code, got.Body)
			}
		})
	}
}

func TestEdgeRepeatsNoBranchThatItsPrimaryRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const files = "/" + tableModule + "/@v/"
		primary, edge := newBranchWorld(t), rig.New(t)
		link := edge.Net.Serve(primary)
		defer link.Close()

		list, _, err := upstream.OpenCentre(link.URL, func() string { return "token" }, nil,
			upstream.Config{Transport: edge.Net.Transport})
		if err != nil {
			t.Fatal(err)
		}
		defer list.Close()
		edge.Start(func(c *rig.Setup) { c.Upstream, c.Checksums, c.NoLookAhead = list, primary.origin.Sums, true })
		for _, file := range []string{"main.info", tableCommit + ".mod", tableCommit + ".zip"} {
			edge.Want(files+file, 200, "")
		}

		time.Sleep(time.Hour)
		primary.setFault(tokenExpired)
		edge.Want(files+"main.info", 503, "refuses the mirror's credentials")
		edge.Want(files+"main.info", 503, "pin "+tableCommit)
		edge.Want(files+"0123456789ab.info", 200, tableCommit)
	})
}

func TestPeerRepeatsNoBranchThatItsOwnerRefuses(t *testing.T) {
	for name, tt := range map[string]struct {
		err    error
		status int
		body   string
	}{
		"outage":    {artifact.ErrUnavailable, 200, "v1.0.0"},
		"rejection": {artifact.MayHaveMoved(artifact.ErrUnavailable), 503, "pin v1.0.0"},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			c := rig.NewCluster(t, 2)
			owner, peer := c.Nodes[0], c.Nodes[1]
			peer.Add(tool)
			c.Up.Alias("example.com/tool", "main", "v1.0.0")
			for _, file := range []string{"main.info", "v1.0.0.mod", "v1.0.0.zip"} {
				peer.Want(toolFiles+file, 200, "")
			}

			time.Sleep(time.Hour)
			owner.Options = append(owner.Options, func(c *rig.Setup) { c.Upstream = &rig.Lister{Err: tt.err} })
			owner.Boot()
			peer.Want(toolFiles+"main.info", tt.status, tt.body)
		})
	}
}

func TestShortFaultSelectsNoOldBranch(t *testing.T) {
	for name, fault := range map[string]tableFault{
		"a failed search":    {SourceFault: rig.SourceFault{Status: 404}, body: "fetch timed out"},
		"a long Retry-After": {SourceFault: rig.SourceFault{Status: 503}, header: http.Header{"Retry-After": {"300"}}},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			w := newBranchWorld(t)
			w.moveMain("v1.1.0")
			fault.lasts = 10 * time.Second
			w.setFault(fault)
			if got := w.get(mainInfo); !strings.Contains(got.Body.String(), `"v1.1.0"`) {
				t.Errorf("main = %d %q, want v1.1.0", got.Code, got.Body)
			}
		})
	}
}

func TestBranchWaitsOnceForAFailedSearch(t *testing.T) {
	failedSearch := tableFault{SourceFault: rig.SourceFault{Status: 404}, body: "fetch timed out"}
	for name, tt := range map[string]struct {
		then func(*tableWorld)
		want time.Duration
	}{
		"the fault lasts":    {func(*tableWorld) {}, 3 * time.Second},
		"an hour has passed": {func(*tableWorld) { time.Sleep(time.Hour) }, retry.DefaultWindow},
		"the source has responded": {func(w *tableWorld) {
			w.setFault(tableFault{})
			w.wantOK(mainInfo)
			w.setFault(failedSearch)
		}, retry.DefaultWindow},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			w := newBranchWorld(t)
			w.setFault(failedSearch)
			w.wantOK(mainInfo)
			tt.then(w)
			time.Sleep(time.Minute)

			start := time.Now()
			w.wantOK(mainInfo)
			if got := time.Since(start).Round(time.Second); got != tt.want {
				t.Errorf("the next request waits %v, want %v", got, tt.want)
			}
		})
	}
}

func TestBranchFromStaleMirror(t *testing.T) {
	stale := tableFault{header: http.Header{artifact.StaleHeader: {"true"}}}
	rig.RunInBubble(t, "is not repeated", func(t *testing.T) {
		w := newTableWorld(t, "proxy")
		w.setFault(stale)
		requestedBefore(tableCommit)(w, mainInfo)
		w.setFault(sourceDown)
		w.Want("/"+tableModule+mainInfo, 503, "pin "+tableCommit)
	})

	rig.RunInBubble(t, "is refused if it goes back", func(t *testing.T) {
		w := newBranchWorld(t)
		w.moveMain("v1.0.0")
		w.setFault(stale)
		w.Want("/"+tableModule+mainInfo, 503, "pin "+tableCommit)
	})
}

func TestOfflineBranchEndsOnlyWithALaterCommit(t *testing.T) {
	for file, want := range map[string]int{"list": 200, "v1.1.0.info": 404} {
		rig.RunInBubble(t, file, func(t *testing.T) {
			w := newTableWorld(t, "proxy")
			w.origin.Up.Alias(tableModule, "stable", tableCommit)
			requestedBefore(tableCommit)(w, "/@v/stable.info")
			w.start()
			w.wantOK("/@v/" + file)

			w.Bench = rig.NewBench(t, nil, w.Index, func(c *rig.Setup) { c.Upstream = nil })
			if got := w.get("/@v/stable.info"); got.Code != want || !strings.Contains(got.Body.String(), tableCommit) {
				t.Errorf("stable = %d %q, want %d with %s", got.Code, got.Body, want, tableCommit)
			}
		})
	}
}

func TestReleaseNumberIsServedWithAnExpiredToken(t *testing.T) {
	const version = "v1.0.1-0.19990202000000-aaaaaaaaaaaa"
	for ref, want := range map[string]int{
		"refs/tags/2024.1.1":      200,
		"refs/tags/v1.2.3+build7": 200,
		"refs/heads/2024.1.1":     502,
		"refs/tags/nightly":       502,
		"refs/tags/release-1.2.3": 502,
		"refs/tags/1.2":           502,
	} {
		rig.RunInBubble(t, ref, func(t *testing.T) {
			w, query := newTableWorld(t, "git"), path.Base(ref)
			w.release(version, fmt.Sprintf("-- .info --\n"+`{"Version":%q,"Origin":{"Ref":%q}}`, version, ref))
			w.origin.Up.Alias(tableModule, query, version)
			w.wantOK("/@v/" + query + ".info")
			w.hold(version)

			time.Sleep(time.Hour)
			w.setFault(tokenExpired)
			if got := w.get("/@v/" + query + ".info"); got.Code != want {
				t.Errorf("%s = %d %q, want %d", query, got.Code, got.Body, want)
			}
		})
	}
}

func TestSlowRefusalSelectsNoOldBranch(t *testing.T) {
	rig.RunInBubble(t, "probes are refused too", func(t *testing.T) {
		w := newBranchWorld(t)
		w.setFault(tableFault{SourceFault: rig.SourceFault{Status: 429, Delay: 3500 * time.Millisecond}})
		for range 3 {
			if got := w.get(mainInfo); !strings.Contains(got.Body.String(), "pin "+tableCommit) {
				t.Errorf("main = %d %q, want a version to pin", got.Code, got.Body)
			}
		}
	})
}
