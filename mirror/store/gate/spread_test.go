package gate_test

import (
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/rig"
)

// A zip is on the disks of enough voters before it is committed: the log accepts it only with their
// acks.
func TestSpread(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		c.Before = func(_ int, p artifact.Publication) {
			held := 0
			for _, n := range c.Nodes {
				if n.Store.Durable(p.Manifest.Zip) == nil {
					held++
				}
			}
			if !p.Manifest.Zip.IsZero() && held < 2 {
				t.Errorf("%d nodes have the zip when it is proposed", held)
			}
		}
		c.Nodes[0].Want(rig.ZipPath, 200, "PK")
		c.Nodes[0].Want(rig.HelloPath+"v1.0.0.mod", 200, "module") // inline: no copies, no acks
		c.Up.Down(true)
		for _, n := range c.Nodes {
			n.Want(rig.ZipPath, 200, "PK")
			n.Want(rig.HelloPath+"v1.0.0.mod", 200, "module")
		}
	})
}

// A go.mod that is too large for the log travels like a zip.
func TestSpreadLargeMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, rig.NoHotCache)
		mv := c.Up.Add("example.com/large@v1.0.0\n-- go.mod --\nmodule example.com/large\n" + strings.Repeat("// much to say\n", 5000) + "-- a.go --\npackage a\n")
		zip, mod := c.Up.Sums(mv)
		c.Sums.Set(mv, zip, mod)
		for _, n := range c.Nodes {
			n.Want("/example.com/large/@v/v1.0.0.mod", 200, "much to say")
		}
		n := c.Nodes[1]
		man, _ := n.Index.Manifest(t.Context(), mv)
		n.Lose(man.Mod)
		c.Up.Down(true)
		n.Want("/example.com/large/@v/v1.0.0.mod", 200, "much to say")
	})
}

// The copying begins when the download has ended: the check waits here until a copy has arrived.
func TestSpreadBesideCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 2)
		arrived := make(chan struct{})
		c.Spread = func(int, artifact.Manifest) error { close(arrived); return nil }
		c.Nodes[0].Step = func(step string) {
			if step == "check" {
				<-arrived
			}
		}
		c.Nodes[0].Want(rig.ZipPath, 200, "PK")
	})
}

// With too few copies, nothing is committed and the client sees an outage. The blob stays for the
// next attempt.
func TestSpreadTooFew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		c.Set(func() { c.Down[1], c.Down[2] = true, true })
		c.Nodes[0].Want(rig.ZipPath, 503, "too few other nodes have a copy")
		if !c.Nodes[0].Index.Empty() {
			t.Error("something is committed")
		}
		if !c.Nodes[0].Store.Has(artifact.RefOf(c.Up.Artifact(rig.HelloV, artifact.Zip))) {
			t.Error("the blob is gone")
		}
		c.Set(func() { c.Down[1] = false })
		c.Nodes[0].Want(rig.ZipPath, 200, "PK")
	})
}

// No node stores bytes that fail the check. The next source's bytes are spread instead.
func TestSpreadOfLies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		evil := mirrortest.Zip(rig.HelloV, map[string]string{"go.mod": "module example.com/hello\n", "hello.go": "package evil\n"})
		c.Up.Tamper(rig.HelloV, artifact.Zip, func([]byte) []byte { return evil })
		c.Nodes[0].Want(rig.ZipPath, 403, "checksum mismatch")
		for _, n := range c.Nodes {
			n.NothingStored()
		}
		good := c.Net.NewUpstream()
		good.Add(rig.Hello)
		c.Nodes[0].Options = []func(*rig.Setup){func(cf *rig.Setup) { cf.Upstream = c.Net.Proxies(c.Up, good) }}
		c.Nodes[0].Boot()
		c.Nodes[0].Want(rig.ZipPath, 200, "PK")
	})
}

