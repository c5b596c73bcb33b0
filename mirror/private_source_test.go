package mirror_test

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/upkeep"
)

// The source is asked once for each artifact, whichever nodes are asked. There is one publication,
// and no lookup in a checksum database.
func TestPrivateOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewPrivateCluster(t)
		var publications []artifact.Publication
		c.Before = func(_ int, p artifact.Publication) { publications = append(publications, p) } // one at a time, or the test fails anyway
		c.Up.Stall(rig.SecretV, artifact.Zip, 10)
		var all sync.WaitGroup
		for i := range 90 {
			all.Go(func() { c.Nodes[i%3].Want(rig.SecretPath+"v1.0.0."+rig.Kinds[i/3%3].String(), 200, "") })
		}
		c.Nodes[0].WantAsked(rig.SecretPath+"v1.0.0.zip", 1)
		c.Up.Release()
		all.Wait()
		for _, k := range rig.Kinds {
			if got := c.Up.Count(rig.SecretPath + "v1.0.0." + k.String()); got != 1 {
				t.Errorf("%d questions for the %s", got, k)
			}
		}
		if len(publications) != 1 {
			t.Fatalf("%d publications", len(publications))
		}
		if man := publications[0].Manifest; man.Info.IsZero() || man.Mod.IsZero() || man.Zip.IsZero() || !man.Record.IsOwn() {
			t.Errorf("published %+v", man)
		}
		if n := c.Sums.Count(); n != 0 {
			t.Errorf("the checksum database was asked %d times", n)
		}
		c.Up.Down(true)
		for _, n := range c.Nodes {
			for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
				if a := n.Want(rig.SecretPath+"v1.0.0."+k.String(), 200, ""); a.Body != string(c.Up.Artifact(rig.SecretV, k)) {
					t.Errorf("%s: other bytes", k)
				}
			}
			n.Want(rig.SecretPath+"v1.0.0.info", 200, "v1.0.0")
			n.Want(rig.SecretPath+"list", 200, "v1.0.0")
		}
	})
}

// The go.mod of a private version may be a blob, which needs copies as well.
func TestPrivateLargeMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewPrivateCluster(t)
		c.Up.Add("corp.example/team/large@v1.0.0\n-- go.mod --\nmodule corp.example/team/large\n" + strings.Repeat("// much to say\n", 5000))
		for _, n := range c.Nodes {
			n.Want("/corp.example/team/large/@v/v1.0.0.mod", 200, "much to say")
		}
	})
}

// A source without an info, or with a wrong one, does not hold up the version.
func TestPrivateWithoutInfo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, fault := range map[string]func(u *mirrortest.Upstream){
			"absent": func(u *mirrortest.Upstream) { u.Status(rig.SecretPath+"v1.0.0.info", 404, "none") },
			"html":   func(u *mirrortest.Upstream) { u.HTML(rig.SecretV, artifact.Info) },
			"fails":  func(u *mirrortest.Upstream) { u.Status(rig.SecretPath+"v1.0.0.info", 500, "a bug") },
		} {
			c := rig.NewPrivateCluster(t)
			fault(c.Up)
			for _, n := range c.Nodes {
				if a := n.Want(rig.SecretPath+"v1.0.0.info", 200, `{"Version":"v1.0.0"`); a.Header.Get("Etag") != "" {
					t.Errorf("%s: an answer instead of the info has an ETag", name)
				}
				n.Want(rig.SecretPath+"v1.0.0.zip", 200, "PK")
			}
			c.Up.Heal()
			c.Nodes[0].Boot() // it forgets the failure
			c.Nodes[0].Want(rig.SecretPath+"v1.0.0.info", 200, "Time")
		}
	})
}

