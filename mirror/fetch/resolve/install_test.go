package resolve_test

import (
	"context"
	"fmt"
	"io/fs"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
)

const tool = "example.com/tool@v1.0.0\n-- go.mod --\nmodule example.com/tool\n-- cmd/x/x.go --\npackage main\n-- api/api.go --\npackage api\n"

// newToolRig is a rig whose upstream also has tool.
func newToolRig(t *testing.T, options ...func(*rig.Setup)) *rig.Rig {
	g := rig.New(t, options...)
	g.Add(tool)
	return g
}

// install sends the requests of "go install example.com/tool/cmd/x@v1.0.0": for all paths at once,
// then for the module.
func install(g *rig.Rig) {
	g.T.Helper()
	g.Want("/example.com/tool/cmd/x/@v/v1.0.0.info", 404, "")
	g.Want("/example.com/tool/cmd/@v/v1.0.0.info", 404, "")
	g.Want("/example.com/@v/v1.0.0.info", 404, "")
	for _, part := range []string{"info", "mod", "zip"} {
		g.Want("/example.com/tool/@v/v1.0.0."+part, 200, "")
	}
}

// The 404s that a command for a held module needs survive an outage and a restart.
func TestNoModuleInOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newToolRig(t)
		g.Add("example.com/tool/api@v1.0.0\n-- go.mod --\nmodule example.com/tool/api\n")
		install(g)
		g.WantNoModule(true, "example.com/tool/cmd/x", "example.com/tool/cmd", "example.com")
		g.Outage()
		for range 2 { // the second time after a restart
			g.Start()
			install(g)
			g.Want("/example.com/tool/cmd/x/@v/list", 404, "when it was last queried")
			g.Want("/example.com/tool/cmd/x/@latest", 404, "when it was last queried")
			g.Want("/cached-only/example.com/tool/cmd/x/@v/list", 404, "")
			// The upstream never denied these paths, and one of them exists.
			g.Want("/example.com/tool/api/@v/v1.0.0.info", 503, "")
			g.Want("/example.com/tool/api/@v/list", 503, "")
			g.Want("/example.com/tool/cmd/x/@v/v1.1.0.info", 503, "")
		}
	})
}

// The first outage may begin before the catalog has these 404s.
func TestNoModuleFromMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newToolRig(t, func(c *rig.Setup) { c.NegativeTTL = time.Millisecond })
		g.Index.Edit(func(s *fetchtest.IndexState) {
			s.Publishing = func(artifact.Listing) error { return artifact.ErrNoQuorum }
		})
		install(g)
		g.Outage()
		time.Sleep(2 * time.Millisecond) // wait for the TTL to expire
		install(g)
		g.Want("/example.com/tool/cmd/x/@v/v1.1.0.info", 503, "")
	})
}

// A new module at such a path is served as soon as the upstream has it. An outage does not hide it
// again.
func TestNoModuleUntilThereIsOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, first := range []string{"@v/list", "@v/v1.0.0.info"} {
			g := newToolRig(t, func(c *rig.Setup) { c.NegativeTTL, c.ListTTL = time.Millisecond, time.Millisecond })
			install(g)
			g.WantNoModule(true, "example.com/tool/cmd/x")

			g.Add("example.com/tool/cmd/x@v1.0.0\n-- go.mod --\nmodule example.com/tool/cmd/x\n")
			time.Sleep(2 * time.Millisecond) // wait for the TTL to expire
			g.Want("/example.com/tool/cmd/x/"+first, 200, "v1.0.0")
			g.WantNoModule(false, "example.com/tool/cmd/x")
			g.Outage()
			time.Sleep(2 * time.Millisecond) // the new responses expire, too
			g.Want("/example.com/tool/cmd/x/@v/list", 200, "v1.0.0")
			for range 2 {
				if a := g.Request("/example.com/tool/cmd/x/@v/v1.0.0.info"); a.Status == 404 {
					t.Errorf("after %s: %d %q", first, a.Status, a.Body)
				}
				g.Start()
			}
		}
	})
}

// With expired credentials for the upstream, held versions work as in an outage. Other versions
// stay refused.
func TestNoModuleWhileUpstreamRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newToolRig(t)
		install(g)
		g.WantNoModule(true, "example.com/tool/cmd/x", "example.com/tool/cmd", "example.com")
		g.Up.Status("/", 403, "")
		g.Start()
		install(g)
		g.Want("/example.com/tool/cmd/x/@v/list", 404, "when it was last queried")
		g.Want("/example.com/tool/api/@v/v1.0.0.info", 403, "")
		g.Want("/example.com/tool/cmd/x/@v/v1.1.0.info", 403, "")
	})
}