// Two nodes both act as the owner, and get different bytes with one sum. The first commit wins,
// and both serve it.
func TestTwoOwners(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		c.Owner = func(_ module.Version, asker int) int { return asker }
		zip := c.Up.Artifact(rig.HelloV, artifact.Zip)
		again := mirrortest.Repack(zip)
		other := c.Net.NewUpstream()
		other.Add(rig.Hello)
		other.Tamper(rig.HelloV, artifact.Zip, func([]byte) []byte { return again })
		c.Nodes[1].Options = []func(*rig.Setup){func(cf *rig.Setup) { cf.Upstream = c.Net.Proxies(other) }}
		c.Nodes[1].Boot()

		var meet sync.WaitGroup // both have their copies before either commits
		meet.Add(2)
		var once [3]sync.Once
		c.Set(func() {
			c.Before = func(from int, p artifact.Publication) { once[from].Do(func() { meet.Done(); meet.Wait() }) }
		})
		var got [2]string
		var both sync.WaitGroup
		for i := range got {
			both.Go(func() { got[i] = c.Nodes[i].Want(rig.ZipPath, 200, "PK").Body })
		}
		both.Wait()
		if got[0] != got[1] || got[0] != string(zip) && got[0] != string(again) {
			t.Errorf("the nodes serve %d and %d bytes", len(got[0]), len(got[1]))
		}
		if c.Nodes[2].Want(rig.ZipPath, 200, "PK").Body != got[0] {
			t.Error("the third node serves other bytes")
		}
		for _, n := range c.Nodes {
			if got := n.Metric("verification_failures_total"); got != 0 {
				t.Errorf("%v alarms", got)
			}
		}
	})
}

// If peers refuse the owner's copies and other bytes are committed meanwhile, the owner serves
// those. The peers' reason does not matter.
func TestOutrun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, refuses := range []error{nil, artifact.ErrUnavailable} {
			c := rig.NewCluster(t, 3)
			c.Owner = func(_ module.Version, asker int) int { return asker }
			zip := c.Up.Artifact(rig.HelloV, artifact.Zip)
			var once sync.Once
			var outrun atomic.Bool
			c.Spread = func(int, artifact.Manifest) error {
				if outrun.Load() {
					return refuses
				}
				return nil
			}
			c.Nodes[0].Step = func(step string) {
				if step == "record" {
					once.Do(func() {
						c.Set(func() { c.Nodes[0].Paused = refuses == nil }) // it learns of the blob only from the other nodes
						c.Nodes[1].Want(rig.ZipPath, 200, "PK")
						c.Up.Tamper(rig.HelloV, artifact.Zip, mirrortest.Repack)
						outrun.Store(true)
					})
				}
			}
			if got := c.Nodes[0].Want(rig.ZipPath, 200, "PK").Body; got != string(zip) {
				t.Error("other bytes than those that are committed")
			}
		}
	})
}

// A node whose blob is lost or damaged pulls it from a peer, and clients see no error.
func TestReadThrough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, func(cf *rig.Setup) { cf.HotBytes = 1 })
		c.Nodes[0].Want(rig.ZipPath, 200, "PK")
		ref := c.Nodes[0].ZipRef()
		c.Up.Down(true)
		n := c.Nodes[0]
		n.Lose(ref)
		n.Want(rig.ZipPath, 200, "PK")
		if err := n.Store.Verify(t.Context(), ref); err != nil {
			t.Error(err)
		}
		n.Lose(ref)
		n.Want("/cached-only"+rig.ZipPath, 200, "PK") // the cluster holds it
		n.Rot(ref)
		n.Want(rig.ZipPath, 200, "PK")
		if err := n.Store.Verify(t.Context(), ref); err != nil {
			t.Error(err)
		}
		if got := n.Metric("pulls_total", "done"); got != 3 {
			t.Errorf("%v pulls counted", got)
		}
		n.Options = append(n.Options, func(cf *rig.Setup) { cf.Upstream = nil })
		n.Boot()
		n.Lose(ref)
		n.Want(rig.ZipPath, 200, "PK")
	})
}

