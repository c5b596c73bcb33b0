package mirror

import (
	"bytes"
	"context"
	"errors"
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
	"modmirror/mirror/store"
	"modmirror/mirror/store/upkeep"
)

// spoil damages a blob as a disk would, without the traces of a write.
func (n *node) spoil(how string, ref artifact.Ref) {
	n.t.Helper()
	synctest.Wait() // a prefetch may still read the zip

	name := filepath.Join(n.dir, "blobs", "sha256", ref.Digest.String()[:2], ref.Digest.String())
	fi, err := os.Stat(name)
	if err != nil {
		n.t.Fatal(err)
	}
	b, err := os.ReadFile(name)
	if err != nil {
		n.t.Fatal(err)
	}
	switch how {
	case "flip":
		b = bytes.Clone(b)
		b[len(b)/2] ^= 1
		err = errors.Join(os.WriteFile(name, b, 0o600), os.Chtimes(name, time.Time{}, fi.ModTime()))
	case "truncate":
		err = errors.Join(os.Truncate(name, fi.Size()-1), os.Chtimes(name, time.Time{}, fi.ModTime()))
	case "remove":
		err = os.Remove(name)
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

// scrubAll runs a whole scrub, and checks that each repair was tried.
func (n *node) scrubAll() upkeep.ScrubReport {
	n.t.Helper()
	time.Sleep(time.Second) // a scrub is identified by its time
	asked := n.Scrubber().Start(0)
	synctest.Wait()

	st := n.Report()
	if !st.Done.Equal(asked) || st.Health.Untried != 0 {
		n.t.Fatalf("the scrub does not end: %+v\n%s", st, n.logs)
	}
	return st
}

// scrubbing runs the syncer and its scrubber.
func (n *node) scrubbing() (stop func()) {
	unfollow := n.follow()
	ctx, cancel := context.WithCancel(n.t.Context())
	done := make(chan error, 1)
	scrubber := n.Scrubber()
	go func() { done <- scrubber.Run(ctx) }()
	return func() {
		cancel()
		if err := <-done; err != nil {
			n.t.Error(err)
		}
		unfollow()
	}
}

func (n *node) blob(ref artifact.Ref) error { return n.store.Verify(n.t.Context(), ref) }

// In a cluster without an upstream, a scrub finds any damage, and a peer sends the right bytes. The
// damaged bytes are quarantined.
func TestScrubHealsFromPeer(t *testing.T) {
	for _, how := range []string{"flip", "truncate", "remove"} {
		runInBubble(t, how, func(t *testing.T) {
			c := newCluster(t, 3)
			refs := c.fill(12)
			n := c.nodes[2]
			defer n.scrubbing()()
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 12 && p.Missing == 0 })
			c.up.Down(true)
			n.spoil(how, refs[5])
			n.spoil(how, refs[7])
			st := n.scrubAll()
			if st.Found != 2 || st.Health.Bad != 2 {
				t.Errorf("status: %+v", st)
			}
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 12 && p.Missing == 0 && n.Health().Unhealed == 0 })
			for _, ref := range refs {
				if err := n.blob(ref); err != nil {
					t.Error(err)
				}
			}
			damage := map[string]string{"flip": "bytes", "truncate": "bytes", "remove": "missing"}[how]
			if bad, healed := n.metric("bad_blobs_total", damage, "scrub"), n.metric("healed_blobs_total", "peer"); bad != 2 || healed != 2 {
				t.Errorf("counted: %v bad, %v healed", bad, healed)
			}
			list, err := n.store.Damaged()
			if want := map[bool]int{true: 0, false: 2}[how == "remove"]; err != nil || len(list) != want {
				t.Errorf("in quarantine: %+v, %v, want %d", list, err, want)
			}
			if got := strings.Count(n.logs.String(), "a stored blob is damaged"); got != 2 {
				t.Errorf("%d alarms in the log", got)
			}
		})
	}
}