// Random names leave nothing in the catalog, and do not keep useful ones out.
func TestRandomNamesAreNotKept(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	synctest.Test(t, func(t *testing.T) {
		g := newToolRig(t)
		install(g)
		g.WantNoModule(true, "example.com/tool/cmd/x", "example.com/tool/cmd", "example.com")
		for i := range 16384 {
			for _, path := range []string{"example.com/x%d", "example.com/tool/x%d", "example.com/tool/cmd/x%d", "x%d.example.com/a"} {
				hearAbsent(g, module.Version{Path: fmt.Sprintf(path, i), Version: "v1.0.0"})
			}
			hearAbsent(g, module.Version{Path: "example.com/tool/cmd", Version: fmt.Sprintf("v1.0.%d", i+1)})
		}
		synctest.Wait()
		g.Want("/example.com/tool/api/@v/v1.0.0.info", 404, "")
		g.WantNoModule(true, "example.com/tool/api")
		if s := g.Index.State(); len(s.Listings) != 4 || s.Publishes > 8 {
			t.Errorf("%d listings are kept, after %d commands", len(s.Listings), s.Publishes)
		}
	})
}

// If the upstream hangs, the first client waits for it. The next ones get the stored 404 at once.
func TestNoModuleWhileUpstreamHangs(t *testing.T) {
	const packageInfo = "/example.com/tool/cmd/x/@v/v1.0.0.info"

	rig.RunHealthTest(t, "no response", "https://a.example", func(t *testing.T, b *rig.HealthBench) {
		b.Rig.Add(tool)
		b.WantStatus(packageInfo, 404)
		for _, part := range []string{"info", "mod", "zip"} {
			b.WantStatus("/example.com/tool/@v/v1.0.0."+part, 200)
		}
		time.Sleep(time.Hour) // on the fake clock, so that cached responses expire

		b.SetFaults(rig.SourceFault{Delay: rig.Forever})
		start := time.Now()
		b.WantStatus(packageInfo, 404)
		if took := time.Since(start); took == 0 || took > 20*time.Second {
			t.Errorf("the first request took %v, want a wait of at most 20s", took)
		}

		start = time.Now()
		for range 9 {
			b.WantStatus(packageInfo, 404)
		}
		if took := time.Since(start); took != 0 {
			t.Errorf("the next requests took %v, want no wait", took)
		}
	})
}

// An upstream that answers other questions is slow, not down: it may be fetching a module that was
// published a moment ago.
func TestNewModuleOfSlowUpstream(t *testing.T) {
	const dir = "/example.com/tool/cmd/x/@v/"

	for _, file := range []string{"list", "v1.0.0.info"} {
		rig.RunHealthTest(t, file, "https://a.example", func(t *testing.T, b *rig.HealthBench) {
			b.Rig.Add(tool)
			b.WantStatus(dir+"v1.0.0.info", 404)
			for _, part := range []string{"info", "mod", "zip"} {
				b.WantStatus("/example.com/tool/@v/v1.0.0."+part, 200)
			}
			time.Sleep(time.Hour) // on the fake clock, so that cached responses expire
			if l, err := b.Parts.Resolver.Index.Listing(t.Context(), "example.com/tool/cmd/x"); !rig.IsNoModule(l) {
				t.Fatalf("Listing() = %+v, %v, want the stored 404", l, err)
			}

			b.Release("tool/cmd/x", "v1.0.0")
			b.SetFaults(rig.SourceFault{Match: dir, Delay: 2 * b.Parts.Resolver.Settings().StaleWait})
			var client sync.WaitGroup
			client.Go(func() { b.WantStatus(dir+file, 200) })
			synctest.Wait()

			b.WantStatus("/example.com/hello/@v/list", 200)
			client.Wait()
		})
	}
}

// A held version has an info, even if the upstream has deleted it.
func TestInfoOfHeldVersion(t *testing.T) {
	pseudo := module.Version{Path: "example.com/hello", Version: "v1.0.1-0.20240102030405-abcdef012345"}
	for name, fault := range map[string]func(g *rig.Rig){
		"outage":  (*rig.Rig).Outage,
		"deleted": func(g *rig.Rig) { g.Up.DeleteVersion(rig.HelloV); g.Up.DeleteVersion(pseudo) },
		"refused": func(g *rig.Rig) { g.Up.Status(rig.HelloPath, 403, "no") },
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			g := rig.New(t, rig.NoLookAhead)
			g.Add(pseudo.String() + "\n-- go.mod --\nmodule example.com/hello\n")
			for _, v := range []string{rig.HelloV.Version, pseudo.Version} {
				g.Want(rig.HelloPath+v+".mod", 200, "")
				g.Want(rig.HelloPath+v+".zip", 200, "")
			}
			g.Add("example.com/hello@v1.1.0\n-- go.mod --\nmodule example.com/hello\n")
			g.Want(rig.HelloPath+"v1.1.0.mod", 200, "")
			fault(g)
			a := g.Want(rig.HelloPath+"v1.0.0.info", 200, "")
			b := g.Want(rig.HelloPath+pseudo.Version+".info", 200, "")
			if a.Body != `{"Version":"v1.0.0"}` || b.Body != `{"Version":"`+pseudo.Version+`","Time":"2024-01-02T03:04:05Z"}` || a.Header.Get("Etag") != "" {
				t.Errorf("infos %q and %q, %v", a.Body, b.Body, a.Header)
			}
			if name == "deleted" {
				g.Up.DeleteVersion(module.Version{Path: "example.com/hello", Version: "v1.1.0"})
				g.Want(rig.HelloPath+"v1.1.0.info", 404, "")
			}
			if name == "outage" {
				g.Want(rig.HelloPath+"v1.1.0.info", 200, `{"Version":"v1.1.0"}`) // the go.mod of this version is stored
				g.Want(rig.HelloPath+"v1.2.0.info", 503, "")
				g.Up.Heal()
			}
		})
	}
}

