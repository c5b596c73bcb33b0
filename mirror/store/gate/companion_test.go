package gate_test

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/rig"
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
