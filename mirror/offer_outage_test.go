package mirror

import (
	"context"
	"net/http/httptest"
	"slices"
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
)

const (
	fourVersions = "v0.9.0\nv1.0.0\nv1.0.1\nv1.1.0\n"
	upToHeld     = "v0.9.0\nv1.0.0\n"
	newestInfo   = `{"Version":"v1.1.0"}`
	heldInfo     = `{"Version":"v1.0.0"}`
)

// newOutageBench returns a mirror that holds v1.0.0, and has seen newer versions.
func newOutageBench(t *testing.T, options ...func(*setup)) *bench {
	b := newBench(t, &lister{}, fetchtest.NewMemIndex(), options...)
	b.index.Commit(t, "example.com/m", "v1.0.0")
	if b.config.Private.Of("example.com/m") != nil {
		b.index.MarkPrivate(module.Version{Path: "example.com/m", Version: "v1.0.0"})
	}
	b.set(fourVersions, newestInfo, nil, 0)
	b.want(listOf, 200, fourVersions)
	b.want(latestOf, 200, newestInfo)
	return b
}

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
		runInBubble(t, name, func(t *testing.T) {
			b := newOutageBench(t)
			b.set("", "", c.err, 0)
			time.Sleep(c.age)
			if c.restart {
				b = newBench(t, b.up, b.index)
			}
			start := time.Now()
			w := httptest.NewRecorder()
			if b.ServeHTTP(w, httptest.NewRequest("GET", listOf, nil)); w.Body.String() != upToHeld || w.Header().Get("Modmirror-Outage") != "true" {
				t.Errorf("list = %q, with the header %v", w.Body, w.Header())
			}
			b.want(latestOf, 200, heldInfo)
			if d := time.Since(start); d > 2*b.resolver.Settings().StaleWait+time.Second {
				t.Errorf("two requests took %v", d)
			}
			time.Sleep(resolve.RetryWait)
			b.set(fourVersions, newestInfo, nil, 0)
			b.want(listOf, 200, fourVersions)
			b.want(latestOf, 200, newestInfo)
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
		runInBubble(t, name, func(t *testing.T) {
			b := newBench(t, &lister{}, fetchtest.NewMemIndex())
			for v := range strings.FieldsSeq(c.held) {
				b.index.Commit(t, "example.com/m", v)
			}
			lines := func(s string) string { return string(artifact.FormatList(strings.Fields(s))) }
			b.set(lines(c.list), newestInfo, nil, 0)
			b.want(listOf, 200, lines(c.list))
			b.want(latestOf, 200, newestInfo)
			b.set("", "", artifact.ErrUnavailable, 0)
			time.Sleep(time.Hour)
			b.want(listOf, 200, lines(c.want))
			b.want(latestOf, 200, string(b.resolver.InfoOf(t.Context(), module.Version{Path: "example.com/m", Version: c.latest}).Body))
		})
	}
}

// A failed download shows an outage while the list is fresh.
func TestLatestAfterFailedFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newSources(t)
		g.add("example.com/hello@v1.0.1\n-- go.mod --\nmodule example.com/hello\n")
		g.add("example.com/hello@v1.1.0\n-- go.mod --\nmodule example.com/hello\n")
		b := newBench(t, nil, fetchtest.NewMemIndex(), func(c *setup) {
			c.ListTTL, c.StaleWait, c.NoLookAhead = time.Hour, time.Minute, true
			c.Checksums, c.Upstream = g.sums, g.net.proxies(g.up)
		})
		for _, file := range []string{"v1.0.0.mod", "v1.0.0.zip", "v1.0.1.mod"} {
			w := httptest.NewRecorder()
			if b.ServeHTTP(w, httptest.NewRequest("GET", helloPath+file, nil)); w.Code != 200 {
				t.Fatalf("%s: %d %s", file, w.Code, w.Body)
			}
		}
		const list, whole = helloPath + "list", "v1.0.0\nv1.0.1\nv1.1.0\n"
		g.up.Status(helloPath+"v", 503, "")
		b.want(list, 200, whole)
		b.want(helloPath+"v1.1.0.zip", 503, "")
		b.want(list, 200, "v1.0.0\nv1.0.1\n")
		time.Sleep(resolve.RetryWait)
		b.want(list, 200, "v1.0.0\nv1.0.1\n")
		g.up.Heal()
		time.Sleep(resolve.RetryWait)
		b.want(list, 200, whole)
	})
}

