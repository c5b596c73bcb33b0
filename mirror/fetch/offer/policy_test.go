package offer_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/gate"
)

func TestDeniedOnEveryEndpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		g.Lib("v1.0.0")
		g.Up.Alias(g.Lib("v1.1.0").Path, "main", "v1.1.0")
		g.Want(rig.LibPath+"@v/v1.0.0.zip", 200, "")
		files := []string{"v1.1.0.zip", "v1.1.0.info", "main.info"}
		for _, pattern := range []string{"example.com/lib", "example.com/*"} {
			g.Apply("rules: []")
			for _, file := range files {
				g.Want(rig.LibPath+"@v/"+file, 200, "")
			}
			g.Apply("rules: [{deny: " + pattern + ", versions: v1.1, reason: 'see https://example.com/why', contact: security}]")
			for _, base := range []string{rig.LibPath, artifact.CachedOnlyPrefix + rig.LibPath} {
				for _, file := range files {
					g.Want(base+"@v/"+file, 403, fmt.Sprintf("rule: deny %s v1.1\nreason: see https://example.com/why\nsince: 2030-01-01 00:00 UTC (policy %d)\n"+
						"newest allowed version: v1.0.0\ncontact: security\n", pattern, g.Epoch()))
				}
				g.Lists(base, "v1.0.0")
				g.Want(base+"@latest", 200, "v1.0.0")
				g.Want(base+"@v/v1.1.0.mod", 200, "module")
			}
			g.Want(rig.LibPath+"pkg/@v/v1.1.0.info", 404, "")
		}
		g.Apply("default: deny\nrules: []")
		g.Lists(rig.LibPath, "")
		g.Want(rig.LibPath+"@latest", 403, "default deny")
	})
}

func TestHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		g.Lib("v1.0.0")
		g.Age()
		g.Lib("v1.1.0")
		g.Lib("v1.2.0") // its info says that it is years old
		g.Want(rig.LibPath+"@v/v1.1.0.zip", 200, "")
		g.Apply(rig.WeekHold)
		g.Days.Store(6)
		for _, kind := range []string{"zip", "info"} {
			g.Want(rig.LibPath+"@v/v1.2.0."+kind, 403, "allowed from: 2030-01-08 00:00 UTC\nnewest allowed version: v1.1.0")
			g.Want(rig.LibPath+"@v/v1.1.0."+kind, 200, "")
			g.Want(rig.LibPath+"@v/v1.0.0."+kind, 200, "")
			g.Want(rig.LibPath+"@v/v1.9.0."+kind, 404, "")
		}
		g.Lists(rig.LibPath, "v1.0.0 v1.1.0")
		g.Days.Store(7)
		g.Want(rig.LibPath+"@latest", 200, "v1.2.0")
		g.Want(rig.LibPath+"@v/v1.2.0.zip", 200, "")
	})
}

// A stored zip is exempt from holds, so every way to store a zip must enforce them.
func TestRefusedZipIsNotStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		for _, rules := range []string{rig.WeekHold, "rules: [{deny: example.com}]"} {
			g.Apply(rules)
			_, _, forAhead := g.Parts.Fetcher.FetchAhead(fetch.PrefetchRequest{Module: rig.HelloV, Kind: artifact.Zip, Slots: make(task.Semaphore, 1),
				Stop: t.Context(), Wanted: func() bool { return false }})
			_, forPeer := g.Parts.Fetcher.FetchForPeer(t.Context(), rig.HelloV, artifact.Zip)
			forImport := fetch.NewImporter(g.Parts.Fetcher, g.Traffic.Answered).ImportOne(t.Context(), fetch.Upload{Offer: gate.Offer{Module: rig.HelloV}})
			for i, err := range []error{forAhead, forPeer, forImport, g.Parts.Fetcher.Acquire(t.Context(), rig.HelloV, artifact.Zip)} {
				if !errors.As(err, new(*artifact.PolicyError)) {
					t.Errorf("%s: way %d: %v", rules, i, err)
				}
			}
		}
		if n := g.Up.Count(rig.HelloPath + "v1.0.0.zip"); n > 0 {
			t.Errorf("%d downloads", n)
		}
	})
}

func TestHiddenVersionStillRetracts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		removal := &fetchtest.OneRemoval{Module: module.Version{Path: "example.com/lib", Version: "v1.2.0"}}
		g := rig.NewRuled(t, func(c *rig.Setup) { c.Removals = removal })
		g.Lib("v1.0.0")
		g.Lib("v1.1.0")
		g.Age()
		g.Lib("v1.2.0", "retract v1.1.0")
		for _, rules := range []string{rig.WeekHold, "rules: [{deny: example.com, versions: v1.2.0}]", "rules: []"} {
			if g.Apply(rules); rules == "rules: []" {
				removal.Toggle()
			}
			g.Lists(rig.LibPath, "v1.0.0")
			g.Want(rig.LibPath+"@latest", 200, "v1.0.0")
			g.Want(rig.LibPath+"@v/v1.1.0.zip", 200, "")
		}
	})
}

func TestFeedsAndWaiversReachTheMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		const rules, zip = "rules: [{advisories: /feed}]\n", rig.HelloPath + "v1.0.0.zip"
		g.Apply(rules)
		g.Want(zip, 200, "")
		g.Malicious.Store(1)
		g.Want(zip, 403, "MAL-1")
		g.Want(rig.HelloPath+"v1.9.0.info", 403, "MAL-1") // upstreams delete malware, and a 404 would send the client to its repository
		g.Apply(rules + "waivers: [{module: example.com, rule: MAL-1, owner: o, reason: r, until: 2030-01-01}]")
		if got := g.Want(zip, 200, "").Header.Get("Cache-Control"); got != "public, max-age=60" {
			t.Errorf("HTTP caches keep the zip beyond its waiver: %s", got)
		}
		g.Days.Store(1)
		g.Want(zip, 403, "MAL-1")
	})
}

func TestHoldWhileTheDatabaseIsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		g.Lib("v1.0.0")
		g.Lib("v1.1.0")
		g.Want(rig.LibPath+"@v/v1.0.0.mod", 200, "")
		g.Want(rig.LibPath+"@v/v1.0.0.zip", 200, "")
		g.Apply(rig.WeekHold)
		g.Sums.Fail(artifact.ErrUnavailable)
		g.Lists(rig.LibPath, "v1.0.0")
		g.Want(rig.LibPath+"@latest", 200, "v1.0.0")
		g.Want(rig.LibPath+"@v/v1.1.0.zip", 503, "")
		g.Want(rig.HelloPath+"list", 503, "")
	})
}

func TestHoldLooksUpFewVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		var old []string
		for i := range 60 {
			old = append(old, g.Lib(fmt.Sprintf("v1.%d.0", i)).Version)
		}
		g.Age()
		const alwaysDated = 8 // as in package offer
		for i := range 2 * alwaysDated {
			g.Lib(fmt.Sprintf("v1.60.%d", i))
		}
		g.Lib("v1.3.1") // for go get -u=patch
		g.Lib("v1.61.0-rc.1")
		g.Want(rig.LibPath+"@v/v1.3.0.mod", 200, "")
		g.Want(rig.LibPath+"@v/v1.3.0.zip", 200, "")
		g.Apply(rig.WeekHold)
		for range 3 {
			g.Lists(rig.LibPath, strings.Join(old, " "))
		}
		if n := g.Sums.Count(); n > 3*alwaysDated {
			t.Errorf("%d lookups", n)
		}
	})
}

func TestHoldOfToolchains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		add := func(name string) string {
			return g.Add("golang.org/toolchain@v0.0.1-go" + name + "\n-- VERSION --\n").Version
		}
		old := add("1.26.9.linux-amd64")
		g.Age()
		add("1.26.10.linux-amd64")
		young := add("1.26.10.darwin-arm64")
		g.Apply(rig.WeekHold)
		g.Lists("/golang.org/toolchain/", old)
		g.Want("/golang.org/toolchain/@v/"+young+".zip", 403, "newest allowed version: "+old)
	})
}

// A hold must not turn the 404 of a name that does not exist into a refusal.
func TestHoldOfAnInventedName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		g.Apply(rig.WeekHold)
		g.Want("/example.com/invented/@v/v1.0.0.zip", 404, "")
	})
}

// A private version has no public age, and its go.mod comes with its zip.
func TestPolicyAndPrivateModules(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t, rig.Served)
		g.Up.Add(rig.Secret)
		g.Apply(rig.WeekHold)
		g.Want(rig.SecretPath+"list", 200, "v1.0.0")
		g.Apply("rules: [{deny: corp.example}]")
		g.Want(rig.SecretPath+"v1.0.0.mod", 200, "module")
		g.Want(rig.SecretPath+"v1.0.0.zip", 403, "deny corp.example")
		if n := g.Sums.Count(); n > 0 {
			t.Errorf("the checksum database was asked %d times", n)
		}
	})
}

// The size limit must not break a build whose version was stored before the hold.
func TestHoldExemptsDroppedZip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		g.Apply(rig.WeekHold)
		g.Want(rig.HelloPath+"v1.0.0.zip", 403, "hold")
		g.Dropped.Store(1)
		g.Want(rig.HelloPath+"v1.0.0.zip", 200, "")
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
		g := rig.NewRuled(t, func(c *rig.Setup) { c.Checksums = failingLookup{c.Checksums, "v1.0.0", artifact.ErrUnavailable} })
		g.Lib("v1.0.0")
		g.Lib("v1.1.0")
		g.Age()
		g.Lib("v1.0.1")
		g.Apply(rig.WeekHold)
		g.Lists(rig.LibPath, "v1.0.0 v1.1.0")
		g.Want(rig.LibPath+"@v/v1.0.0.zip", 503, "")
	})
}

func TestListsWaitLessForASilentDatabase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t, func(c *rig.Setup) { c.Checksums = failingLookup{c.Checksums, "v1.1.0", context.DeadlineExceeded} })
		g.Lib("v1.1.0")
		g.Apply(rig.WeekHold)
		g.Request(rig.LibPath + "@v/list")
		if got := g.Parts.Filter.LookupWait(); got != time.Minute {
			t.Errorf("after a timeout, a list waits for %v", got)
		}
		g.Want(rig.HelloPath+"list", 200, "")
		if got := g.Parts.Filter.LookupWait(); got != 3*time.Minute {
			t.Errorf("after an answer, a list waits for %v", got)
		}
	})
}

func TestLicenceRuleRefusesZipWithoutLicence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewRuled(t)
		g.Lib("v1.0.0")
		g.Apply("rules: [{licenses: MIT}]")
		g.Want(rig.LibPath+"@v/v1.0.0.zip", 403, "licen")
	})
}
