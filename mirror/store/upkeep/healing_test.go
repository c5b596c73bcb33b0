package upkeep_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store"
	"modmirror/mirror/store/upkeep"
)

// In a cluster without an upstream, a scrub finds any damage, and a peer sends the right bytes. The
// damaged bytes are quarantined.
func TestScrubHealsFromPeer(t *testing.T) {
	for _, how := range []string{"flip", "truncate", "remove"} {
		rig.RunInBubble(t, how, func(t *testing.T) {
			c := rig.NewCluster(t, 3)
			refs := c.Fill(12)
			n := c.Nodes[2]
			defer n.Scrubbing()()
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 12 && p.Missing == 0 })
			c.Up.Down(true)
			n.Spoil(how, refs[5])
			n.Spoil(how, refs[7])
			st := n.ScrubAll()
			if st.Found != 2 || st.Health.Bad != 2 {
				t.Errorf("status: %+v", st)
			}
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 12 && p.Missing == 0 && n.Health().Unhealed == 0 })
			for _, ref := range refs {
				if err := n.Blob(ref); err != nil {
					t.Error(err)
				}
			}
			damage := map[string]string{"flip": "bytes", "truncate": "bytes", "remove": "missing"}[how]
			if bad, healed := n.Metric("bad_blobs_total", damage, "scrub"), n.Metric("healed_blobs_total", "peer"); bad != 2 || healed != 2 {
				t.Errorf("counted: %v bad, %v healed", bad, healed)
			}
			list, err := n.Store.Damaged()
			if want := map[bool]int{true: 0, false: 2}[how == "remove"]; err != nil || len(list) != want {
				t.Errorf("in quarantine: %+v, %v, want %d", list, err, want)
			}
			if got := strings.Count(n.Logs.String(), "a stored blob is damaged"); got != 2 {
				t.Errorf("%d alarms in the log", got)
			}
		})
	}
}

// A damaged blob counts as missing until it is repaired, also after a restart.
func TestDamagedBlobIsNotHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		refs := c.Fill(8)
		n := c.Nodes[2]
		stop := n.Scrubbing()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 8 && p.Missing == 0 })
		c.Up.Down(true)
		c.Set(func() { c.Down[0], c.Down[1] = true, true })
		n.Spoil("flip", refs[4])
		st := n.ScrubAll()
		lacks := func(p upkeep.Progress) bool { return p.Watermark == 4 && p.Missing == 1 }
		n.WantProgress(lacks)
		if h := st.Health; h.Unhealed != 1 || h.List[0].Digest != refs[4].Digest.String() || h.List[0].Module != "example.com/m4" || h.List[0].Tries == 0 || h.List[0].Error == "" {
			t.Errorf("health: %+v", h)
		}
		n.Want("/example.com/m4/@v/v1.0.0.zip", 503, "")
		n.Want("/example.com/m5/@v/v1.0.0.zip", 200, "PK")
		stop()
		n.Boot()
		stop = n.Scrubbing()
		n.WantProgress(func(p upkeep.Progress) bool { return lacks(p) && n.Health().Unhealed == 1 })
		// The node gives an ack only after the blob is stored again. It reads the offered bytes to
		// check them.
		mv := module.Version{Path: "example.com/m4", Version: "v1.0.0"}
		zip := c.Up.Artifact(mv, artifact.Zip)
		if err := n.Admit(t.Context(), c.ManifestOf(mv), artifact.Zip, refs[4], strings.NewReader("x"), "node9"); err == nil {
			t.Error("an ack is given for bytes that are not here")
		}
		if err := n.Admit(t.Context(), c.ManifestOf(mv), artifact.Zip, refs[4], bytes.NewReader(zip), "node9"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(rig.PullRetry)
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 8 && p.Missing == 0 && n.Health().Unhealed == 0 })
		stop()
		n.Boot()
		if list, err := n.Store.Damaged(); err != nil || len(list) != 1 || !list[0].Replaced {
			t.Errorf("in quarantine: %+v, %v", list, err)
		}
	})
}

