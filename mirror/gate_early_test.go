package mirror

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/store/gate"
)

// patient is a checksum database that answers once the upstream was asked for the artifact itself.
type patient struct {
	*fetchtest.Checksums
	wait func(ctx context.Context) error
}

func (p patient) Record(ctx context.Context, m module.Version) (artifact.Record, error) {
	if err := p.wait(ctx); err != nil {
		return artifact.Record{}, fmt.Errorf("%w: %w", err, artifact.ErrUnavailable)
	}
	return p.Checksums.Record(ctx, m)
}

// An info or go.mod is fetched while its record is looked up. A zip is not requested before the
// record is known.
func TestEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod} {
			path := helloPath + "v1.0.0." + k.String()
			var g *rig
			g = newRig(t, func(c *setup) {
				c.Checksums = patient{c.Checksums.(*fetchtest.Checksums), func(ctx context.Context) error { return g.up.Await(ctx, path, 1) }}
			})
			g.want(path, 200, "")
			if n := g.up.Count(path); n != 1 {
				t.Errorf("%s was fetched %d times", path, n)
			}
		}
		zip := helloPath + "v1.0.0.zip"
		var g *rig
		g = newRig(t, func(c *setup) {
			c.Checksums = patient{c.Checksums.(*fetchtest.Checksums), func(context.Context) error {
				if n := g.up.Count(zip); n != 0 {
					return errors.New("the zip was asked for first")
				}
				return nil
			}}
		})
		g.want(zip, 200, "")
	})
}

// A file that was fetched during the lookup still needs a record with its sum.
func TestEarlyPassesTheGate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, func(c *setup) { c.FetchBudget = time.Second })
		g.sums.Delete(helloV)
		g.want(helloPath+"v1.0.0.mod", 503, "")
		g.nothingStored()
		g.sums.Set(helloV, "h1:"+strings.Repeat("A", 43)+"=", artifact.ModSum([]byte("module example.com/other\n")))
		if n := g.metric("verification_failures_total"); n != 0 {
			t.Errorf("%v failures without a record", n)
		}
		g.want(helloPath+"v1.0.0.mod", 403, "checksum mismatch")
		g.nothingStored()
		if n := g.metric("verification_failures_total", gate.FailSum); n != 1 {
			t.Errorf("one wrong go.mod counts as %v failures", n)
		}
	})
}

// A broken, short or missing body gives the same answer if it was fetched during the lookup.
func TestEarlyBroken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tries := 0
		g := newRig(t, func(c *setup) {
			up := c.Upstream
			c.Upstream = source{up, func(ctx context.Context, m module.Version, k artifact.Kind, accept func(io.Reader, int64, string) error) error {
				if tries++; tries == 1 {
					return accept(strings.NewReader("module"), 100, "first")
				}
				return up.Fetch(ctx, m, k, nil, accept)
			}}
		})
		g.want(helloPath+"v1.0.0.mod", 200, "module example.com/hello")
		if tries != 2 {
			t.Errorf("%d tries", tries)
		}
		g.add("example.com/hello@v1.1.0\n-- go.mod --\nmodule example.com/hello\n")
		g.up.Status(helloPath+"v1.1.0.info", 503, "busy")
		g.want(helloPath+"v1.1.0.info", 503, "")
	})
}