// Only a 404 of the source is a 404 for the client. A refusal of the mirror's credentials is a
// 502, and is not cached.
func TestPrivateSourceSays(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			says   int
			status int
			text   string
			alarm  string
		}{
			{404, 404, "", ""},
			{410, 404, "", ""},
			{403, 502, "refuses the mirror's credentials", "refuses this mirror"},
			{451, 502, "refuses the mirror's credentials", "refuses this mirror"},
			{500, 503, "", "is failing"},
		} {
			var w rig.Watcher
			g := rig.NewPrivateRig(t, w.Watch)
			g.Up.Alias(rig.SecretV.Path, "main", "v1.0.0")
			g.Up.Status("/corp.example/", tt.says, "no secret for you")
			paths := []string{rig.SecretPath + "v1.0.0.info", rig.SecretPath + "v1.0.0.mod", rig.SecretPath + "v1.0.0.zip", rig.SecretPath + "list", rig.SecretPath + "main.info", "/corp.example/team/secret/@latest"}
			for _, path := range paths {
				if a := g.Want(path, tt.status, tt.text); tt.status != 404 && a.Header.Get("Cache-Control") != "no-store" {
					t.Errorf("%d: Cache-Control %s", tt.says, a.Header.Get("Cache-Control"))
				} else if tt.status == 502 && (!strings.Contains(a.Body, "private modules corp.example/team ") || strings.Contains(a.Body, g.Up.URL())) {
					t.Errorf("%d: a client hears more than the entry: %s", tt.says, a.Body)
				}
			}
			g.NothingStored()
			nobodyAccused(g)
			events, logged := w.Seen(), g.ErrorsLogged()
			if tt.alarm == "" {
				if len(events)+len(logged) > 0 {
					t.Errorf("%d: events %+v, errors %q", tt.says, events, logged)
				}
				continue
			}
			if len(events) != 1 || events[0].What != gate.Failed || strings.Contains(events[0].Reason, "corp.example") || !strings.Contains(events[0].Reason, tt.alarm) {
				t.Errorf("%d: events %+v", tt.says, events)
			}
			if len(logged) != 1 || !strings.Contains(logged[0], "private=corp.example/team") || !strings.Contains(logged[0], tt.alarm) {
				t.Errorf("%d: errors %q", tt.says, logged)
			}
			if said := fmt.Sprint(events, logged); strings.Contains(said, "secret") {
				t.Errorf("%d: the module is named: %s", tt.says, said)
			}
			g.Up.Heal()
			for _, path := range paths[:5] {
				g.Want(path, 200, "")
			}
		}
	})
}

// Old proxies drop zips and keep the go.mod, which builds need. Such a version exists, so the
// answer is no 404.
func TestPrivateWithoutZip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewPrivateCluster(t)
		c.Up.Status(rig.SecretPath+"v1.0.0.zip", 404, "pruned")
		for _, n := range c.Nodes {
			for _, k := range rig.Kinds {
				n.Want(rig.SecretPath+"v1.0.0."+k.String(), 503, "has the go.mod of this version, but no zip")
			}
		}
		c.Up.Heal()
		c.Nodes[1].Want(rig.SecretPath+"v1.0.0.mod", 200, "module")
	})
}

// Another node may have other credentials, so it is asked as well.
func TestPrivateRefusedToOneNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewPrivateCluster(t)
		c.Up.Status("/corp.example/", 403, "who are you?")
		a := c.Nodes[1].Want(rig.SecretPath+"v1.0.0.mod", 502, "refuses the mirror's credentials")
		if strings.Contains(a.Body, "verification") {
			t.Errorf("it is taken for a failed check: %s", a.Body)
		}
		_, err := c.Nodes[0].Parts.Fetcher.FetchForPeer(t.Context(), rig.SecretV, artifact.Mod)
		if class, _ := artifact.ErrorClass(err); class != "astray" {
			t.Errorf("another node is told %q: %v", class, err)
		}
	})
}

