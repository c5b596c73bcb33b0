package mirror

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
)

const tool = "example.com/tool@v1.0.0\n-- go.mod --\nmodule example.com/tool\n-- cmd/x/x.go --\npackage main\n-- api/api.go --\npackage api\n"

// newToolRig is a rig whose upstream also has tool.
func newToolRig(t *testing.T, options ...func(*setup)) *rig {
	g := newRig(t, options...)
	g.add(tool)
	return g
}

// install sends the requests of "go install example.com/tool/cmd/x@v1.0.0": for all paths at once,
// then for the module.
func (g *rig) install() {
	g.t.Helper()
	g.want("/example.com/tool/cmd/x/@v/v1.0.0.info", 404, "")
	g.want("/example.com/tool/cmd/@v/v1.0.0.info", 404, "")
	g.want("/example.com/@v/v1.0.0.info", 404, "")
	for _, part := range []string{"info", "mod", "zip"} {
		g.want("/example.com/tool/@v/v1.0.0."+part, 200, "")
	}
}

// wantNoModule checks whether the catalog says that there is no module at each path, after the
// background work has ended.
func (g *rig) wantNoModule(want bool, paths ...string) {
	g.t.Helper()
	synctest.Wait()
	for _, path := range paths {
		l, err := g.index.Listing(g.t.Context(), path)
		if got := err == nil && isNoModule(l); got != want {
			g.t.Fatalf("the catalog says that %s is no module: %v, want %v; it has %+v, %v", path, got, want, l, err)
		}
	}
}

// outage takes the upstream and the checksum database down.
func (g *rig) outage() {
	g.up.Down(true)
	g.sums.Fail(artifact.ErrUnavailable)
}

// The 404s that a command for a held module needs survive an outage and a restart.
func TestNoModuleInOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newToolRig(t)
		g.add("example.com/tool/api@v1.0.0\n-- go.mod --\nmodule example.com/tool/api\n")
		g.install()
		g.wantNoModule(true, "example.com/tool/cmd/x", "example.com/tool/cmd", "example.com")
		g.outage()
		for range 2 { // the second time after a restart
			g.start()
			g.install()
			g.want("/example.com/tool/cmd/x/@v/list", 404, "when it was last queried")
			g.want("/example.com/tool/cmd/x/@latest", 404, "when it was last queried")
			g.want("/cached-only/example.com/tool/cmd/x/@v/list", 404, "")
			// The upstream never denied these paths, and one of them exists.
			g.want("/example.com/tool/api/@v/v1.0.0.info", 503, "")
			g.want("/example.com/tool/api/@v/list", 503, "")
			g.want("/example.com/tool/cmd/x/@v/v1.1.0.info", 503, "")
		}
	})
}

// The first outage may begin before the catalog has these 404s.
func TestNoModuleFromMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newToolRig(t, func(c *setup) { c.NegativeTTL = time.Millisecond })
		g.index.Edit(func(s *fetchtest.IndexState) {
			s.Publishing = func(artifact.Listing) error { return artifact.ErrNoQuorum }
		})
		g.install()
		g.outage()
		time.Sleep(2 * time.Millisecond) // wait for the TTL to expire
		g.install()
		g.want("/example.com/tool/cmd/x/@v/v1.1.0.info", 503, "")
	})
}

// A new module at such a path is served as soon as the upstream has it. An outage does not hide it
// again.
func TestNoModuleUntilThereIsOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, first := range []string{"@v/list", "@v/v1.0.0.info"} {
			g := newToolRig(t, func(c *setup) { c.NegativeTTL, c.ListTTL = time.Millisecond, time.Millisecond })
			g.install()
			g.wantNoModule(true, "example.com/tool/cmd/x")

			g.add("example.com/tool/cmd/x@v1.0.0\n-- go.mod --\nmodule example.com/tool/cmd/x\n")
			time.Sleep(2 * time.Millisecond) // wait for the TTL to expire
			g.want("/example.com/tool/cmd/x/"+first, 200, "v1.0.0")
			g.wantNoModule(false, "example.com/tool/cmd/x")
			g.outage()
			time.Sleep(2 * time.Millisecond) // the new responses expire, too
			g.want("/example.com/tool/cmd/x/@v/list", 200, "v1.0.0")
			for range 2 {
				if a := g.get("/example.com/tool/cmd/x/@v/v1.0.0.info"); a.status == 404 {
					t.Errorf("after %s: %d %q", first, a.status, a.body)
				}
				g.start()
			}
		}
	})
}

// With expired credentials for the upstream, held versions work as in an outage. Other versions
// stay refused.
func TestNoModuleWhileUpstreamRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newToolRig(t)
		g.install()
		g.wantNoModule(true, "example.com/tool/cmd/x", "example.com/tool/cmd", "example.com")
		g.up.Status("/", 403, "")
		g.start()
		g.install()
		g.want("/example.com/tool/cmd/x/@v/list", 404, "when it was last queried")
		g.want("/example.com/tool/api/@v/v1.0.0.info", 403, "")
		g.want("/example.com/tool/cmd/x/@v/v1.1.0.info", 403, "")
	})
}