// A damaged blob counts as missing until it is repaired, also after a restart.
func TestDamagedBlobIsNotHeld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		refs := c.fill(8)
		n := c.nodes[2]
		stop := n.scrubbing()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 8 && p.Missing == 0 })
		c.up.Down(true)
		c.set(func() { c.down[0], c.down[1] = true, true })
		n.spoil("flip", refs[4])
		st := n.scrubAll()
		lacks := func(p upkeep.Progress) bool { return p.Watermark == 4 && p.Missing == 1 }
		n.wantProgress(lacks)
		if h := st.Health; h.Unhealed != 1 || h.List[0].Digest != refs[4].Digest.String() || h.List[0].Module != "example.com/m4" || h.List[0].Tries == 0 || h.List[0].Error == "" {
			t.Errorf("health: %+v", h)
		}
		n.want("/example.com/m4/@v/v1.0.0.zip", 503, "")
		n.want("/example.com/m5/@v/v1.0.0.zip", 200, "PK")
		stop()
		n.boot()
		stop = n.scrubbing()
		n.wantProgress(func(p upkeep.Progress) bool { return lacks(p) && n.Health().Unhealed == 1 })
		// The node gives an ack only after the blob is stored again. It reads the offered bytes to
		// check them.
		mv := module.Version{Path: "example.com/m4", Version: "v1.0.0"}
		zip := c.up.Artifact(mv, artifact.Zip)
		if err := n.Admit(t.Context(), c.manifestOf(mv), artifact.Zip, refs[4], strings.NewReader("x"), "node9"); err == nil {
			t.Error("an ack is given for bytes that are not here")
		}
		if err := n.Admit(t.Context(), c.manifestOf(mv), artifact.Zip, refs[4], bytes.NewReader(zip), "node9"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(pullRetry)
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 8 && p.Missing == 0 && n.Health().Unhealed == 0 })
		stop()
		n.boot()
		if list, err := n.store.Damaged(); err != nil || len(list) != 1 || !list[0].Replaced {
			t.Errorf("in quarantine: %+v, %v", list, err)
		}
	})
}

// solo returns a single node, with or without a cluster configuration.
func solo(t *testing.T, peers bool) (*cluster, *node) {
	c := newCluster(t, 1, func(cf *setup) {
		if !peers {
			cf.Peers, cf.Proofs = nil, nil
		}
	})
	return c, c.nodes[0]
}

// A single node repairs from the upstream, also damage that it finds at its start.
func TestScrubHealsFromUpstream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, peers := range []bool{true, false} {
			c, n := solo(t, peers)
			refs := c.fill(6)
			stop := n.scrubbing()
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 6 })
			n.spoil("flip", refs[1])
			n.spoil("remove", refs[2])
			st := n.scrubAll()
			if st.Found != 2 {
				t.Errorf("status: %+v", st)
			}
			n.wantProgress(func(p upkeep.Progress) bool { return p.Missing == 0 && n.Health().Unhealed == 0 })
			if healed := n.metric("healed_blobs_total", "upstream"); healed != 2 {
				t.Errorf("%v healed", healed)
			}
			for _, ref := range refs {
				if err := n.blob(ref); err != nil {
					t.Error(err)
				}
			}
			// The process dies after the quarantine, and before the right bytes are back.
			stop()
			n.spoil("flip", refs[3])
			if d, err := n.store.Condemn(t.Context(), refs[3].Digest, "test"); d != store.WrongBytes || err != nil {
				t.Fatal(d, err)
			}
			n.boot()
			stop = n.scrubbing()
			n.wantProgress(func(p upkeep.Progress) bool { return n.blob(refs[3]) == nil })
			stop()
		}
	})
}