// The first fetch has no record to compare with. So the files must at least be those of a module,
// and a truncated one is not stored.
func TestPrivateBrokenBodies(t *testing.T) {
	for name, tt := range map[string]struct {
		fault  func(u *mirrortest.Upstream)
		status int
		text   string
	}{
		"a login page as the zip":    {func(u *mirrortest.Upstream) { u.HTML(rig.SecretV, artifact.Zip) }, 502, "not a module zip"},
		"a login page as the go.mod": {func(u *mirrortest.Upstream) { u.HTML(rig.SecretV, artifact.Mod) }, 502, "not a go.mod"},
		"a go.mod without a module line": {func(u *mirrortest.Upstream) {
			u.Tamper(rig.SecretV, artifact.Mod, func([]byte) []byte { return []byte("go 1.26\n") })
		}, 502, "no module line"},
		"the zip of another module": {func(u *mirrortest.Upstream) {
			u.Tamper(rig.SecretV, artifact.Zip, func([]byte) []byte { return mirrortest.HonestZip(rig.HelloV) })
		}, 502, "not a module zip"},
		"a zip that breaks off":    {func(u *mirrortest.Upstream) { u.Truncate(rig.SecretV, artifact.Zip, 50) }, 503, ""},
		"a go.mod that breaks off": {func(u *mirrortest.Upstream) { u.Truncate(rig.SecretV, artifact.Mod, 5) }, 503, ""},
		"a zip that is too short":  {func(u *mirrortest.Upstream) { u.WrongLength(rig.SecretV, artifact.Zip, 5) }, 503, ""},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			c := rig.NewPrivateCluster(t)
			tt.fault(c.Up)
			for _, k := range rig.Kinds {
				c.Nodes[1].Want(rig.SecretPath+"v1.0.0."+k.String(), tt.status, tt.text)
			}
			for _, n := range c.Nodes {
				if !n.Index.Empty() {
					t.Errorf("published at %s: %+v", name, n.Index.State().Manifests)
				}
			}
			if got := c.Nodes[0].Metric("verification_failures_total", gate.FailContent); (got > 0) != (tt.status == 502) {
				t.Errorf("%v failed checks", got)
			}
			c.Up.Heal()
			c.Nodes[1].Want(rig.SecretPath+"v1.0.0.zip", 200, "PK")
		})
	}
}

// Hostile zips are refused as those of public modules are.
func TestPrivateHostileZips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewPrivateRig(t)
		for _, h := range mirrortest.HostileZips(rig.SecretV) {
			g.Up.AddZip(rig.SecretV, h.Zip, mirrortest.HonestMod(rig.SecretV), nil)
			g.Want(rig.SecretPath+"v1.0.0.zip", 502, "not a module zip")
			g.NothingStored()
		}
	})
}

// Without a quorum, no new private artifact is sent or kept, even with passthrough. Two halves of
// a cluster must not serve two contents.
func TestPrivateWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewPrivateCluster(t, rig.Passing)
		c.Set(func() { c.Quorum = false })
		for _, k := range rig.Kinds {
			for _, n := range c.Nodes {
				n.Want(rig.SecretPath+"v1.0.0."+k.String(), 503, "")
				if n.Intents() != 0 {
					t.Error("something is kept")
				}
			}
		}
		c.Nodes[0].UncommittedAnswer(rig.ZipPath, "PK")
		c.Set(func() { c.Quorum, c.Down[1], c.Down[2] = true, true, true })
		c.Nodes[0].Want(rig.SecretPath+"v1.0.0.mod", 503, "too few other nodes have a copy")
		c.Set(func() { clear(c.Down) })
		for _, n := range c.Nodes {
			n.Want(rig.SecretPath+"v1.0.0.mod", 200, "module")
		}
		// The same holds for an info that was missing when the version was published.
		c = rig.NewPrivateCluster(t, rig.Passing)
		c.Up.Status(rig.SecretPath+"v1.0.0.info", 500, "a bug")
		c.Nodes[0].Want(rig.SecretPath+"v1.0.0.zip", 200, "PK")
		c.Up.Heal()
		c.Set(func() { c.Quorum = false })
		if a := c.Nodes[0].Want(rig.SecretPath+"v1.0.0.info", 200, ""); a.Header.Get("Modmirror-Committed") != "" || strings.Contains(a.Body, "Time") || c.Nodes[0].Intents() != 0 {
			t.Errorf("an info without a quorum: %q %v", a.Body, a.Header)
		}
	})
}

