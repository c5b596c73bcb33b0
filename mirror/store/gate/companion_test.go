package gate_test

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/upstream"
)

const (
	helloInfo  = rig.HelloPath + "v1.0.0.info"
	helloGoMod = rig.HelloPath + "v1.0.0.mod"
)

func TestInfoAndGoModShareOneCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var events rig.Watcher
		g := rig.New(t, rig.SlowRecords, events.Watch)
		g.Want(helloInfo, 200, "Time")

		first, _, err := g.Index.Change(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		if man := first.Manifest; man.Info.IsZero() || man.Mod.IsZero() {
			t.Errorf("the first commit has the info %v and the go.mod %v, want both", man.Info, man.Mod)
		}
		if got := events.Seen(); len(got) != 2 {
			t.Errorf("the events are %+v, want one for each file", got)
		}

		g.Want(helloGoMod, 200, "module example.com/hello\n")
		g.WantAsked(helloGoMod, 1)
	})
}

func TestGoModNeverDelaysOrFailsTheInfo(t *testing.T) {
	for name, breakGoMod := range map[string]func(*rig.Rig){
		"stalled":   func(g *rig.Rig) { g.Up.Stall(rig.HelloV, artifact.Mod, 3) },
		"truncated": func(g *rig.Rig) { g.Up.Truncate(rig.HelloV, artifact.Mod, 3) },
		"endless":   func(g *rig.Rig) { g.Up.Endless(rig.HelloV, artifact.Mod) },
		"missing":   func(g *rig.Rig) { g.Up.Status(helloGoMod, http.StatusNotFound, "not found") },
		"failing":   func(g *rig.Rig) { g.Up.Status(helloGoMod, http.StatusInternalServerError, "broken") },
		"tampered": func(g *rig.Rig) {
			g.Up.Tamper(rig.HelloV, artifact.Mod, func(b []byte) []byte { return append(b, '\n') })
		},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := rig.New(t, rig.SlowRecords)
			breakGoMod(g)

			start := time.Now()
			g.Want(helloInfo, 200, "Time")
			if took := time.Since(start); took > time.Millisecond {
				t.Errorf("the info took %v, want only the time of the checksum lookup", took)
			}
			g.WantAsked(helloGoMod, 1)
			g.Want("/cached-only"+helloGoMod, 404, "")

			g.Up.Heal()
			g.Want(helloGoMod, 200, "module example.com/hello\n")
		})
	}
}

// A stored go.mod would let the mirror replace the info by one without a time.
func TestFailedInfoStoresNoGoMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, rig.SlowRecords)
		g.Up.Status(helloInfo, http.StatusServiceUnavailable, "busy")
		g.Want(helloInfo, 503, "")

		synctest.Wait()
		g.NothingStored()
	})
}

func TestInfoComesAloneWithoutPrefetch(t *testing.T) {
	rig.RunInBubble(t, "turned off", func(t *testing.T) {
		g := rig.New(t, rig.SlowRecords, rig.NoLookAhead)
		g.Want(helloInfo, 200, "Time")
		g.WantAsked(helloGoMod, 0)
	})

	rig.RunInBubble(t, "following another mirror", func(t *testing.T) {
		g := rig.New(t, rig.SlowRecords)
		if err := g.Parts.Fetcher.Acquire(t.Context(), rig.HelloV, artifact.Info); err != nil {
			t.Fatal(err)
		}
		g.WantAsked(helloGoMod, 0)
	})
}

func TestModuleGetsOneCompanionAMinute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, rig.SlowRecords)
		wantCompanions := func(version string, want int) {
			t.Helper()
			g.Add("example.com/hello@" + version + "\n-- go.mod --\nmodule example.com/hello\n")
			g.Want(rig.HelloPath+version+".info", 200, "")
			g.WantAsked(rig.HelloPath+version+".mod", want)
		}

		wantCompanions("v1.1.0", 1)
		wantCompanions("v1.2.0", 0)
		time.Sleep(2 * time.Minute) // simulated time
		wantCompanions("v1.3.0", 1)
	})
}

func TestOneCompanionRunsAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, rig.SlowRecords)
		g.Up.Stall(rig.HelloV, artifact.Info, 3)
		first := make(chan int)
		go func() { first <- g.Request(helloInfo).Status }()
		synctest.Wait()

		g.Add("example.com/lib@v1.0.0\n-- go.mod --\n" + rig.PlainMod)
		g.Want("/example.com/lib/@v/v1.0.0.info", 200, "")
		g.WantAsked(rig.LibGoMod, 0)

		g.Up.Release()
		if got := <-first; got != 200 {
			t.Errorf("the first info has the status %d, want 200", got)
		}
	})
}

// newRateLimitedRig returns a rig whose upstream is the product's client, with retries and a brake.
func newRateLimitedRig(t *testing.T) *rig.Rig {
	g := rig.New(t)
	g.Start(rig.SlowRecords, func(c *rig.Setup) {
		c.Brake, c.Retry = new(retry.Brake), retry.Loop{Window: retry.DefaultWindow}
		list, err := upstream.Parse(g.Up.URL(),
			upstream.Config{Transport: g.Net.Transport, RetryFor: retry.DefaultWindow, Brake: c.Brake})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(list.Close)
		c.Upstream = list
	})
	return g
}

func TestCompanionAndRateLimits(t *testing.T) {
	rig.RunInBubble(t, "it does not excuse the 429 of its own info", func(t *testing.T) {
		g := newRateLimitedRig(t)
		g.Up.Status(rig.HelloPath, http.StatusTooManyRequests, "slow down", "Retry-After", "50")

		start := time.Now()
		g.Want(helloInfo, 503, "")
		if took := time.Since(start); took >= time.Second {
			t.Errorf("the 503 took %v, want it at once", took)
		}
	})

	rig.RunInBubble(t, "it excuses a later 429, and then stops", func(t *testing.T) {
		g := newRateLimitedRig(t)
		g.Want(helloInfo, 200, "")

		g.Up.Status(rig.ZipPath, http.StatusTooManyRequests, "slow down", "Retry-After", "50")
		time.AfterFunc(100*time.Millisecond, g.Up.Heal)
		g.Want(rig.ZipPath, 200, "")

		g.Add("example.com/lib@v1.0.0\n-- go.mod --\n" + rig.PlainMod)
		g.Want("/example.com/lib/@v/v1.0.0.info", 200, "")
		g.WantAsked(rig.LibGoMod, 0)
	})
}
