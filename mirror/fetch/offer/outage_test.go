package offer_test

import (
	"context"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/mirrortest/rig"
)

func TestLatestWhileUpstreamIsDown(t *testing.T) {
	for name, c := range map[string]struct {
		err     error
		age     time.Duration
		restart bool
	}{
		"fails":                   {err: artifact.ErrUnavailable, age: time.Hour},
		"fails in the second TTL": {err: artifact.ErrUnavailable, age: 61 * time.Second},
		"refuses the mirror":      {err: artifact.ErrPolicy, age: time.Hour},
		"fails after a restart":   {err: artifact.ErrUnavailable, age: time.Hour, restart: true},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			b := rig.NewOutageBench(t)
			b.Set("", "", c.err, 0)
			time.Sleep(c.age)
			if c.restart {
				b = rig.NewBench(t, b.Up, b.Index)
			}
			start := time.Now()
			w := httptest.NewRecorder()
			if b.ServeHTTP(w, httptest.NewRequest("GET", rig.ListOf, nil)); w.Body.String() != rig.UpToHeld || w.Header().Get("Modmirror-Outage") != "true" {
				t.Errorf("list = %q, with the header %v", w.Body, w.Header())
			}
			b.Want(rig.LatestOf, 200, rig.HeldInfo)
			if d := time.Since(start); d > 2*b.Parts.Resolver.Settings().StaleWait+time.Second {
				t.Errorf("two requests took %v", d)
			}
			time.Sleep(resolve.RetryWait)
			b.Set(rig.FourVersions, rig.NewestInfo, nil, 0)
			b.Want(rig.ListOf, 200, rig.FourVersions)
			b.Want(rig.LatestOf, 200, rig.NewestInfo)
		})
	}
}

func TestVersionsOfferedInOutage(t *testing.T) {
	const pseudo = "v0.0.0-20200101000000-0123456789ab"
	for name, c := range map[string]struct{ list, held, want, latest string }{
		"nothing is held":        {"v1.0.0 v1.1.0", "", "v1.0.0 v1.1.0", "v1.1.0"},
		"between held versions":  {"v1.0.0 v1.0.1 v1.0.2 v1.1.0", "v1.0.0 v1.0.2", "v1.0.0 v1.0.1 v1.0.2", "v1.0.2"},
		"the newest is held":     {"v1.0.0 v1.0.1 v1.1.0", "v1.0.0 v1.1.0", "v1.0.0 v1.0.1 v1.1.0", "v1.1.0"},
		"a held pre-release":     {"v1.0.0 v1.1.0-rc.1 v1.1.0", "v1.1.0-rc.1", "v1.1.0-rc.1", "v1.1.0-rc.1"},
		"the first tag":          {"v1.1.0", pseudo, "", pseudo},
		"a new major, no go.mod": {"v1.1.0 v2.0.0+incompatible", "v1.1.0", "v1.1.0", "v1.1.0"},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			b := rig.NewBench(t, &rig.Lister{}, fetchtest.NewMemIndex())
			for v := range strings.FieldsSeq(c.held) {
				b.Index.Commit(t, "example.com/m", v)
			}
			lines := func(s string) string { return string(artifact.FormatList(strings.Fields(s))) }
			b.Set(lines(c.list), rig.NewestInfo, nil, 0)
			b.Want(rig.ListOf, 200, lines(c.list))
			b.Want(rig.LatestOf, 200, rig.NewestInfo)
			b.Set("", "", artifact.ErrUnavailable, 0)
			time.Sleep(time.Hour)
			b.Want(rig.ListOf, 200, lines(c.want))
			b.Want(rig.LatestOf, 200, string(b.Parts.Resolver.InfoOf(t.Context(), module.Version{Path: "example.com/m", Version: c.latest}).Body))
		})
	}
}

