package mirror

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/store/gate"
)

const libPath, weekHold = "/example.com/lib/", `rules: [{hold: "*", for: 7d}]`

var policyStart = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// ruled is a mirror with a policy, and the catalog of that policy.
type ruled struct {
	*rig
	enforcer  *policy.Enforcer
	policy    atomic.Pointer[artifact.Policy]
	old       atomic.Int64  // number of records that are a year old; the others entered at policyStart
	days      atomic.Int64  // since policyStart
	malicious atomic.Uint64 // 1: the feed names every version
	dropped   atomic.Int64  // 1: every zip was dropped once
}

func newRuled(t *testing.T, options ...func(*setup)) *ruled {
	g := &ruled{}
	g.policy.Store(&artifact.Policy{})
	e := &policy.Enforcer{Catalog: g, SetFeeds: func([]string) {}, FeedChanges: g.malicious.Load}
	g.enforcer = e
	e.Now = func() time.Time { return policyStart.AddDate(0, 0, int(g.days.Load())) }
	e.Match = func(_, _, _ string) []*advisory.Advisory {
		return []*advisory.Advisory{{ID: "MAL-1", Malicious: true}}[:g.malicious.Load()]
	}
	g.rig = newRig(t, append([]func(*setup){func(c *setup) { c.Policy, c.NoLookAhead, c.StaleWait = e, true, time.Minute }}, options...)...)
	return g
}

func (g *ruled) Epoch() uint64 { return uint64(g.policy.Load().Version) }

func (g *ruled) Policy(context.Context, int64) (artifact.Policy, error) { return *g.policy.Load(), nil }

func (g *ruled) DatedHead(_ context.Context, _ string, id int64) (int64, time.Time, error) {
	if id < g.old.Load() {
		return id + 1, policyStart.AddDate(-1, 0, 0), nil
	}
	return id + 1, policyStart, nil
}

func (g *ruled) ActualTime(_ context.Context, _, now time.Time) (time.Time, error) { return now, nil }

func (g *ruled) LastDrop(context.Context, module.Version) (int64, bool, error) {
	return g.dropped.Load(), false, nil
}

func (g *ruled) apply(text string) {
	g.t.Helper()
	rules, err := policy.Parse([]byte(text))
	if err != nil {
		g.t.Fatal(err)
	}
	p := artifact.Policy{Version: g.policy.Load().Version + 1, Text: text}
	for range rules.Keys() {
		p.Rules = append(p.Rules, artifact.RuleStart{Since: policyStart})
	}
	g.policy.Store(&p)
}

func (g *ruled) lib(version string, lines ...string) module.Version {
	return g.add("example.com/lib@" + version + "\n-- go.mod --\nmodule example.com/lib\n" + strings.Join(lines, "\n"))
}

// age makes all records so far old.
func (g *ruled) age() { g.old.Store(int64(len(g.up.Versions()))) }

func (g *ruled) lists(base, want string) {
	g.t.Helper()
	if got := strings.Join(strings.Fields(g.want(base+"@v/list", 200, "").body), " "); got != want {
		g.t.Errorf("the list is %q, want %q", got, want)
	}
}

func TestDeniedOnEveryEndpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		g.lib("v1.0.0")
		g.up.Alias(g.lib("v1.1.0").Path, "main", "v1.1.0")
		g.want(libPath+"@v/v1.0.0.zip", 200, "")
		files := []string{"v1.1.0.zip", "v1.1.0.info", "main.info"}
		for _, pattern := range []string{"example.com/lib", "example.com/*"} {
			g.apply("rules: []")
			for _, file := range files {
				g.want(libPath+"@v/"+file, 200, "")
			}
			g.apply("rules: [{deny: " + pattern + ", versions: v1.1, reason: 'see https://example.com/why', contact: security}]")
			for _, base := range []string{libPath, artifact.CachedOnlyPrefix + libPath} {
				for _, file := range files {
					g.want(base+"@v/"+file, 403, fmt.Sprintf("rule: deny %s v1.1\nreason: see https://example.com/why\nsince: 2030-01-01 00:00 UTC (policy %d)\n"+
						"newest allowed version: v1.0.0\ncontact: security\n", pattern, g.Epoch()))
				}
				g.lists(base, "v1.0.0")
				g.want(base+"@latest", 200, "v1.0.0")
				g.want(base+"@v/v1.1.0.mod", 200, "module")
			}
			g.want(libPath+"pkg/@v/v1.1.0.info", 404, "")
		}
		g.apply("default: deny\nrules: []")
		g.lists(libPath, "")
		g.want(libPath+"@latest", 403, "default deny")
	})
}

func TestHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		g.lib("v1.0.0")
		g.age()
		g.lib("v1.1.0")
		g.lib("v1.2.0") // its info says that it is years old
		g.want(libPath+"@v/v1.1.0.zip", 200, "")
		g.apply(weekHold)
		g.days.Store(6)
		for _, kind := range []string{"zip", "info"} {
			g.want(libPath+"@v/v1.2.0."+kind, 403, "allowed from: 2030-01-08 00:00 UTC\nnewest allowed version: v1.1.0")
			g.want(libPath+"@v/v1.1.0."+kind, 200, "")
			g.want(libPath+"@v/v1.0.0."+kind, 200, "")
			g.want(libPath+"@v/v1.9.0."+kind, 404, "")
		}
		g.lists(libPath, "v1.0.0 v1.1.0")
		g.days.Store(7)
		g.want(libPath+"@latest", 200, "v1.2.0")
		g.want(libPath+"@v/v1.2.0.zip", 200, "")
	})
}

// A stored zip is exempt from holds, so every way to store a zip must enforce them.
func TestRefusedZipIsNotStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		for _, rules := range []string{weekHold, "rules: [{deny: example.com}]"} {
			g.apply(rules)
			_, _, forAhead := g.fetcher.FetchAhead(fetch.PrefetchRequest{Module: helloV, Kind: artifact.Zip, Slots: make(task.Semaphore, 1),
				Stop: t.Context(), Wanted: func() bool { return false }})
			_, forPeer := g.fetcher.FetchForPeer(t.Context(), helloV, artifact.Zip)
			forImport := fetch.NewImporter(g.fetcher, g.metrics.Answered).ImportOne(t.Context(), fetch.Upload{Offer: gate.Offer{Module: helloV}})
			for i, err := range []error{forAhead, forPeer, forImport, g.fetcher.Acquire(t.Context(), helloV, artifact.Zip)} {
				if !errors.As(err, new(*artifact.PolicyError)) {
					t.Errorf("%s: way %d: %v", rules, i, err)
				}
			}
		}
		if n := g.up.Count(helloPath + "v1.0.0.zip"); n > 0 {
			t.Errorf("%d downloads", n)
		}
	})
}

func TestHiddenVersionStillRetracts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		removal := &fetchtest.OneRemoval{Module: module.Version{Path: "example.com/lib", Version: "v1.2.0"}}
		g := newRuled(t, func(c *setup) { c.Removals = removal })
		g.lib("v1.0.0")
		g.lib("v1.1.0")
		g.age()
		g.lib("v1.2.0", "retract v1.1.0")
		for _, rules := range []string{weekHold, "rules: [{deny: example.com, versions: v1.2.0}]", "rules: []"} {
			if g.apply(rules); rules == "rules: []" {
				removal.Toggle()
			}
			g.lists(libPath, "v1.0.0")
			g.want(libPath+"@latest", 200, "v1.0.0")
			g.want(libPath+"@v/v1.1.0.zip", 200, "")
		}
	})
}

func TestFeedsAndWaiversReachTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		const rules, zip = "rules: [{advisories: /feed}]\n", helloPath + "v1.0.0.zip"
		g.apply(rules)
		g.want(zip, 200, "")
		g.malicious.Store(1)
		g.want(zip, 403, "MAL-1")
		g.want(helloPath+"v1.9.0.info", 403, "MAL-1") // upstreams delete malware, and a 404 would send the client to its repository
		g.apply(rules + "waivers: [{module: example.com, rule: MAL-1, owner: o, reason: r, until: 2030-01-01}]")
		if got := g.want(zip, 200, "").header.Get("Cache-Control"); got != shortCached[0] {
			t.Errorf("HTTP caches keep the zip beyond its waiver: %s", got)
		}
		g.days.Store(1)
		g.want(zip, 403, "MAL-1")
	})
}

func TestHoldWhileTheDatabaseIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		g.lib("v1.0.0")
		g.lib("v1.1.0")
		g.want(libPath+"@v/v1.0.0.mod", 200, "")
		g.want(libPath+"@v/v1.0.0.zip", 200, "")
		g.apply(weekHold)
		g.sums.Fail(artifact.ErrUnavailable)
		g.lists(libPath, "v1.0.0")
		g.want(libPath+"@latest", 200, "v1.0.0")
		g.want(libPath+"@v/v1.1.0.zip", 503, "")
		g.want(helloPath+"list", 503, "")
	})
}

func TestHoldLooksUpFewVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		var old []string
		for i := range 60 {
			old = append(old, g.lib(fmt.Sprintf("v1.%d.0", i)).Version)
		}
		g.age()
		const alwaysDated = 8 // as in package offer
		for i := range 2 * alwaysDated {
			g.lib(fmt.Sprintf("v1.60.%d", i))
		}
		g.lib("v1.3.1") // for go get -u=patch
		g.lib("v1.61.0-rc.1")
		g.want(libPath+"@v/v1.3.0.mod", 200, "")
		g.want(libPath+"@v/v1.3.0.zip", 200, "")
		g.apply(weekHold)
		for range 3 {
			g.lists(libPath, strings.Join(old, " "))
		}
		if n := g.sums.Count(); n > 3*alwaysDated {
			t.Errorf("%d lookups", n)
		}
	})
}

func TestHoldOfToolchains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		add := func(name string) string {
			return g.add("golang.org/toolchain@v0.0.1-go" + name + "\n-- VERSION --\n").Version
		}
		old := add("1.26.9.linux-amd64")
		g.age()
		add("1.26.10.linux-amd64")
		young := add("1.26.10.darwin-arm64")
		g.apply(weekHold)
		g.lists("/golang.org/toolchain/", old)
		g.want("/golang.org/toolchain/@v/"+young+".zip", 403, "newest allowed version: "+old)
	})
}

// A hold must not turn the 404 of a name that does not exist into a refusal.
func TestHoldOfAnInventedName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		g.apply(weekHold)
		g.want("/example.com/invented/@v/v1.0.0.zip", 404, "")
	})
}

// A private version has no public age, and its go.mod comes with its zip.
func TestPolicyAndPrivateModules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t, served)
		g.up.Add(secret)
		g.apply(weekHold)
		g.want(secretPath+"list", 200, "v1.0.0")
		g.apply("rules: [{deny: corp.example}]")
		g.want(secretPath+"v1.0.0.mod", 200, "module")
		g.want(secretPath+"v1.0.0.zip", 403, "deny corp.example")
		if n := g.sums.Count(); n > 0 {
			t.Errorf("the checksum database was asked %d times", n)
		}
	})
}

// The size limit must not break a build whose version was stored before the hold.
func TestHoldExemptsDroppedZip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		g.apply(weekHold)
		g.want(helloPath+"v1.0.0.zip", 403, "hold")
		g.dropped.Store(1)
		g.want(helloPath+"v1.0.0.zip", 200, "")
	})
}

// failingLookup fails for one version.
type failingLookup struct {
	gate.Checksums
	version string
	err     error
}

func (f failingLookup) Record(ctx context.Context, mv module.Version) (artifact.Record, error) {
	if mv.Version == f.version {
		return artifact.Record{}, f.err
	}
	return f.Checksums.Record(ctx, mv)
}

func TestHoldWithABrokenOlderTag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t, func(c *setup) { c.Checksums = failingLookup{c.Checksums, "v1.0.0", artifact.ErrUnavailable} })
		g.lib("v1.0.0")
		g.lib("v1.1.0")
		g.age()
		g.lib("v1.0.1")
		g.apply(weekHold)
		g.lists(libPath, "v1.0.0 v1.1.0")
		g.want(libPath+"@v/v1.0.0.zip", 503, "")
	})
}

func TestListsWaitLessForASilentDatabase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t, func(c *setup) { c.Checksums = failingLookup{c.Checksums, "v1.1.0", context.DeadlineExceeded} })
		g.lib("v1.1.0")
		g.apply(weekHold)
		g.get(libPath + "@v/list")
		if got := g.parts.Filter.LookupWait(); got != time.Minute {
			t.Errorf("after a timeout, a list waits for %v", got)
		}
		g.want(helloPath+"list", 200, "")
		if got := g.parts.Filter.LookupWait(); got != 3*time.Minute {
			t.Errorf("after an answer, a list waits for %v", got)
		}
	})
}

func TestLicenceRuleRefusesZipWithoutLicence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRuled(t)
		g.lib("v1.0.0")
		g.apply("rules: [{licenses: MIT}]")
		g.want(libPath+"@v/v1.0.0.zip", 403, "licen")
	})
}