// Random names leave nothing in the catalog, and do not keep useful ones out.
func TestRandomNamesAreNotKept(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	synctest.Test(t, func(t *testing.T) {
		g := newToolRig(t)
		g.install()
		g.wantNoModule(true, "example.com/tool/cmd/x", "example.com/tool/cmd", "example.com")
		for i := range 16384 {
			for _, path := range []string{"example.com/x%d", "example.com/tool/x%d", "example.com/tool/cmd/x%d", "x%d.example.com/a"} {
				g.hearAbsent(module.Version{Path: fmt.Sprintf(path, i), Version: "v1.0.0"})
			}
			g.hearAbsent(module.Version{Path: "example.com/tool/cmd", Version: fmt.Sprintf("v1.0.%d", i+1)})
		}
		synctest.Wait()
		g.want("/example.com/tool/api/@v/v1.0.0.info", 404, "")
		g.wantNoModule(true, "example.com/tool/api")
		if s := g.index.State(); len(s.Listings) != 4 || s.Publishes > 8 {
			t.Errorf("%d listings are kept, after %d commands", len(s.Listings), s.Publishes)
		}
	})
}

// If the upstream hangs, the first client waits for it. The next ones get the stored 404 at once.
func TestNoModuleWhileUpstreamHangs(t *testing.T) {
	const packageInfo = "/example.com/tool/cmd/x/@v/v1.0.0.info"

	runHealthTest(t, "no response", "https://a.example", func(t *testing.T, b *healthBench) {
		b.rig.add(tool)
		b.wantStatus(packageInfo, 404)
		for _, part := range []string{"info", "mod", "zip"} {
			b.wantStatus("/example.com/tool/@v/v1.0.0."+part, 200)
		}
		time.Sleep(time.Hour) // on the fake clock, so that cached responses expire

		b.setFaults(sourceFault{delay: forever})
		start := time.Now()
		b.wantStatus(packageInfo, 404)
		if took := time.Since(start); took == 0 || took > 20*time.Second {
			t.Errorf("the first request took %v, want a wait of at most 20s", took)
		}

		start = time.Now()
		for range 9 {
			b.wantStatus(packageInfo, 404)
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
		runHealthTest(t, file, "https://a.example", func(t *testing.T, b *healthBench) {
			b.rig.add(tool)
			b.wantStatus(dir+"v1.0.0.info", 404)
			for _, part := range []string{"info", "mod", "zip"} {
				b.wantStatus("/example.com/tool/@v/v1.0.0."+part, 200)
			}
			time.Sleep(time.Hour) // on the fake clock, so that cached responses expire
			if l, err := b.parts.Resolver.Index.Listing(t.Context(), "example.com/tool/cmd/x"); !isNoModule(l) {
				t.Fatalf("Listing() = %+v, %v, want the stored 404", l, err)
			}

			b.release("tool/cmd/x", "v1.0.0")
			b.setFaults(sourceFault{match: dir, delay: 2 * b.parts.Resolver.Settings().StaleWait})
			var client sync.WaitGroup
			client.Go(func() { b.wantStatus(dir+file, 200) })
			synctest.Wait()

			b.wantStatus("/example.com/hello/@v/list", 200)
			client.Wait()
		})
	}
}

// A held version has an info, even if the upstream has deleted it.
func TestInfoOfHeldVersion(t *testing.T) {
	pseudo := module.Version{Path: "example.com/hello", Version: "v1.0.1-0.20240102030405-abcdef012345"}
	for name, fault := range map[string]func(g *rig){
		"outage":  (*rig).outage,
		"deleted": func(g *rig) { g.up.DeleteVersion(helloV); g.up.DeleteVersion(pseudo) },
		"refused": func(g *rig) { g.up.Status(helloPath, 403, "no") },
	} {
		runInBubble(t, name, func(t *testing.T) {
			g := newRig(t, noLookAhead)
			g.add(pseudo.String() + "\n-- go.mod --\nmodule example.com/hello\n")
			for _, v := range []string{helloV.Version, pseudo.Version} {
				g.want(helloPath+v+".mod", 200, "")
				g.want(helloPath+v+".zip", 200, "")
			}
			g.add("example.com/hello@v1.1.0\n-- go.mod --\nmodule example.com/hello\n")
			g.want(helloPath+"v1.1.0.mod", 200, "")
			fault(g)
			a := g.want(helloPath+"v1.0.0.info", 200, "")
			b := g.want(helloPath+pseudo.Version+".info", 200, "")
			if a.body != `{"Version":"v1.0.0"}` || b.body != `{"Version":"`+pseudo.Version+`","Time":"2024-01-02T03:04:05Z"}` || a.header.Get("Etag") != "" {
				t.Errorf("infos %q and %q, %v", a.body, b.body, a.header)
			}
			if name == "deleted" {
				g.up.DeleteVersion(module.Version{Path: "example.com/hello", Version: "v1.1.0"})
				g.want(helloPath+"v1.1.0.info", 404, "")
			}
			if name == "outage" {
				g.want(helloPath+"v1.1.0.info", 200, `{"Version":"v1.1.0"}`) // the go.mod of this version is stored
				g.want(helloPath+"v1.2.0.info", 503, "")
				g.up.Heal()
			}
		})
	}
}

// A cached-only request does not ask the upstream, so its substitute info is no sign of an outage.
func TestInfoAfterCachedOnlyRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.want(helloPath+"v1.0.0.mod", 200, "")
		g.want(helloPath+"v1.0.0.zip", 200, "")
		g.want("/cached-only"+helloPath+"v1.0.0.info", 200, `{"Version":"v1.0.0"}`)
		g.want(helloPath+"v1.0.0.info", 200, `"Time"`)
	})
}