// A failed download shows an outage while the list is fresh.
func TestLatestAfterFailedFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewSources(t)
		g.Add("example.com/hello@v1.0.1\n-- go.mod --\nmodule example.com/hello\n")
		g.Add("example.com/hello@v1.1.0\n-- go.mod --\nmodule example.com/hello\n")
		b := rig.NewBench(t, nil, fetchtest.NewMemIndex(), func(c *rig.Setup) {
			c.ListTTL, c.StaleWait, c.NoLookAhead = time.Hour, time.Minute, true
			c.Checksums, c.Upstream = g.Sums, g.Net.Proxies(g.Up)
		})
		for _, file := range []string{"v1.0.0.mod", "v1.0.0.zip", "v1.0.1.mod"} {
			w := httptest.NewRecorder()
			if b.ServeHTTP(w, httptest.NewRequest("GET", rig.HelloPath+file, nil)); w.Code != 200 {
				t.Fatalf("%s: %d %s", file, w.Code, w.Body)
			}
		}
		const list, whole = rig.HelloPath + "list", "v1.0.0\nv1.0.1\nv1.1.0\n"
		g.Up.Status(rig.HelloPath+"v", 503, "")
		b.Want(list, 200, whole)
		b.Want(rig.HelloPath+"v1.1.0.zip", 503, "")
		b.Want(list, 200, "v1.0.0\nv1.0.1\n")
		time.Sleep(resolve.RetryWait)
		b.Want(list, 200, "v1.0.0\nv1.0.1\n")
		g.Up.Heal()
		time.Sleep(resolve.RetryWait)
		b.Want(list, 200, whole)
	})
}

func TestLatestWithoutQuorum(t *testing.T) {
	for _, c := range []struct {
		onLoss string
		own    bool
		want   string
	}{{"fail", false, rig.UpToHeld}, {"passthrough", false, rig.FourVersions}, {"passthrough", true, rig.UpToHeld}} {
		synctest.Test(t, func(t *testing.T) {
			var lost atomic.Bool
			b := rig.NewOutageBench(t, func(config *rig.Setup) {
				config.PassThrough = c.onLoss == "passthrough"
				config.Starved = func() error { return map[bool]error{true: artifact.ErrNoQuorum}[lost.Load()] }
				if c.own {
					config.OwnSumDB = &rig.SignedVersions{Signed: []string{"v1.0.0", "v1.1.0"}}
				}
			})
			lost.Store(true)
			b.Want(rig.ListOf, 200, c.want)
			lost.Store(false)
			b.Want(rig.ListOf, 200, rig.FourVersions)
		})
	}
}

func TestOnlyLastingBlockageHidesVersions(t *testing.T) {
	for _, cause := range []error{artifact.ErrNoQuorum, artifact.ErrNoSpace} {
		synctest.Test(t, func(t *testing.T) {
			var blocked atomic.Bool
			b := rig.NewOutageBench(t, func(config *rig.Setup) {
				config.Retry.Window = 35 * time.Second
				config.ListTTL = 20 * time.Second // the list expires during the wait
				config.Starved = func() error { return map[bool]error{true: cause}[blocked.Load()] }
				config.OwnSumDB = &rig.SignedVersions{Signed: []string{"v1.0.0", "v1.1.0"}}
			})

			time.Sleep(time.Hour) // the list expires
			blocked.Store(true)
			time.AfterFunc(30*time.Second, func() { blocked.Store(false) })
			b.Want(rig.ListOf, 200, rig.FourVersions)

			time.Sleep(time.Hour)
			blocked.Store(true)
			for _, want := range []time.Duration{35 * time.Second, 0} {
				begin := time.Now()
				b.Want(rig.ListOf, 200, rig.UpToHeld)
				if got := time.Since(begin).Round(time.Second); got != want {
					t.Errorf("%v: the reduced list takes %v, want %v", cause, got, want)
				}
			}
		})
	}
}

func TestWaitForQuorumDoesNotCountAgainstSlowUpstream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var leaderless atomic.Bool
		b := rig.NewOutageBench(t, func(config *rig.Setup) {
			config.Retry.Window = 35 * time.Second
			config.ListTTL = 15 * time.Second // the list expires during the wait
			config.Starved = func() error { return map[bool]error{true: artifact.ErrNoQuorum}[leaderless.Load()] }
			config.OwnSumDB = &rig.SignedVersions{Signed: []string{"v1.0.0", "v1.1.0"}}
		})

		b.Set(rig.FourVersions, rig.NewestInfo, nil, 10*time.Second)
		leaderless.Store(true)
		time.AfterFunc(25*time.Second, func() { leaderless.Store(false) })

		b.Want(rig.ListOf, 200, rig.FourVersions)
	})
}

// lateSigner cannot sign until a given time.
type lateSigner struct {
	rig.SignedVersions
	ready time.Time
}

func (s *lateSigner) CheckSigning(context.Context, module.Version, time.Duration,
	func(context.Context) (artifact.Record, error)) error {
	if time.Now().Before(s.ready) {
		return artifact.ErrUnavailable
	}
	return nil
}

func TestFailedCommitAfterElectionHidesNoVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var leaderless atomic.Bool
		signer := &lateSigner{SignedVersions: rig.SignedVersions{Signed: []string{"v1.0.0"}}}
		b := rig.NewOutageBench(t, func(config *rig.Setup) {
			config.Retry.Window = 35 * time.Second
			config.Starved = func() error { return map[bool]error{true: artifact.ErrNoQuorum}[leaderless.Load()] }
			config.OwnSumDB = signer
		})

		time.Sleep(time.Hour) // the list expires
		leaderless.Store(true)
		time.AfterFunc(15*time.Second, func() { leaderless.Store(false) })
		signer.ready = time.Now().Add(20 * time.Second)

		b.Want(rig.ListOf, 200, rig.FourVersions)
	})
}

func TestRateLimitedLookupHidesVersionsOnlyInOutage(t *testing.T) {
	for name, c := range map[string]struct {
		retryAfter time.Duration
		repeated   bool
		want       string
	}{
		"a short pause":               {10 * time.Second, false, rig.FourVersions},
		"a pause, then other errors":  {2 * time.Second, false, rig.FourVersions},
		"a pause beyond the window":   {time.Minute, false, rig.UpToHeld},
		"a source that keeps failing": {10 * time.Second, true, rig.UpToHeld},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			sums := new(fetchtest.Checksums)
			b := rig.NewOutageBench(t, func(config *rig.Setup) {
				config.Retry.Window, config.Checksums = retry.DefaultWindow, sums
				config.OwnSumDB = &rig.ProvingSigner{SignedVersions: rig.SignedVersions{Signed: []string{"v1.0.0"}}}
			})
			time.Sleep(time.Hour) // the caches expire

			fault := &retry.Fault{Err: artifact.ErrUnavailable, NotBefore: time.Now().Add(c.retryAfter)}
			if c.repeated {
				fault.Since = time.Now()
			}
			sums.Fail(fault)

			b.Want(rig.ListOf, 200, c.want)
		})
	}
}

func TestPrivateVersionsNeedQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list, err := private.New(private.Entry{Match: "corp.example.com", Served: true})
		if err != nil {
			t.Fatal(err)
		}
		b := rig.NewBench(t, nil, fetchtest.NewMemIndex(), func(c *rig.Setup) { c.PassThrough, c.Private = true, list })
		if b.Parts.Fetcher.ServesUncommitted("corp.example.com/m") || !b.Parts.Fetcher.ServesUncommitted("example.com/m") {
			t.Error("without a quorum, only public versions pass through")
		}
	})
}

func TestLatestWithoutSigner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own := &rig.SignedVersions{Signed: []string{"v1.0.0", "v1.0.1"}}
		b := rig.NewOutageBench(t, func(c *rig.Setup) { c.OwnSumDB = own })
		own.Stalled = true
		b.Index.Commit(t, "example.com/m", "v1.1.0") // held, and clients cannot verify it
		b.Want(rig.ListOf, 200, rig.UpToHeld+"v1.0.1\n")
		b.Want(rig.LatestOf, 200, rig.HeldInfo)
		b.Set("", "", artifact.ErrUnavailable, 0)
		time.Sleep(time.Hour)
		b.Want(rig.ListOf, 200, rig.UpToHeld)
		b.Want(rig.LatestOf, 200, rig.HeldInfo)
	})
}

// A query such as >=v1.0.0 selects the oldest version that is not retracted. The go.mod that
// retracts is that of the newest compatible version, which clients cannot verify here.
func TestOutageHidesOlderRetractedVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.NewSources(t)
		g.Add("example.com/hello@v1.0.1\n-- go.mod --\nmodule example.com/hello\n")
		g.Add("example.com/hello@v1.1.0\n-- go.mod --\nmodule example.com/hello\nretract v1.0.0\n")
		g.Add("example.com/hello@v2.0.0+incompatible\n-- a.go --\npackage a\n")

		own := &rig.SignedVersions{Signed: []string{"v1.0.0", "v1.0.1"}}
		b := rig.NewBench(t, nil, fetchtest.NewMemIndex(), func(c *rig.Setup) {
			c.ListTTL, c.StaleWait, c.NoLookAhead = time.Hour, time.Minute, true
			c.Checksums, c.Upstream, c.OwnSumDB = g.Sums, g.Net.Proxies(g.Up), own
		})
		for _, file := range []string{"list", "v1.0.1.mod", "v1.0.1.zip", "v1.1.0.mod"} {
			w := httptest.NewRecorder()
			if b.ServeHTTP(w, httptest.NewRequest("GET", rig.HelloPath+file, nil)); w.Code != 200 {
				t.Fatalf("%s: %d %s", file, w.Code, w.Body)
			}
		}

		synctest.Wait()
		own.Stalled = true
		b.Want(rig.HelloPath+"list", 200, "v1.0.1\n")
	})
}