// solo returns a single node, with or without a cluster configuration.
func solo(t *testing.T, peers bool, options ...func(*rig.Setup)) (*rig.Cluster, *rig.Node) {
	c := rig.NewCluster(t, 1, append(options, func(cf *rig.Setup) {
		if !peers {
			cf.Peers, cf.Proofs = nil, nil
		}
	})...)
	return c, c.Nodes[0]
}

// A single node repairs from the upstream, also damage that it finds at its start.
func TestScrubHealsFromUpstream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, peers := range []bool{true, false} {
			c, n := solo(t, peers)
			refs := c.Fill(6)
			stop := n.Scrubbing()
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 6 })
			n.Spoil("flip", refs[1])
			n.Spoil("remove", refs[2])
			st := n.ScrubAll()
			if st.Found != 2 {
				t.Errorf("status: %+v", st)
			}
			n.WantProgress(func(p upkeep.Progress) bool { return p.Missing == 0 && n.Health().Unhealed == 0 })
			if healed := n.Metric("healed_blobs_total", "upstream"); healed != 2 {
				t.Errorf("%v healed", healed)
			}
			for _, ref := range refs {
				if err := n.Blob(ref); err != nil {
					t.Error(err)
				}
			}
			// The process dies after the quarantine, and before the right bytes are back.
			stop()
			n.Spoil("flip", refs[3])
			if d, err := n.Store.Condemn(t.Context(), refs[3].Digest, "test"); d != store.WrongBytes || err != nil {
				t.Fatal(d, err)
			}
			n.Boot()
			stop = n.Scrubbing()
			n.WantProgress(func(p upkeep.Progress) bool { return n.Blob(refs[3]) == nil })
			stop()
		}
	})
}

// While the catalog cannot drop a lost zip, a repacked one is only served, and the report says why. The
// repair succeeds when the upstream has the published bytes again.
func TestScrubReportsAZipThatCannotBeReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, n := solo(t, false, rig.NoHotCache)
		refs := c.Fill(2)
		defer n.Scrubbing()()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 2 })
		mv := module.Version{Path: "example.com/m1", Version: "v1.0.0"}
		c.Up.Tamper(mv, artifact.Zip, mirrortest.Repack)
		n.Spoil("flip", refs[1])
		st := n.ScrubAll()
		if h := st.Health; h.Unhealed != 1 || !strings.Contains(h.List[0].Error, "cannot replace the lost one now") {
			t.Fatalf("health: %+v", h)
		}
		n.UncommittedAnswer("/example.com/m1/@v/v1.0.0.zip", "PK")
		if err := n.Blob(refs[1]); err == nil {
			t.Error("the node holds it")
		}
		if n.Gauge("unhealed_blobs") != 1 || !strings.Contains(n.Logs.String(), "a damaged blob is not repaired") {
			t.Errorf("no alarm: %v\n%s", n.Gauge("unhealed_blobs"), n.Logs)
		}
		c.Up.Heal()
		time.Sleep(rig.PullRetry)
		n.WantProgress(func(p upkeep.Progress) bool { return n.Health().Unhealed == 0 }) // the repair needs no request
		if err := n.Blob(refs[1]); err != nil {
			t.Error(err)
		}
		if q, err := n.Store.Quarantined(); err != nil || len(q) > 0 {
			t.Errorf("the quarantine has %v, %v, want nothing from the upstream", q, err)
		}
	})
}

