package mirror_test

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/fetch"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/mirror/upstream"
)

func retrying(c *rig.Setup) { c.Retry = retry.Loop{Window: retry.DefaultWindow} }

// flaky is an Upstream that fails the next requests for artifacts and lists.
type flaky struct {
	fetch.Upstream
	failures atomic.Int32
}

func (f *flaky) fault() error {
	if f.failures.Add(-1) < 0 {
		return nil
	}
	return retry.Mark(artifact.ErrUnavailable)
}

// wrap is an option of a rig or a bench.
func (f *flaky) wrap(c *rig.Setup) { f.Upstream, c.Upstream = c.Upstream, f }

func (f *flaky) Open(m module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(ctx context.Context, k artifact.Kind, _ *artifact.Resume,
		accept artifact.AcceptFunc) error {
		if err := f.fault(); err != nil {
			return err
		}
		return f.Upstream.Open(m).Fetch(ctx, k, nil, accept)
	})
}

func (f *flaky) Ask(ctx context.Context, q artifact.Question) (artifact.Reply, error) {
	if q.Op == artifact.OpList {
		if err := f.fault(); err != nil {
			return artifact.Reply{}, err
		}
	}
	return f.Upstream.Ask(ctx, q)
}

func TestPassingFaultFailsNoRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var up flaky
		g := rig.New(t, retrying, up.wrap, rig.NoLookAhead)
		for _, file := range []string{"list", "v1.0.0.info", "v1.0.0.mod"} {
			up.failures.Store(2)
			g.Want("/example.com/hello/@v/"+file, 200, "")
		}

		up.failures.Store(2)
		c, err := g.Open(t.Context(), new(http.Request), rig.HelloV, artifact.Zip)
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
	})
}

// The answer tells an edge or another mirror that it need not wait again.
func TestLastingFaultHasItsAge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var up flaky
		g := rig.New(t, up.wrap, func(c *rig.Setup) { c.Retry.Window = 100 * time.Millisecond })
		up.failures.Store(1000)

		a := g.Want("/example.com/hello/@v/v1.0.0.zip", 503, "try again later")
		if age := a.Header.Get(retry.AgeHeader); age == "" || age == "0" {
			t.Errorf("%s: %q", retry.AgeHeader, age)
		}
	})
}

func TestOneFailureHidesNoVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var up flaky
		b := rig.NewOutageBench(t, retrying, up.wrap)
		b.Set(rig.FourVersions+"v1.2.0\n", rig.NewestInfo, nil, 0)
		time.Sleep(time.Hour)

		up.failures.Store(2)
		b.Want(rig.ListOf, 200, rig.FourVersions+"v1.2.0\n")

		// A stored answer does not wait for an upstream that stays down.
		up.failures.Store(1000)
		time.Sleep(time.Hour)
		start := time.Now()
		b.Want(rig.ListOf, 200, rig.UpToHeld)
		if took := time.Since(start); took > time.Second {
			t.Errorf("the stored list took %v", took)
		}
	})
}

func TestHangingRefreshDelaysOneClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := rig.NewOutageBench(t)
		b.Set(rig.FourVersions, rig.NewestInfo, nil, time.Minute)
		time.Sleep(time.Hour)

		start := time.Now()
		for range 5 {
			b.Want(rig.ListOf, 200, rig.UpToHeld)
		}
		if took := time.Since(start); took != 4*b.Parts.Resolver.Settings().StaleWait+retry.ConfirmAfter {
			t.Errorf("five clients took %v", took)
		}
		time.Sleep(time.Minute)
	})
}

func TestOneFailedDownloadHidesNoVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, retrying)
		g.Want("/example.com/hello/@v/v1.0.0.mod", 200, "")
		g.Want("/example.com/hello/@v/v1.0.0.zip", 200, "")
		newer := g.Add(strings.Replace(rig.Hello, "v1.0.0", "v1.1.0", 1))

		zip := artifact.Request{Op: artifact.OpArtifact, Module: newer, Kind: artifact.Zip}
		g.Parts.Resolver.Health.NoteFetch(zip, retry.Mark(artifact.ErrUnavailable))
		g.Want("/example.com/hello/@v/list", 200, "v1.1.0")
	})
}

// The bucket has the only copy, and the upstream has dropped the version.
func TestPassingFaultOfTheBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := new(rig.BucketRig)
		g := rig.New(t, b.Option)
		path, zip := b.MoveZip(rig.HelloV, g)
		g.Up.Status("/", http.StatusNotFound, "")
		g.Start(b.Option, retrying)

		var faults flaky
		faults.failures.Store(2)
		b.SetFault(func(context.Context, buckettest.Op, string) error {
			if faults.fault() != nil {
				return artifact.ErrUnavailable
			}
			return nil
		})
		g.Want(path, 200, string(zip))
	})
}

// The mirror must not ask for the list again, so another file shows whether the upstream is down.
func TestOneRetryAfterHidesNoVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, c := range map[string]struct {
			prefix string
			status int
			whole  bool
		}{
			"503 for the list":   {"/example.com/hello/@v/list", 503, true},
			"429 for the list":   {"/example.com/hello/@v/list", 429, true},
			"503 for everything": {"/", 503, false},
		} {
			g := rig.New(t)
			g.Want("/example.com/hello/@v/v1.0.0.mod", 200, "")
			g.Want("/example.com/hello/@v/v1.0.0.zip", 200, "")
			g.Add(strings.Replace(rig.Hello, "v1.0.0", "v1.1.0", 1))
			list, err := upstream.Parse(g.Up.URL(), upstream.Config{RetryFor: retry.DefaultWindow, Transport: g.Net.Transport})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(list.Close)
			g.Start(retrying, func(c *rig.Setup) { c.Upstream, c.ListTTL, c.NoLookAhead = list, time.Nanosecond, true })

			// An outage hides only a version whose go.mod the list could not store.
			g.Up.Status("/example.com/hello/@v/v1.1.0.mod", 404, "")
			g.Want("/example.com/hello/@v/list", 200, "v1.1.0")
			synctest.Wait()
			g.Up.Heal()

			g.Up.Status(c.prefix, c.status, "", "Retry-After", "20")
			for range 2 {
				time.Sleep(time.Millisecond) // the list expires
				if a := g.Want("/example.com/hello/@v/list", 200, ""); strings.Contains(a.Body, "v1.1.0") != c.whole {
					t.Errorf("%s: the list is %q", name, a.Body)
				}
			}
		}
	})
}