// Two nodes get different bytes of one version. The first commit wins, all nodes serve its bytes,
// and the other node raises the alarm with both sums.
func TestPrivateConflict(t *testing.T) {
	for _, how := range []string{"at the same time", "later", "later, and it has not heard"} {
		rig.RunInBubble(t, how, func(t *testing.T) {
			c := rig.NewPrivateCluster(t)
			c.Owner = func(_ module.Version, asker int) int { return asker }
			other := c.Net.NewUpstream()
			other.Add(strings.Replace(rig.Secret, "package secret", "package moved", 1))
			c.Nodes[1].Options = []func(*rig.Setup){rig.Served, func(cf *rig.Setup) { cf.Upstream = c.Net.Proxies(other) }}
			c.Nodes[1].Boot()
			var meet sync.WaitGroup
			meet.Add(2)
			var once [3]sync.Once
			ready := make(chan struct{})
			c.Nodes[1].Step = func(step string) {
				if step == "record" && how != "at the same time" { // node 1 has fetched its own bytes, and has not copied them yet
					ready <- struct{}{}
					<-ready
				}
			}
			c.Set(func() {
				c.Before = func(from int, _ artifact.Publication) {
					once[from].Do(func() {
						if how == "at the same time" {
							meet.Done()
							meet.Wait()
						}
					})
				}
			})
			var got [3]string
			var both sync.WaitGroup
			both.Go(func() { got[1] = c.Nodes[1].Want(rig.SecretPath+"v1.0.0.zip", 200, "PK").Body })
			if how != "at the same time" {
				<-ready
				c.Set(func() { c.Nodes[1].Paused = how != "later" })
				got[0] = c.Nodes[0].Want(rig.SecretPath+"v1.0.0.zip", 200, "PK").Body
				ready <- struct{}{}
				if how != "later" {
					if n := c.Nodes[1].Metric("verification_failures_total", gate.FailConflict); n != 1 {
						t.Errorf("%v conflicts before node 1 applies the commit, want 1", n)
					}
					c.Nodes[1].Resume()
				}
			} else {
				got[0] = c.Nodes[0].Want(rig.SecretPath+"v1.0.0.zip", 200, "PK").Body
			}
			both.Wait()
			got[2] = c.Nodes[2].Want(rig.SecretPath+"v1.0.0.zip", 200, "PK").Body
			if got[0] != got[1] || got[0] != got[2] {
				t.Error("the nodes serve different bytes")
			}
			alarms, text := 0.0, ""
			for _, n := range c.Nodes {
				alarms += n.Metric("verification_failures_total")
				text += strings.Join(n.ErrorsLogged(), "")
			}
			first, _ := c.Up.Sums(rig.SecretV)
			second, _ := other.Sums(rig.SecretV)
			if alarms != 1 || !strings.Contains(text, first) || !strings.Contains(text, second) || !strings.Contains(text, "reason=conflict") {
				t.Errorf("%v alarms, logged %s", alarms, text)
			}
		})
	}
}