func TestLatestWithoutQuorum(t *testing.T) {
	for _, c := range []struct {
		onLoss string
		own    bool
		want   string
	}{{"fail", false, upToHeld}, {"passthrough", false, fourVersions}, {"passthrough", true, upToHeld}} {
		synctest.Test(t, func(t *testing.T) {
			var lost atomic.Bool
			b := newOutageBench(t, func(config *setup) {
				config.PassThrough = c.onLoss == "passthrough"
				config.Starved = func() error { return map[bool]error{true: artifact.ErrNoQuorum}[lost.Load()] }
				if c.own {
					config.OwnSumDB = &signedVersions{signed: []string{"v1.0.0", "v1.1.0"}}
				}
			})
			lost.Store(true)
			b.want(listOf, 200, c.want)
			lost.Store(false)
			b.want(listOf, 200, fourVersions)
		})
	}
}

func TestOnlyLastingBlockageHidesVersions(t *testing.T) {
	for _, cause := range []error{artifact.ErrNoQuorum, artifact.ErrNoSpace} {
		synctest.Test(t, func(t *testing.T) {
			var blocked atomic.Bool
			b := newOutageBench(t, func(config *setup) {
				config.Retry.Window = 35 * time.Second
				config.ListTTL = 20 * time.Second // the list expires during the wait
				config.Starved = func() error { return map[bool]error{true: cause}[blocked.Load()] }
				config.OwnSumDB = &signedVersions{signed: []string{"v1.0.0", "v1.1.0"}}
			})

			time.Sleep(time.Hour) // the list expires
			blocked.Store(true)
			time.AfterFunc(30*time.Second, func() { blocked.Store(false) })
			b.want(listOf, 200, fourVersions)

			time.Sleep(time.Hour)
			blocked.Store(true)
			for _, want := range []time.Duration{35 * time.Second, 0} {
				begin := time.Now()
				b.want(listOf, 200, upToHeld)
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
		b := newOutageBench(t, func(config *setup) {
			config.Retry.Window = 35 * time.Second
			config.ListTTL = 15 * time.Second // the list expires during the wait
			config.Starved = func() error { return map[bool]error{true: artifact.ErrNoQuorum}[leaderless.Load()] }
			config.OwnSumDB = &signedVersions{signed: []string{"v1.0.0", "v1.1.0"}}
		})

		b.set(fourVersions, newestInfo, nil, 10*time.Second)
		leaderless.Store(true)
		time.AfterFunc(25*time.Second, func() { leaderless.Store(false) })

		b.want(listOf, 200, fourVersions)
	})
}

// lateSigner cannot sign until a given time.
type lateSigner struct {
	signedVersions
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
		signer := &lateSigner{signedVersions: signedVersions{signed: []string{"v1.0.0"}}}
		b := newOutageBench(t, func(config *setup) {
			config.Retry.Window = 35 * time.Second
			config.Starved = func() error { return map[bool]error{true: artifact.ErrNoQuorum}[leaderless.Load()] }
			config.OwnSumDB = signer
		})

		time.Sleep(time.Hour) // the list expires
		leaderless.Store(true)
		time.AfterFunc(15*time.Second, func() { leaderless.Store(false) })
		signer.ready = time.Now().Add(20 * time.Second)

		b.want(listOf, 200, fourVersions)
	})
}

// provingSigner can sign any version whose record it gets.
type provingSigner struct{ signedVersions }

func (*provingSigner) CheckSigning(ctx context.Context, _ module.Version, _ time.Duration,
	prove func(context.Context) (artifact.Record, error)) error {
	if _, err := prove(ctx); !artifact.IsAbsent(err) {
		return err
	}
	return nil
}