// An offline mirror offers a toolchain of which only the zip is stored: the go command fetches no
// other file of it.
func TestToolchainsOffline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		toolchain, other := g.up.AddToolchain("go1.99.0"), g.up.AddToolchain("go1.98.0")
		for _, m := range []module.Version{toolchain, other} {
			zip, mod := g.up.Sums(m)
			g.sums.Set(m, zip, mod)
		}
		at := "/" + toolchain.Path + "/@v/"
		g.want(at+toolchain.Version+".zip", 200, "")
		g.want(at+other.Version+".zip", 200, "")
		g.want(at+other.Version+".mod", 200, "")
		g.start(func(c *setup) { c.Upstream, c.Checksums = nil, nil })
		g.want(at+"list", 200, other.Version+"\n"+toolchain.Version+"\n")
		g.want(at+toolchain.Version+".info", 200, toolchain.Version)
	})
}

// The go command asks for v2.0.0 of a module without a go.mod, and means v2.0.0+incompatible.
func TestIncompatibleInOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.add("example.com/old@v2.0.0+incompatible\n-- cmd/x/x.go --\npackage main\n")
		g.up.Alias("example.com/old", "v2.0.0", "v2.0.0+incompatible")
		g.want("/example.com/old/cmd/x/@v/v2.0.0.info", 404, "")
		g.want("/example.com/old/@v/v2.0.0.info", 200, "incompatible")
		for _, part := range []string{"info", "mod", "zip"} {
			g.want("/example.com/old/@v/v2.0.0+incompatible."+part, 200, "")
		}
		g.wantNoModule(true, "example.com/old/cmd/x")
		g.outage()
		g.start()
		g.want("/example.com/old/cmd/x/@v/v2.0.0.info", 404, "")
		g.want("/example.com/old/@v/v2.0.0.info", 200, `"Version":"v2.0.0+incompatible"`)
		g.want("/example.com/old/@v/main.info", 503, "")
	})
}

// A commit does not change, so a command that names one works in an outage, too.
func TestCommitInOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hash = "abcdef0123456789abcdef0123456789abcdef01"
		for name, silence := range map[string]func(*rig){
			"outage":  func(g *rig) { g.outage(); g.start() },
			"offline": func(g *rig) { g.start(func(c *setup) { c.Upstream, c.Checksums = nil, nil }) },
		} {
			g := newRig(t)
			const version, other = "v0.0.0-20240102030405-abcdef012345", "v0.0.0-20240102030405-abcdef999999"
			for _, v := range []string{version, other} {
				g.add("example.com/p@" + v + "\n-- go.mod --\nmodule example.com/p\n-- cmd/x/x.go --\npackage main\n")
				g.want("/example.com/p/@v/"+v+".mod", 200, "")
				g.want("/example.com/p/@v/"+v+".zip", 200, "")
			}
			g.want("/example.com/p/cmd/x/@v/"+hash+".info", 404, "")
			g.wantNoModule(true, "example.com/p/cmd/x")
			silence(g)
			for _, commit := range []string{hash, hash[:12], hash[:8]} {
				g.want("/example.com/p/cmd/x/@v/"+commit+".info", 404, "")
				g.want("/example.com/p/@v/"+commit+".info", 200, `{"Version":"`+version+`"`)
			}
			for _, unknown := range []string{"abcdef0", "abcdef0123450000000000000000000000000000"[:6], "main", "1234567"} {
				if a := g.get("/example.com/p/@v/" + unknown + ".info"); (a.status == 200) != (unknown == "abcdef0") {
					t.Errorf("%s: %s = %d %s", name, unknown, a.status, a.body)
				}
			}
		}
	})
}

// isNoModule reports whether l says that the upstream has no such module.
func isNoModule(l artifact.Listing) bool {
	return !l.Listed.IsZero() && !l.LatestAt.IsZero() && len(l.Versions) == 0 && l.Latest == nil
}

// hearAbsent tells the resolver that the upstream has no info of mv.
func (g *rig) hearAbsent(mv module.Version) {
	_, _ = g.resolver.DownloadOrRepeat(g.t.Context(), artifact.Request{Module: mv},
		func(context.Context) error { return fs.ErrNotExist })
}