// If the source has other bytes after the commit, clients still get the committed ones, even from
// a node that lost its copy.
func TestPrivateMovedTag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewPrivateRig(t, func(c *rig.Setup) { c.HotBytes = 1 })
		zip := g.Want(rig.SecretPath+"v1.0.0.zip", 200, "PK").Body
		man, _ := g.Index.Manifest(t.Context(), rig.SecretV)
		g.Up.Add(strings.Replace(rig.Secret, "package secret", "package moved", 1))
		if g.Want(rig.SecretPath+"v1.0.0.zip", 200, "PK").Body != zip {
			t.Error("other bytes")
		}
		synctest.Wait() // a prefetch may still read the zip
		if err := g.Store.Remove(man.Zip.Digest); err != nil {
			t.Fatal(err)
		}
		g.Want(rig.SecretPath+"v1.0.0.zip", 503, ", this cluster "+man.ZipSum+" (zip)")
		if got := g.Metric("verification_failures_total", gate.FailSum); got != 1 {
			t.Errorf("%v alarms", got)
		}
		if now, _ := g.Index.Manifest(t.Context(), rig.SecretV); now.ZipSum != man.ZipSum || now.Zip != man.Zip {
			t.Errorf("committed: %+v", now)
		}
		g.Up.Add(rig.Secret)
		if g.Want(rig.SecretPath+"v1.0.0.zip", 200, "PK").Body != zip {
			t.Error("other bytes")
		}
	})
}

// After a crash at any step, the version is complete or absent. If it is absent, the source's
// current bytes count.
func TestPrivateKilled(t *testing.T) {
	for _, step := range []string{"download", "record", "check", "store", "publish"} {
		rig.RunInBubble(t, "after "+step, func(t *testing.T) {
			g := rig.NewPrivateRig(t)
			dead, buried := make(chan struct{}), make(chan struct{})
			var once sync.Once
			g.Step = func(s string) {
				if s == step {
					once.Do(func() { close(dead) })
					<-buried
					panic("killed")
				}
			}
			victim := g.Srv
			var wg sync.WaitGroup
			wg.Go(func() {
				if resp, err := g.Net.Get(victim.URL + rig.SecretPath + "v1.0.0.mod"); err == nil {
					resp.Body.Close()
				}
			})
			<-dead
			man, err := g.Index.Manifest(t.Context(), rig.SecretV)
			if step == "publish" && (err != nil || man.Info.IsZero() || man.Mod.IsZero() || man.Zip.IsZero()) || step != "publish" && !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("committed: %+v, %v", man, err)
			}
			before := g.Up.Artifact(rig.SecretV, artifact.Zip)
			g.Up.Add(strings.Replace(rig.Secret, "package secret", "package moved", 1))
			want := g.Up.Artifact(rig.SecretV, artifact.Zip)
			if step == "publish" {
				want = before
			}
			g.Start(rig.Served)
			t.Cleanup(func() { close(buried); wg.Wait() })
			if got := g.Want(rig.SecretPath+"v1.0.0.zip", 200, "PK").Body; got != string(want) {
				t.Error("other bytes")
			}
			if got := g.Metric("verification_failures_total"); got != 0 {
				t.Errorf("%v alarms", got)
			}
		})
	}
}

// Commands that worked before work in an outage of the source: lists, @latest, the version, and
// "no such module" for the packages in it.
func TestPrivateOutage(t *testing.T) {
	for name, outage := range map[string]func(u *mirrortest.Upstream){
		"down":                func(u *mirrortest.Upstream) { u.Down(true) },
		"expired credentials": func(u *mirrortest.Upstream) { u.Status("/", 403, "expired") },
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := rig.NewPrivateRig(t)
			mv := g.Up.Add("corp.example/team/tool@v1.2.0\n-- go.mod --\nmodule corp.example/team/tool\n-- cmd/x/main.go --\npackage main\n")
			asked := func() {
				t.Helper()
				for _, path := range []string{"/corp.example/team/tool/cmd/x/@v/list", "/corp.example/team/tool/cmd/x/@v/v1.2.0.info", "/corp.example/team/tool/cmd/@v/v1.2.0.info",
					"/corp.example/team/@v/v1.2.0.info", "/corp.example/@v/v1.2.0.info"} {
					g.Want(path, 404, "")
				}
				g.Want("/corp.example/team/tool/@v/list", 200, "v1.2.0\n")
				g.Want("/corp.example/team/tool/@latest", 200, "v1.2.0")
				for _, k := range rig.Kinds {
					g.Want("/corp.example/team/tool/@v/v1.2.0."+k.String(), 200, "")
				}
			}
			asked()
			asked()
			g.WantNoModule(true, mv.Path+"/cmd/x", mv.Path+"/cmd", "corp.example/team")

			outage(g.Up)
			g.Start(rig.Served, func(c *rig.Setup) { c.StaleWait = 100 * time.Millisecond })
			asked()
		})
	}
}