// A repacked zip with the same go.sum hash does not replace the published bytes, and the report
// says why. The repair succeeds when the upstream has the right bytes again.
func TestScrubHealsWithTheSameBytesOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, n := solo(t, false)
		refs := c.fill(2)
		defer n.scrubbing()()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 2 })
		mv := module.Version{Path: "example.com/m1", Version: "v1.0.0"}
		c.up.Tamper(mv, artifact.Zip, mirrortest.Repack)
		n.spoil("flip", refs[1])
		st := n.scrubAll()
		if h := st.Health; h.Unhealed != 1 || !strings.Contains(h.List[0].Error, "the source now has other bytes than those that were published") || !strings.Contains(h.List[0].Error, "never changes") {
			t.Fatalf("health: %+v", h)
		}
		n.hot.Delete("/example.com/m1/@v/v1.0.0.zip")
		n.want("/example.com/m1/@v/v1.0.0.zip", 503, "other bytes than those that were published")
		if err := n.blob(refs[1]); err == nil {
			t.Error("the node holds it")
		}
		if n.gauge("unhealed_blobs") != 1 || !strings.Contains(n.logs.String(), "a damaged blob is not repaired") {
			t.Errorf("no alarm: %v\n%s", n.gauge("unhealed_blobs"), n.logs)
		}
		c.up.Heal()
		time.Sleep(pullRetry)
		n.wantProgress(func(p upkeep.Progress) bool { return n.Health().Unhealed == 0 }) // the repair needs no request
		if err := n.blob(refs[1]); err != nil {
			t.Error(err)
		}
		if q, err := n.store.Quarantined(); err != nil || len(q) != 1 {
			t.Errorf("what the upstream sent: %v, %v", q, err)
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
				runInBubble(t, fmt.Sprint(map[bool]string{true: "alone", false: "cluster"}[alone], " ", how, " ", method), func(t *testing.T) {
					c, n := solo(t, false)
					if !alone {
						c = newCluster(t, 3)
						n = c.nodes[1]
					}
					refs := c.fill(3)
					defer n.follow()()
					n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 3 && p.Missing == 0 })
					if !alone {
						c.up.Down(true)
					}
					zip := string(c.up.Artifact(module.Version{Path: "example.com/m1", Version: "v1.0.0"}, artifact.Zip))
					n.spoil(how, refs[1])
					n.store.ForgetVerified(refs[1].Digest) // as after a restart
					n.hot.Delete("/example.com/m1/@v/v1.0.0.zip")
					n.readAs(method, "/example.com/m1/@v/v1.0.0.zip", zip)
					if err := n.blob(refs[1]); err != nil {
						t.Error(err)
					}
					time.Sleep(pullRetry)
					n.wantProgress(func(p upkeep.Progress) bool {
						return p.Watermark == 3 && p.Missing == 0 && n.Health().Unhealed == 0 && n.Health().Healed == 1
					})
					from := map[bool]string{true: "upstream", false: "peer"}[alone]
					if bad, healed := n.metric("bad_blobs_total", "read"), n.metric("healed_blobs_total", from); bad != 1 || healed != 1 {
						t.Errorf("counted: %v bad, %v healed", bad, healed)
					}
					list, err := n.store.Damaged()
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
		c := newCluster(t, 3)
		n := c.nodes[2]
		defer n.scrubbing()()
		c.set(func() { c.down[2] = true }) // node 2 gets no copies
		c.set(func() { c.tamper = func(int, io.Reader) io.Reader { return iotest.ErrReader(artifact.ErrUnavailable) } })
		c.fill(12)
		n.wantProgress(func(p upkeep.Progress) bool { return p.Missing == 12 })
		n.scrubAll() // nothing can be pulled
		c.set(func() { c.tamper = nil })
		for range 3 {
			for i := range 12 {
				n.want(fmt.Sprintf("/example.com/m%d/@v/v1.0.0.zip", i), 200, "PK")
			}
			n.scrubAll()
		}
		if bad := n.metric("bad_blobs_total"); bad != 0 {
			t.Errorf("%v blobs count as damaged\n%s", bad, n.logs)
		}
	})
}

func TestBlobThatArrivesDuringAFailedReadIsNotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		n, mv := c.nodes[1], module.Version{Path: "example.com/m0", Version: "v1.0.0"}
		ref := c.fill(1)[0]
		defer n.follow()()
		n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 && p.Missing == 0 })

		// The blob is missing at the first look, and arrives while the node reads its catalog.
		n.spoil("remove", ref)
		c.set(func() {
			n.onSeqOf = func() {
				d, err := n.store.Create(artifact.MaxZip)
				if err == nil {
					_, err = d.Write(c.up.Artifact(mv, artifact.Zip))
				}
				if err == nil {
					_, err = d.Commit()
				}
				if err != nil {
					t.Error(err)
				}
			}
		})

		err := n.HandleReadError(t.Context(), n.index.State().Manifests[mv], artifact.Zip, upkeep.ErrMissing)
		if bad := n.metric("bad_blobs_total"); err != nil || bad != 0 || !n.store.Has(ref) {
			t.Errorf("got %v, %v damaged blobs, stored: %v; want a stored blob and no damage", err, bad, n.store.Has(ref))
		}
	})
}