// If a read finds damage, the client gets the right bytes at once, by GET, HEAD and Range. That
// holds for a single node, and for a cluster without an upstream. The damaged bytes are quarantined
// and counted.
func TestReadHeals(t *testing.T) {
	for _, alone := range []bool{true, false} {
		for _, how := range []string{"flip", "truncate", "remove"} {
			for _, method := range []string{"GET", "HEAD", "Range"} {
				rig.RunInBubble(t, fmt.Sprint(map[bool]string{true: "alone", false: "cluster"}[alone], " ", how, " ", method), func(t *testing.T) {
					c, n := solo(t, false, rig.NoHotCache)
					if !alone {
						c = rig.NewCluster(t, 3)
						n = c.Nodes[1]
					}
					refs := c.Fill(3)
					defer n.Follow()()
					n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 3 && p.Missing == 0 })
					if !alone {
						c.Up.Down(true)
					}
					zip := string(c.Up.Artifact(module.Version{Path: "example.com/m1", Version: "v1.0.0"}, artifact.Zip))
					n.Spoil(how, refs[1])
					n.Store.ForgetVerified(refs[1].Digest) // as after a restart
					readAs(n, method, "/example.com/m1/@v/v1.0.0.zip", zip)
					if err := n.Blob(refs[1]); err != nil {
						t.Error(err)
					}
					time.Sleep(rig.PullRetry)
					n.WantProgress(func(p upkeep.Progress) bool {
						return p.Watermark == 3 && p.Missing == 0 && n.Health().Unhealed == 0 && n.Health().Healed == 1
					})
					from := map[bool]string{true: "upstream", false: "peer"}[alone]
					if bad, healed := n.Metric("bad_blobs_total", "read"), n.Metric("healed_blobs_total", from); bad != 1 || healed != 1 {
						t.Errorf("counted: %v bad, %v healed", bad, healed)
					}
					list, err := n.Store.Damaged()
					if want := map[bool]int{true: 0, false: 1}[how == "remove"]; err != nil || len(list) != want {
						t.Errorf("in quarantine: %+v, %v, want %d", list, err, want)
					}
				})
			}
		}
	}
}

// A blob that has not arrived yet is no loss, neither for a request nor for the scrub.
func TestLateIsNotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		n := c.Nodes[2]
		defer n.Scrubbing()()
		c.Set(func() { c.Down[2] = true }) // node 2 gets no copies
		c.Set(func() { c.Tamper = func(int, io.Reader) io.Reader { return iotest.ErrReader(artifact.ErrUnavailable) } })
		c.Fill(12)
		n.WantProgress(func(p upkeep.Progress) bool { return p.Missing == 12 })
		n.ScrubAll() // nothing can be pulled
		c.Set(func() { c.Tamper = nil })
		for range 3 {
			for i := range 12 {
				n.Want(fmt.Sprintf("/example.com/m%d/@v/v1.0.0.zip", i), 200, "PK")
			}
			n.ScrubAll()
		}
		if bad := n.Metric("bad_blobs_total"); bad != 0 {
			t.Errorf("%v blobs count as damaged\n%s", bad, n.Logs)
		}
	})
}

func TestBlobThatArrivesDuringAFailedReadIsNotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		n, mv := c.Nodes[1], module.Version{Path: "example.com/m0", Version: "v1.0.0"}
		ref := c.Fill(1)[0]
		defer n.Follow()()
		n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 && p.Missing == 0 })

		// The blob is missing at the first look, and arrives while the node reads its catalog.
		n.Spoil("remove", ref)
		c.Set(func() {
			n.OnSeqOf = func() {
				d, err := n.Store.Create(artifact.MaxZip)
				if err == nil {
					_, err = d.Write(c.Up.Artifact(mv, artifact.Zip))
				}
				if err == nil {
					_, err = d.Commit()
				}
				if err != nil {
					t.Error(err)
				}
			}
		})

		err := n.HandleReadError(t.Context(), n.Index.State().Manifests[mv], artifact.Zip, upkeep.ErrMissing)
		if bad := n.Metric("bad_blobs_total"); err != nil || bad != 0 || !n.Store.Has(ref) {
			t.Errorf("got %v, %v damaged blobs, stored: %v; want a stored blob and no damage", err, bad, n.Store.Has(ref))
		}
	})
}