// The look-ahead skips private modules, because one go.mod would cost a whole zip. A mirror that
// follows another mirror skips them too.
func TestPrivateNotAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewPrivateRig(t)
		if err := g.Parts.Fetcher.Acquire(t.Context(), rig.SecretV, artifact.Zip); !errors.Is(err, artifact.ErrPolicy) || len(g.Up.Requests()) > 0 {
			t.Errorf("Acquire: %v, after %d requests", err, len(g.Up.Requests()))
		}
		if mayPrefetch(g, rig.SecretV) {
			t.Error("it would be fetched ahead")
		}
	})
}

// A node vouches for new versions of private modules only. Otherwise one node could have the
// others hold any bytes for a public module.
func TestOwnRecordOfPublicModule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewPrivateCluster(t)
		n := c.Nodes[1]
		for _, mv := range []module.Version{rig.SecretV, rig.HelloV} {
			zip := mirrortest.HonestZip(mv)
			man, err := artifact.NewManifest(mv, artifact.NewOwnRecord(mv, mirrortest.ZipSum(zip), artifact.ModSum(mirrortest.HonestMod(mv))))
			if err != nil {
				t.Fatal(err)
			}
			err = n.Admit(t.Context(), man, artifact.Zip, artifact.RefOf(zip), strings.NewReader(string(zip)), rig.Name(0))
			if mv == rig.SecretV && err != nil {
				t.Errorf("%s: %v", mv, err)
			}
			if mv == rig.HelloV && (!errors.Is(err, artifact.ErrUnavailable) || n.Store.Has(artifact.RefOf(zip))) {
				t.Errorf("%s: %v", mv, err)
			}
		}
	})
}

// A node without the entry of a private module does not know which clients may read it.
func TestPrivateWithoutEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewPrivateRig(t)
		g.Want(rig.SecretPath+"v1.0.0.zip", 200, "PK")
		g.Want(rig.SecretPath+"list", 200, "v1.0.0")
		g.Up.Status("/corp.example/", 404, "no such module") // as a public upstream says
		g.Start()
		for _, down := range []bool{false, true} {
			g.Up.Down(down)
			for _, file := range []string{"list", "v1.0.0.info", "v1.0.0.mod", "v1.0.0.zip", "main.info"} {
				if a, other := g.Request(rig.SecretPath+file), g.Request("/corp.example/team/another/@v/"+file); a.Status == 200 || a.Status != other.Status && a.Status != 404 {
					t.Errorf("upstream down: %v, %s: %d %s, and of a module that does not exist %d", down, file, a.Status, a.Body, other.Status)
				}
			}
		}
		g.Up.Heal()
		g.Start(func(c *rig.Setup) {
			l, err := private.New(private.Entry{Match: "corp.example", Public: true})
			if err != nil {
				t.Fatal(err)
			}
			c.Private = l
		})
		g.Want(rig.SecretPath+"v1.0.0.zip", 200, "PK")
	})
}