// A cached-only request does not ask the upstream, so its substitute info is no sign of an outage.
func TestInfoAfterCachedOnlyRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Want(rig.HelloPath+"v1.0.0.mod", 200, "")
		g.Want(rig.HelloPath+"v1.0.0.zip", 200, "")
		g.Want("/cached-only"+rig.HelloPath+"v1.0.0.info", 200, `{"Version":"v1.0.0"}`)
		g.Want(rig.HelloPath+"v1.0.0.info", 200, `"Time"`)
	})
}

// An offline mirror offers a toolchain of which only the zip is stored: the go command fetches no
// other file of it.
func TestToolchainsOffline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		toolchain, other := g.Up.AddToolchain("go1.99.0"), g.Up.AddToolchain("go1.98.0")
		for _, m := range []module.Version{toolchain, other} {
			zip, mod := g.Up.Sums(m)
			g.Sums.Set(m, zip, mod)
		}
		at := "/" + toolchain.Path + "/@v/"
		g.Want(at+toolchain.Version+".zip", 200, "")
		g.Want(at+other.Version+".zip", 200, "")
		g.Want(at+other.Version+".mod", 200, "")
		g.Start(func(c *rig.Setup) { c.Upstream, c.Checksums = nil, nil })
		g.Want(at+"list", 200, other.Version+"\n"+toolchain.Version+"\n")
		g.Want(at+toolchain.Version+".info", 200, toolchain.Version)
	})
}

// The go command asks for v2.0.0 of a module without a go.mod, and means v2.0.0+incompatible.
func TestIncompatibleInOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Add("example.com/old@v2.0.0+incompatible\n-- cmd/x/x.go --\npackage main\n")
		g.Up.Alias("example.com/old", "v2.0.0", "v2.0.0+incompatible")
		g.Want("/example.com/old/cmd/x/@v/v2.0.0.info", 404, "")
		g.Want("/example.com/old/@v/v2.0.0.info", 200, "incompatible")
		for _, part := range []string{"info", "mod", "zip"} {
			g.Want("/example.com/old/@v/v2.0.0+incompatible."+part, 200, "")
		}
		g.WantNoModule(true, "example.com/old/cmd/x")
		g.Outage()
		g.Start()
		g.Want("/example.com/old/cmd/x/@v/v2.0.0.info", 404, "")
		g.Want("/example.com/old/@v/v2.0.0.info", 200, `"Version":"v2.0.0+incompatible"`)
		g.Want("/example.com/old/@v/main.info", 503, "")
	})
}

// A commit does not change, so a command that names one works in an outage, too.
func TestCommitInOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hash = "abcdef0123456789abcdef0123456789abcdef01"
		for name, silence := range map[string]func(*rig.Rig){
			"outage":  func(g *rig.Rig) { g.Outage(); g.Start() },
			"offline": func(g *rig.Rig) { g.Start(func(c *rig.Setup) { c.Upstream, c.Checksums = nil, nil }) },
		} {
			g := rig.New(t)
			const version, other = "v0.0.0-20240102030405-abcdef012345", "v0.0.0-20240102030405-abcdef999999"
			for _, v := range []string{version, other} {
				g.Add("example.com/p@" + v + "\n-- go.mod --\nmodule example.com/p\n-- cmd/x/x.go --\npackage main\n")
				g.Want("/example.com/p/@v/"+v+".mod", 200, "")
				g.Want("/example.com/p/@v/"+v+".zip", 200, "")
			}
			g.Want("/example.com/p/cmd/x/@v/"+hash+".info", 404, "")
			g.WantNoModule(true, "example.com/p/cmd/x")
			silence(g)
			for _, commit := range []string{hash, hash[:12], hash[:8]} {
				g.Want("/example.com/p/cmd/x/@v/"+commit+".info", 404, "")
				g.Want("/example.com/p/@v/"+commit+".info", 200, `{"Version":"`+version+`"`)
			}
			for _, unknown := range []string{"abcdef0", "abcdef0123450000000000000000000000000000"[:6], "main", "1234567"} {
				if a := g.Request("/example.com/p/@v/" + unknown + ".info"); (a.Status == 200) != (unknown == "abcdef0") {
					t.Errorf("%s: %s = %d %s", name, unknown, a.Status, a.Body)
				}
			}
		}
	})
}

// hearAbsent tells the resolver that the upstream has no info of mv.
func hearAbsent(g *rig.Rig, mv module.Version) {
	_, _ = g.Parts.Resolver.DownloadOrRepeat(g.T.Context(), artifact.Request{Module: mv},
		func(context.Context) error { return fs.ErrNotExist })
}
