package gate_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/gate"
)

// An info or go.mod is fetched while its record is looked up. A zip is not requested before the
// record is known.
func TestEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod} {
			path := rig.HelloPath + "v1.0.0." + k.String()
			var g *rig.Rig
			g = rig.New(t, func(c *rig.Setup) {
				c.Checksums = rig.Patient{Checksums: c.Checksums.(*fetchtest.Checksums), Wait: func(ctx context.Context) error { return g.Up.Await(ctx, path, 1) }}
			})
			g.Want(path, 200, "")
			if n := g.Up.Count(path); n != 1 {
				t.Errorf("%s was fetched %d times", path, n)
			}
		}
		zip := rig.HelloPath + "v1.0.0.zip"
		var g *rig.Rig
		g = rig.New(t, func(c *rig.Setup) {
			c.Checksums = rig.Patient{Checksums: c.Checksums.(*fetchtest.Checksums), Wait: func(context.Context) error {
				if n := g.Up.Count(zip); n != 0 {
					return errors.New("the zip was asked for first")
				}
				return nil
			}}
		})
		g.Want(zip, 200, "")
	})
}

// A file that was fetched during the lookup still needs a record with its sum.
func TestEarlyPassesTheGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) { c.FetchBudget = time.Second })
		g.Sums.Delete(rig.HelloV)
		g.Want(rig.HelloPath+"v1.0.0.mod", 503, "")
		g.NothingStored()
		g.Sums.Set(rig.HelloV, "h1:"+strings.Repeat("A", 43)+"=", artifact.ModSum([]byte("module example.com/other\n")))
		if n := g.Metric("verification_failures_total"); n != 0 {
			t.Errorf("%v failures without a record", n)
		}
		g.Want(rig.HelloPath+"v1.0.0.mod", 403, "checksum mismatch")
		g.NothingStored()
		if n := g.Metric("verification_failures_total", gate.FailSum); n != 1 {
			t.Errorf("one wrong go.mod counts as %v failures", n)
		}
	})
}

// A broken, short or missing body gives the same answer if it was fetched during the lookup.
func TestEarlyBroken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tries := 0
		g := rig.New(t, rig.NoLookAhead, func(c *rig.Setup) {
			up := c.Upstream
			c.Upstream = rig.Source{Upstream: up, OnFetch: func(ctx context.Context, m module.Version, k artifact.Kind, accept func(io.Reader, int64, string) error) error {
				if tries++; tries == 1 {
					return accept(strings.NewReader("module"), 100, "first")
				}
				return up.Open(m).Fetch(ctx, k, nil, accept)
			}}
		})
		g.Want(rig.HelloPath+"v1.0.0.mod", 200, "module example.com/hello")
		if tries != 2 {
			t.Errorf("%d tries", tries)
		}
		g.Add("example.com/hello@v1.1.0\n-- go.mod --\nmodule example.com/hello\n")
		g.Up.Status(rig.HelloPath+"v1.1.0.info", 503, "busy")
		g.Want(rig.HelloPath+"v1.1.0.info", 503, "")
	})
}