// ReadAs reads a zip in one of the ways in which clients do.
func readAs(n *rig.Node, how, path, zip string) {
	n.T.Helper()
	switch how {
	case "HEAD":
		if a := n.Want(path, 200, "", func(r *http.Request) { r.Method = "HEAD" }); a.Header.Get("Content-Length") != fmt.Sprint(len(zip)) {
			n.T.Errorf("HEAD: %v", a.Header)
		}
	case "Range":
		if a := n.Want(path, 206, "", func(r *http.Request) { r.Header.Set("Range", "bytes=10-99") }); a.Body != zip[10:100] {
			n.T.Errorf("Range: %d bytes, not the right ones", len(a.Body))
		}
	default:
		if a := n.Want(path, 200, ""); a.Body != zip {
			n.T.Errorf("GET: %d bytes, not the right ones", len(a.Body))
		}
	}
}

// A short read of a large zip cuts one answer short. The blob is then repaired, and the next
// answer is whole. A small zip is read and repaired before its answer begins.
func TestReadOfShrinkingFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const small, large = 1 << 10, 8 * rig.ConnBuffer
		for _, size := range []int{small, large} {
			c, n := solo(t, false, rig.NoHotCache)
			body := make([]byte, size)
			for i := range body {
				body[i] = byte('a' + rand.IntN(26))
			}
			mv := c.Up.Add("example.com/big@v1.0.0\n-- go.mod --\nmodule example.com/big\n-- a.go --\npackage a\n// " + string(body) + "\n")
			zipSum, mod := c.Up.Sums(mv)
			c.Sums.Set(mv, zipSum, mod)
			const path = "/example.com/big/@v/v1.0.0.zip"
			zip := string(c.Up.Artifact(mv, artifact.Zip))
			n.Want(path, 200, "PK")
			var armed atomic.Bool
			once := sync.OnceFunc(func() { n.Spoil("truncate", artifact.RefOf([]byte(zip))) })
			n.Step = func(s string) {
				if s == "open" && size == small && armed.Load() {
					once()
				}
			}
			stop := n.Follow()
			n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 })
			armed.Store(true)
			if size == small {
				readAs(n, "GET", path, zip)
			} else {
				resp, err := n.Net.Get(n.Srv.URL + path)
				if err != nil {
					t.Fatal(err)
				}
				once()
				if b, err := io.ReadAll(resp.Body); err == nil {
					t.Errorf("%d bytes come of a file that is shorter than that", len(b))
				}
				resp.Body.Close()
				if bad := n.Metric("bad_blobs_total", "read"); bad != 1 {
					t.Errorf("%v blobs count as damaged, want 1", bad)
				}
				n.WantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 && n.Health().Unhealed == 0 })
				readAs(n, "GET", path, zip)
			}
			stop()
		}
	})
}

// On a real socket, the kernel copies the file, and only its result shows that the file has shrunk.
func TestSendfileOfShrinkingFile(t *testing.T) {
	g := rig.New(t, rig.NoLookAhead)
	const size = 4 << 20 // exceeds the connection's buffers
	mv := g.Add("example.com/big@v1.0.0\n-- go.mod --\nmodule example.com/big\n" + fetchtest.Noise(size))
	const path = "/example.com/big/@v/v1.0.0.zip"
	ref := artifact.RefOf([]byte(g.Want(path, 200, "PK").Body))

	srv := httptest.NewUnstartedServer(g.Site)
	srv.Config.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		if err := c.(*net.TCPConn).SetWriteBuffer(rig.ConnBuffer); err != nil {
			t.Error(err)
		}
		return ctx
	}
	srv.Start()
	defer srv.Close()

	resp, err := srv.Client().Get(srv.URL + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	digest := ref.Digest.String()
	if err := os.Truncate(filepath.Join(g.Dir, "blobs", "sha256", digest[:2], digest), ref.Size-1); err != nil {
		t.Fatal(err)
	}

	if b, err := io.ReadAll(resp.Body); err == nil {
		t.Errorf("got %d bytes of %s from a file that is shorter than that", len(b), mv)
	}
	poll.WaitValue(t, "one damaged blob", func() float64 { return g.MetricNow("bad_blobs_total", "read") },
		func(n float64) bool { return n == 1 })
}