// A node without the entry of a private module does not ask the upstream to repair its zip.
func TestPrivateWithoutEntryAsksNoUpstream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 1, rig.Served, func(cf *rig.Setup) { cf.Peers, cf.Proofs = nil, nil })
		c.Up.Add(rig.Secret)
		n := c.Nodes[0]
		n.Want(rig.SecretPath+"v1.0.0.zip", 200, "PK")
		now := time.Now()
		if err := n.Index.PublishListing(t.Context(), artifact.Listing{Path: rig.SecretV.Path, Listed: now, LatestAt: now}); err != nil {
			t.Fatal(err)
		}
		n.Options = n.Options[1:]
		n.Boot()
		c.Up.Reset()
		man, err := n.Index.Manifest(t.Context(), rig.SecretV)
		if err != nil {
			t.Fatal(err)
		}
		defer n.Scrubbing()()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 })
		n.Spoil("remove", man.Zip)
		if h := n.ScrubAll().Health; h.Unhealed != 1 || !strings.Contains(h.List[0].Error, "give all nodes the same entries") {
			t.Errorf("health: %+v", h)
		}
		if asked := c.Up.Requests(); len(asked) > 0 {
			t.Errorf("the upstream was asked: %+v", asked)
		}
	})
}

// The catalog has the list of a private module only together with a version. That version tells a
// node without the entry that the module is private.
func TestPrivateListWithoutVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewPrivateRig(t)
		latest := "/corp.example/team/secret/@latest"
		ask := func() {
			g.Want(rig.SecretPath+"list", 200, "v1.0.0")
			g.Want(latest, 200, "v1.0.0")
		}
		ask()
		if l, err := g.Index.Listing(t.Context(), rig.SecretV.Path); !artifact.IsAbsent(err) {
			t.Errorf("the catalog has %+v, %v", l, err)
		}
		g.Want(rig.SecretPath+"v1.0.0.zip", 200, "PK")
		g.Start(rig.Served)
		ask()
		if l, err := g.Index.Listing(t.Context(), rig.SecretV.Path); err != nil || len(l.Versions) != 1 || len(l.Latest) == 0 {
			t.Errorf("the catalog has %+v, %v", l, err)
		}
		g.Up.Down(true)
		g.Start()
		for _, path := range []string{rig.SecretPath + "list", latest} {
			if a := g.Request(path); a.Status == 200 {
				t.Errorf("%s without the entry: %s", path, a.Body)
			}
		}
	})
}

// Modules that became public keep their entry, as a public one. Stored versions stay, on all
// nodes, and a checksum database vouches for new ones.
func TestPrivateBecomesPublic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewPrivateCluster(t)
		zip := c.Nodes[0].Want(rig.SecretPath+"v1.0.0.zip", 200, "PK").Body
		next := c.Up.Add(strings.Replace(rig.Secret, "v1.0.0", "v1.1.0", 1))
		zipSum, modSum := c.Up.Sums(next)
		c.Sums.Set(next, zipSum, modSum)
		for _, n := range c.Nodes {
			n.Options = []func(*rig.Setup){func(cf *rig.Setup) {
				l, err := private.New(private.Entry{Match: "corp.example/team", Public: true})
				if err != nil {
					t.Fatal(err)
				}
				cf.Private = l
			}}
			n.Boot()
		}
		man, err := c.Nodes[2].Index.Manifest(t.Context(), rig.SecretV)
		if err != nil {
			t.Fatal(err)
		}
		c.Nodes[2].Lose(man.Zip)
		for _, n := range c.Nodes {
			if n.Want(rig.SecretPath+"v1.0.0.zip", 200, "PK").Body != zip {
				t.Error("other bytes")
			}
			n.Want(rig.SecretPath+"v1.0.0.mod", 200, "module")
			n.Want(rig.SecretPath+"v1.1.0.zip", 200, "PK")
			n.Want(rig.SecretPath+"list", 200, "v1.0.0\nv1.1.0\n")
		}
		if man, err := c.Nodes[2].Index.Manifest(t.Context(), next); err != nil || man.Record.Database != "sum.example" {
			t.Errorf("the record of the new version is of %q, %v", man.Record.Database, err)
		}
	})
}