func TestRateLimitedLookupHidesVersionsOnlyInOutage(t *testing.T) {
	for name, c := range map[string]struct {
		retryAfter time.Duration
		repeated   bool
		want       string
	}{
		"a short pause":               {10 * time.Second, false, fourVersions},
		"a pause, then other errors":  {2 * time.Second, false, fourVersions},
		"a pause beyond the window":   {time.Minute, false, upToHeld},
		"a source that keeps failing": {10 * time.Second, true, upToHeld},
	} {
		runInBubble(t, name, func(t *testing.T) {
			sums := new(fetchtest.Checksums)
			b := newOutageBench(t, func(config *setup) {
				config.Retry.Window, config.Checksums = retry.DefaultWindow, sums
				config.OwnSumDB = &provingSigner{signedVersions{signed: []string{"v1.0.0"}}}
			})
			time.Sleep(time.Hour) // the caches expire

			fault := &retry.Fault{Err: artifact.ErrUnavailable, NotBefore: time.Now().Add(c.retryAfter)}
			if c.repeated {
				fault.Since = time.Now()
			}
			sums.Fail(fault)

			b.want(listOf, 200, c.want)
		})
	}
}

func TestPrivateVersionsNeedQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		list, err := private.New(private.Entry{Match: "corp.example.com", Served: true})
		if err != nil {
			t.Fatal(err)
		}
		b := newBench(t, nil, fetchtest.NewMemIndex(), func(c *setup) { c.PassThrough, c.Private = true, list })
		if b.fetcher.ServesUncommitted("corp.example.com/m") || !b.fetcher.ServesUncommitted("example.com/m") {
			t.Error("without a quorum, only public versions pass through")
		}
	})
}

// signedVersions is an own checksum database.
type signedVersions struct {
	OwnSumDB
	signed  []string
	stalled bool
}

func (*signedVersions) GOSUMDB(context.Context) string { return "sum.example.com+key" }

func (s *signedVersions) IsSigned(_ context.Context, m module.Version) bool {
	return slices.Contains(s.signed, m.Version)
}

func (s *signedVersions) CheckSigning(context.Context, module.Version, time.Duration, func(context.Context) (artifact.Record, error)) error {
	if s.stalled {
		return artifact.ErrUnavailable
	}
	return nil
}

func TestLatestWithoutSigner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		own := &signedVersions{signed: []string{"v1.0.0", "v1.0.1"}}
		b := newOutageBench(t, func(c *setup) { c.OwnSumDB = own })
		own.stalled = true
		b.index.Commit(t, "example.com/m", "v1.1.0") // held, and clients cannot verify it
		b.want(listOf, 200, upToHeld+"v1.0.1\n")
		b.want(latestOf, 200, heldInfo)
		b.set("", "", artifact.ErrUnavailable, 0)
		time.Sleep(time.Hour)
		b.want(listOf, 200, upToHeld)
		b.want(latestOf, 200, heldInfo)
	})
}

// A query such as >=v1.0.0 selects the oldest version that is not retracted. The go.mod that
// retracts is that of the newest compatible version, which clients cannot verify here.
func TestOutageHidesOlderRetractedVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newSources(t)
		g.add("example.com/hello@v1.0.1\n-- go.mod --\nmodule example.com/hello\n")
		g.add("example.com/hello@v1.1.0\n-- go.mod --\nmodule example.com/hello\nretract v1.0.0\n")
		g.add("example.com/hello@v2.0.0+incompatible\n-- a.go --\npackage a\n")

		own := &signedVersions{signed: []string{"v1.0.0", "v1.0.1"}}
		b := newBench(t, nil, fetchtest.NewMemIndex(), func(c *setup) {
			c.ListTTL, c.StaleWait, c.NoLookAhead = time.Hour, time.Minute, true
			c.Checksums, c.Upstream, c.OwnSumDB = g.sums, g.net.proxies(g.up), own
		})
		for _, file := range []string{"list", "v1.0.1.mod", "v1.0.1.zip", "v1.1.0.mod"} {
			w := httptest.NewRecorder()
			if b.ServeHTTP(w, httptest.NewRequest("GET", helloPath+file, nil)); w.Code != 200 {
				t.Fatalf("%s: %d %s", file, w.Code, w.Body)
			}
		}

		synctest.Wait()
		own.stalled = true
		b.want(helloPath+"list", 200, "v1.0.1\n")
	})
}
