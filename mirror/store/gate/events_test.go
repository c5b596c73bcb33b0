package gate_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/gate"
)

// A fetch from the upstream causes one event with all details. A hit causes none.
func TestEventsOfAnIngest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w rig.Watcher
		g := rig.New(t, rig.NoLookAhead, w.Watch)
		for range 2 {
			for _, ext := range []string{"info", "mod", "zip"} {
				g.Want("/example.com/hello/@v/v1.0.0."+ext, 200, "")
			}
		}
		all := w.Seen()
		if len(all) != 3 {
			t.Fatalf("%d events: %+v", len(all), all)
		}
		man := g.Index.State().Manifests[rig.HelloV]
		for i, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			e := all[i]
			if want := (gate.Event{What: gate.Stored, Module: rig.HelloV, Kind: k, Bytes: man.Ref(k).Size, Source: g.Up.URL()}); e != want {
				t.Errorf("got %+v, want %+v", e, want)
			}
		}
	})
}

// The event of a failed check has the same reason as the client's answer.
func TestEventsOfARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w rig.Watcher
		g := rig.New(t, w.Watch)
		g.Up.Tamper(rig.HelloV, artifact.Mod, func(b []byte) []byte { return append(b, "// evil\n"...) })
		g.Want("/example.com/hello/@v/v1.0.0.mod", 403, "checksum mismatch")
		all := w.Seen()
		if len(all) != 1 || all[0].What != gate.Refused || all[0].Module != rig.HelloV || all[0].Kind != artifact.Mod || all[0].Source == "" ||
			!strings.HasPrefix(all[0].Reason, "checksum mismatch: upstream h1:") {
			t.Errorf("events %+v", all)
		}
	})
}

// The event of a copy names the peer. Damage and its repair cause events, too.
func TestEventsAmongNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all [2]rig.Watcher
		id := 0
		c := rig.NewCluster(t, 2, func(cf *rig.Setup) { all[id].Watch(cf); id++ })
		c.Nodes[0].Want("/example.com/hello/@v/v1.0.0.zip", 200, "")
		ref := c.Nodes[0].ZipRef()
		fromNode := func(e gate.Event) bool {
			return e.What == gate.Stored && e.Kind == artifact.Zip && e.Bytes == ref.Size && e.Source == rig.Name(0)
		}
		if at := all[1].Seen(); !slices.ContainsFunc(at, fromNode) {
			t.Errorf("no copy of node 0 in %+v", at)
		}
		all[0].Seen()
		c.Nodes[0].Rot(ref)
		c.Nodes[0].Store.ForgetVerified(ref.Digest)
		man, err := c.Nodes[0].Index.Manifest(t.Context(), rig.HelloV)
		if err != nil {
			t.Fatal(err)
		}
		f, err := c.Nodes[0].Parts.Fetcher.OpenZip(t.Context(), man)
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
		var what []string
		for _, e := range all[0].Seen() {
			what = append(what, fmt.Sprint(e.What))
			if e.What == gate.Damaged && e.Reason == "" {
				t.Errorf("no reason in %+v", e)
			}
		}
		if !slices.Contains(what, "damaged") || !slices.Contains(what, "healed") {
			t.Errorf("happened: %q", what)
		}
	})
}

// A refusal by the owner also causes an event on the node that was asked, with the owner's name. A
// "not found" causes none.
func TestEventsOfARefusalElsewhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all [2]rig.Watcher
		id := 0
		c := rig.NewCluster(t, 2, func(cf *rig.Setup) { all[id].Watch(cf); id++ })
		c.Nodes[1].Want("/example.com/never/@v/v1.0.0.mod", 404, "")
		c.Up.Tamper(rig.HelloV, artifact.Mod, func(b []byte) []byte { return append(b, "// evil\n"...) }) // a go.mod, so no copy goes to a peer during the check
		c.Nodes[1].Want("/example.com/hello/@v/v1.0.0.mod", 403, "checksum mismatch")
		if at := all[0].Seen(); len(at) != 1 || at[0].What != gate.Refused || at[0].Source == "" {
			t.Errorf("at the owner: %+v", at)
		}
		at := all[1].Seen()
		if len(at) != 1 || at[0].What != gate.Refused || at[0].Module != rig.HelloV || at[0].Kind != artifact.Mod || !strings.HasPrefix(at[0].Reason, "node "+rig.Name(0)+" refused it: ") ||
			!strings.Contains(at[0].Reason, "checksum mismatch") {
			t.Errorf("at the node that was asked: %+v", at)
		}
	})
}

// No field of an event has a private name.
func TestEventsHidePrivateNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w rig.Watcher
		g := rig.New(t, w.Watch, func(c *rig.Setup) { c.Private = private.Refused("corp.example") })
		secret := module.Version{Path: "corp.example/secret", Version: "v1.2.3"}
		g.Want("/corp.example/secret/@v/v1.2.3.zip", 403, "private")
		events := g.Parts.Events
		events.Alarm("id", gate.FailSum, fmt.Errorf("%s is wrong", secret), gate.Event{Module: secret, Kind: artifact.Zip, Source: "node a"})
		events.Emit(gate.Event{What: gate.Stored, Module: secret, Kind: artifact.Zip, Bytes: 7}, nil)
		all := w.Seen()
		if len(all) != 2 {
			t.Errorf("%d events", len(all))
		}
		for _, e := range all {
			if text := fmt.Sprintf("%+v", e); strings.Contains(text, "secret") || strings.Contains(text, "v1.2.3") || e.Bytes != 0 || e.Source != "" {
				t.Errorf("it is told: %s", text)
			}
		}
	})
}