// readAs reads a zip in one of the ways in which clients do.
func (n *node) readAs(how, path, zip string) {
	n.t.Helper()
	switch how {
	case "HEAD":
		if a := n.want(path, 200, "", func(r *http.Request) { r.Method = "HEAD" }); a.header.Get("Content-Length") != fmt.Sprint(len(zip)) {
			n.t.Errorf("HEAD: %v", a.header)
		}
	case "Range":
		if a := n.want(path, 206, "", func(r *http.Request) { r.Header.Set("Range", "bytes=10-99") }); a.body != zip[10:100] {
			n.t.Errorf("Range: %d bytes, not the right ones", len(a.body))
		}
	default:
		if a := n.want(path, 200, ""); a.body != zip {
			n.t.Errorf("GET: %d bytes, not the right ones", len(a.body))
		}
	}
}

// A short read of a large zip cuts one answer short. The blob is then repaired, and the next
// answer is whole. A small zip is read and repaired before its answer begins.
func TestReadOfShrinkingFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, size := range []int{1 << 10, 8 * connBuffer} {
			c, n := solo(t, false)
			body := make([]byte, size)
			for i := range body {
				body[i] = byte('a' + rand.IntN(26))
			}
			mv := c.up.Add("example.com/big@v1.0.0\n-- go.mod --\nmodule example.com/big\n-- a.go --\npackage a\n// " + string(body) + "\n")
			zipSum, mod := c.up.Sums(mv)
			c.sums.Set(mv, zipSum, mod)
			const path = "/example.com/big/@v/v1.0.0.zip"
			zip := string(c.up.Artifact(mv, artifact.Zip))
			n.want(path, 200, "PK")
			var armed atomic.Bool
			once := sync.OnceFunc(func() { n.spoil("truncate", artifact.RefOf([]byte(zip))) })
			n.step = func(s string) {
				if s == "open" && size < maxHot && armed.Load() {
					once()
				}
			}
			stop := n.follow()
			n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 })
			n.hot.Delete(path)
			armed.Store(true)
			if size < maxHot {
				n.readAs("GET", path, zip)
			} else {
				resp, err := n.net.get(n.srv.URL + path)
				if err != nil {
					t.Fatal(err)
				}
				once()
				if b, err := io.ReadAll(resp.Body); err == nil {
					t.Errorf("%d bytes come of a file that is shorter than that", len(b))
				}
				resp.Body.Close()
				if bad := n.metric("bad_blobs_total", "read"); bad != 1 {
					t.Errorf("%v blobs count as damaged, want 1", bad)
				}
				n.wantProgress(func(p upkeep.Progress) bool { return p.Watermark == 1 && n.Health().Unhealed == 0 })
				n.readAs("GET", path, zip)
			}
			stop()
		}
	})
}

// On a real socket, the kernel copies the file, and only its result shows that the file has shrunk.
func TestSendfileOfShrinkingFile(t *testing.T) {
	g := newRig(t, noLookAhead)
	const size = 4 << 20 // exceeds the connection's buffers
	mv := g.add("example.com/big@v1.0.0\n-- go.mod --\nmodule example.com/big\n" + fetchtest.Noise(size))
	const path = "/example.com/big/@v/v1.0.0.zip"
	ref := artifact.RefOf([]byte(g.want(path, 200, "PK").body))

	srv := httptest.NewUnstartedServer(g.site)
	srv.Config.ConnContext = func(ctx context.Context, c net.Conn) context.Context {
		if err := c.(*net.TCPConn).SetWriteBuffer(connBuffer); err != nil {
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
	if err := os.Truncate(filepath.Join(g.dir, "blobs", "sha256", digest[:2], digest), ref.Size-1); err != nil {
		t.Fatal(err)
	}

	if b, err := io.ReadAll(resp.Body); err == nil {
		t.Errorf("got %d bytes of %s from a file that is shorter than that", len(b), mv)
	}
	poll.WaitValue(t, "one damaged blob", func() float64 { return g.metricNow("bad_blobs_total", "read") },
		func(n float64) bool { return n == 1 })
}
