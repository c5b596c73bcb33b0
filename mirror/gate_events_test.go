package mirror

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/store/gate"
)

// watcher collects events.
type watcher struct {
	mu  sync.Mutex
	all []gate.Event
}

func (w *watcher) watch(c *setup) {
	c.OnEvent = func(e gate.Event) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.all = append(w.all, e)
	}
}

// seen returns the events since the last call.
func (w *watcher) seen() (all []gate.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	all, w.all = w.all, nil
	return all
}

// A fetch from the upstream causes one event with all details. A hit causes none.
func TestEventsOfAnIngest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w watcher
		g := newRig(t, w.watch)
		for range 2 {
			for _, ext := range []string{"info", "mod", "zip"} {
				g.want("/example.com/hello/@v/v1.0.0."+ext, 200, "")
			}
		}
		all := w.seen()
		if len(all) != 3 {
			t.Fatalf("%d events: %+v", len(all), all)
		}
		man := g.index.State().Manifests[helloV]
		for i, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			e := all[i]
			if want := (gate.Event{What: gate.Stored, Module: helloV, Kind: k, Bytes: man.Ref(k).Size, Source: g.up.URL()}); e != want {
				t.Errorf("got %+v, want %+v", e, want)
			}
		}
	})
}

// The event of a failed check has the same reason as the client's answer.
func TestEventsOfARefusal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w watcher
		g := newRig(t, w.watch)
		g.up.Tamper(helloV, artifact.Mod, func(b []byte) []byte { return append(b, "// evil\n"...) })
		g.want("/example.com/hello/@v/v1.0.0.mod", 403, "checksum mismatch")
		all := w.seen()
		if len(all) != 1 || all[0].What != gate.Refused || all[0].Module != helloV || all[0].Kind != artifact.Mod || all[0].Source == "" ||
			!strings.HasPrefix(all[0].Reason, "checksum mismatch: upstream h1:") {
			t.Errorf("events %+v", all)
		}
	})
}

// The event of a copy names the peer. Damage and its repair cause events, too.
func TestEventsAmongNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all [2]watcher
		id := 0
		c := newCluster(t, 2, func(cf *setup) { all[id].watch(cf); id++ })
		c.nodes[0].want("/example.com/hello/@v/v1.0.0.zip", 200, "")
		ref := c.nodes[0].zipRef()
		fromNode := func(e gate.Event) bool {
			return e.What == gate.Stored && e.Kind == artifact.Zip && e.Bytes == ref.Size && e.Source == name(0)
		}
		if at := all[1].seen(); !slices.ContainsFunc(at, fromNode) {
			t.Errorf("no copy of node 0 in %+v", at)
		}
		all[0].seen()
		c.nodes[0].rot(ref)
		c.nodes[0].store.ForgetVerified(ref.Digest)
		man, err := c.nodes[0].index.Manifest(t.Context(), helloV)
		if err != nil {
			t.Fatal(err)
		}
		f, err := c.nodes[0].fetcher.OpenZip(t.Context(), man)
		if err != nil {
			t.Fatal(err)
		}
		f.Close()
		var what []string
		for _, e := range all[0].seen() {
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
		var all [2]watcher
		id := 0
		c := newCluster(t, 2, func(cf *setup) { all[id].watch(cf); id++ })
		c.nodes[1].want("/example.com/never/@v/v1.0.0.mod", 404, "")
		c.up.Tamper(helloV, artifact.Mod, func(b []byte) []byte { return append(b, "// evil\n"...) }) // a go.mod, so no copy goes to a peer during the check
		c.nodes[1].want("/example.com/hello/@v/v1.0.0.mod", 403, "checksum mismatch")
		if at := all[0].seen(); len(at) != 1 || at[0].What != gate.Refused || at[0].Source == "" {
			t.Errorf("at the owner: %+v", at)
		}
		at := all[1].seen()
		if len(at) != 1 || at[0].What != gate.Refused || at[0].Module != helloV || at[0].Kind != artifact.Mod || !strings.HasPrefix(at[0].Reason, "node "+name(0)+" refused it: ") ||
			!strings.Contains(at[0].Reason, "checksum mismatch") {
			t.Errorf("at the node that was asked: %+v", at)
		}
	})
}

// No field of an event has a private name.
func TestEventsHidePrivateNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var w watcher
		g := newRig(t, w.watch, func(c *setup) { c.Private = private.Refused("corp.example") })
		secret := module.Version{Path: "corp.example/secret", Version: "v1.2.3"}
		g.want("/corp.example/secret/@v/v1.2.3.zip", 403, "private")
		events := g.parts.Events
		events.Alarm("id", gate.FailSum, fmt.Errorf("%s is wrong", secret), gate.Event{Module: secret, Kind: artifact.Zip, Source: "node a"})
		events.Emit(gate.Event{What: gate.Stored, Module: secret, Kind: artifact.Zip, Bytes: 7}, nil)
		all := w.seen()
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