// A hundred clients that ask for a missing blob cause one pull.
func TestReadThroughOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 2)
		c.Nodes[0].Want(rig.ZipPath, 200, "PK")
		n := c.Nodes[1]
		n.Lose(n.ZipRef())
		gate := make(chan struct{})
		c.Set(func() {
			c.Tamper = func(_ int, body io.Reader) io.Reader { return io.MultiReader(&rig.Waiting{Gate: gate}, body) }
		})
		var all sync.WaitGroup
		for range 100 {
			all.Go(func() { n.Want(rig.ZipPath, 200, "PK") })
		}
		synctest.Wait()
		close(gate)
		all.Wait()
		if got := c.Fetches(1, 0); got != 1 {
			t.Errorf("%d pulls", got)
		}
	})
}

// A peer that sends wrong or incomplete bytes is skipped. If no other peer has the blob, the
// upstream is asked.
func TestReadThroughLies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for fault, tamper := range map[string]func(io.Reader) io.Reader{
			"wrong": func(r io.Reader) io.Reader { return io.MultiReader(strings.NewReader("x"), r) },
			"cut":   func(r io.Reader) io.Reader { return io.LimitReader(r, 50) },
		} {
			c := rig.NewCluster(t, 3, func(cf *rig.Setup) { cf.HotBytes = 1 })
			c.Nodes[0].Want(rig.ZipPath, 200, "PK")
			c.Nodes[1].Want(rig.ZipPath, 200, "PK") // the commit needed a copy on only one of the two peers
			n := c.Nodes[2]
			zip := n.Want(rig.ZipPath, 200, "PK").Body
			liar := func(ids ...int) {
				c.Set(func() {
					c.Tamper = func(from int, body io.Reader) io.Reader {
						if slices.Contains(ids, from) {
							return tamper(body)
						}
						return body
					}
				})
			}
			liar(0)
			n.Lose(n.ZipRef())
			if got := n.Want(rig.ZipPath, 200, "PK").Body; got != zip || c.Fetches(2, 1) == 0 {
				t.Errorf("%s: served %d bytes after %v", fault, len(got), c.Fetched)
			}
			refused := n.Metric("verification_failures_total", "peer")
			if fault == "wrong" && (refused != 1 || !strings.Contains(quarantined(n.Rig), "peer node0")) || fault == "cut" && refused != 0 {
				t.Errorf("%s: %v refused, quarantine %q", fault, refused, quarantined(n.Rig))
			}
			liar(0, 1)
			n.Lose(n.ZipRef())
			before := c.Up.Count(rig.ZipPath)
			if got := n.Want(rig.ZipPath, 200, "PK").Body; got != zip || c.Up.Count(rig.ZipPath) != before+1 {
				t.Errorf("%s: served %d bytes, %d questions to the upstream", fault, len(got), c.Up.Count(rig.ZipPath)-before)
			}
			c.Up.Down(true)
			n.Lose(n.ZipRef())
			n.Want(rig.ZipPath, 503, "")
		}
	})
}

// A published blob that no node and no upstream has is an outage, not a 404.
func TestLostEverywhere(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 2, func(cf *rig.Setup) { cf.HotBytes = 1 })
		c.Nodes[0].Want(rig.ZipPath, 200, "PK")
		ref := c.Nodes[0].ZipRef()
		c.Nodes[0].Lose(ref)
		c.Nodes[1].Lose(ref)
		c.Nodes[1].Start(func(cf *rig.Setup) {
			cf.Index, cf.Proofs, cf.Peers, cf.Upstream = rig.ClusterIndex{MemIndex: c.Nodes[1].Index, N: c.Nodes[1]}, c.Nodes[1], &rig.FakePeers{Cluster: c, Self: 1}, nil
		})
		c.Nodes[1].Want(rig.ZipPath, 503, "missing here")
		c.Up.Down(true)
		if a := c.Nodes[0].Request(rig.ZipPath, func(r *http.Request) { r.Header.Set("Disable-Module-Fetch", "true") }); a.Status != 503 {
			t.Errorf("cached only: %d", a.Status)
		}
	})
}
