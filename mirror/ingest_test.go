package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/upstream"
)

// Bytes that differ from the record are refused with 403 and both hashes. They are quarantined, and
// not stored. The next source is asked.
func TestTampered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		change := func(b []byte) []byte {
			return bytes.Replace(b, []byte("example.com/hello"), []byte("example.com/he11o"), 1)
		}
		zipped := func([]byte) []byte {
			return mirrortest.Zip(helloV, map[string]string{"go.mod": "module example.com/hello\n", "hello.go": "package evil\n"})
		}
		for k, tamper := range map[artifact.Kind]func([]byte) []byte{artifact.Mod: change, artifact.Zip: zipped} {
			g := newRig(t)
			zip, mod := g.up.Sums(helloV)
			g.up.Tamper(helloV, k, tamper)
			got, want := artifact.ModSum(change(g.up.Artifact(helloV, artifact.Mod))), mod
			if k == artifact.Zip {
				got, want = mirrortest.ZipSum(zipped(nil)), zip
			}
			path := helloPath + "v1.0.0." + k.String()
			evidence := fmt.Sprintf("checksum mismatch: upstream %s, sumdb %s", got, want)
			g.want(path, 403, evidence)
			g.nothingStored()
			if q, err := g.store.Quarantined(); err != nil || len(q) != 1 || !strings.Contains(q[0].Reason, evidence) {
				t.Errorf("%s: quarantine = %+v, %v", k, q, err)
			}
			if n := g.metric("verification_failures_total", "checksum"); n != 1 {
				t.Errorf("%s: %v failures counted", k, n)
			}
			if logs := g.logs.String(); !strings.Contains(logs, "level=ERROR") || !strings.Contains(logs, got) || !strings.Contains(logs, want) {
				t.Errorf("%s: no evidence in the log:\n%s", k, logs)
			}
			// The next source has the right bytes.
			good := g.net.newUpstream()
			good.Add(hello)
			g.start(func(c *setup) { c.Upstream = g.net.proxies(g.up, good) })
			g.want(path, 200, "")
			// A source that has recovered is used again: the refusal is not cached.
			g = newRig(t)
			g.up.Tamper(helloV, k, tamper)
			g.want(path, 403, "")
			g.up.Heal()
			g.want(path, 200, "")
		}
	})
}

// A verified artifact stays when another one of its version is wrong.
func TestOnePartWrong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.want(helloPath+"v1.0.0.info", 200, "")
		g.up.Tamper(helloV, artifact.Mod, func(b []byte) []byte { return append(b, '\n') })
		g.want(helloPath+"v1.0.0.mod", 403, "(go.mod)")
		g.want(helloPath+"v1.0.0.info", 200, "")
		if man, _ := g.index.Manifest(t.Context(), helloV); !man.Mod.IsZero() || man.Info.IsZero() {
			t.Errorf("manifest = %+v", man)
		}
	})
}

// The go.mod in the zip and the .mod each have their own line in the record, and may differ.
func TestTwoGoMods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const mod = "module example.com/crlf\n"
		archive := "example.com/crlf@v1.0.0\n-- .mod --\n" + mod + "-- go.mod --\nmodule example.com/crlf\r\n"
		c := newCluster(t, 3)
		mv := c.up.Add(archive)
		zip, sum := c.up.Sums(mv)
		c.sums.Set(mv, zip, sum)
		for _, n := range c.nodes { // one ingests it, the others admit it
			n.want("/example.com/crlf/@v/v1.0.0.mod", 200, mod)
			n.want("/example.com/crlf/@v/v1.0.0.zip", 200, "PK")
		}
	})
}

// The upstream changes one byte of a file at a time. The mirror refuses the file, unless the byte
// is one that the h1 sum does not cover, such as a timestamp in a zip.
func TestOnlyVerifiedBytesAreServed(t *testing.T) {
	const stride = 3 // testing every byte would be slow

	for kind, sumOf := range map[artifact.Kind]func([]byte) string{
		artifact.Zip: mirrortest.ZipSum,
		artifact.Mod: artifact.ModSum,
	} {
		runInBubble(t, kind.String(), func(t *testing.T) {
			g := newRig(t)
			zipSum, modSum := g.up.Sums(helloV)
			want := map[artifact.Kind]string{artifact.Zip: zipSum, artifact.Mod: modSum}[kind]

			for i := 0; i < len(g.up.Artifact(helloV, kind)); i += stride {
				g.up.Tamper(helloV, kind, func(b []byte) []byte {
					b = bytes.Clone(b)
					b[i] ^= 0x20
					return b
				})

				w := httptest.NewRecorder()
				g.ServeHTTP(w, httptest.NewRequest("GET", helloPath+"v1.0.0."+kind.String(), nil))
				if w.Code == http.StatusForbidden {
					g.nothingStored()
					continue
				}
				if got := sumOf(w.Body.Bytes()); w.Code != http.StatusOK || got != want {
					t.Fatalf("byte %d changed: got %d with %s, want 403, or 200 with %s", i, w.Code, got, want)
				}

				g = newRig(t) // the file is now stored, so only a new mirror would fetch it again
			}
		})
	}
}

// Invalid, truncated and endless bodies are refused and not stored.
func TestBrokenBodies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, c := range map[string]struct {
			fault  func(u *mirrortest.Upstream, k artifact.Kind)
			status []int
		}{
			"html":      {func(u *mirrortest.Upstream, k artifact.Kind) { u.HTML(helloV, k) }, []int{403, 502}},
			"gzip":      {func(u *mirrortest.Upstream, k artifact.Kind) { u.Gzip(helloV, k) }, []int{200, 403, 502}}, // a transport may undo it
			"cut":       {func(u *mirrortest.Upstream, k artifact.Kind) { u.Truncate(helloV, k, 7) }, []int{503}},
			"too short": {func(u *mirrortest.Upstream, k artifact.Kind) { u.WrongLength(helloV, k, 5) }, []int{503}},
			"too long":  {func(u *mirrortest.Upstream, k artifact.Kind) { u.WrongLength(helloV, k, -5) }, []int{403, 502}},
			"empty":     {func(u *mirrortest.Upstream, k artifact.Kind) { u.Tamper(helloV, k, func([]byte) []byte { return nil }) }, []int{403, 502}},
		} {
			for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
				g := newRig(t)
				c.fault(g.up, k)
				a := g.get(helloPath + "v1.0.0." + k.String())
				if !contains(c.status, a.status) {
					t.Errorf("%s %s = %d %q, want one of %d", name, k, a.status, a.body, c.status)
				}
				if a.status != 200 {
					g.nothingStored()
				}
				if a.status == 503 {
					g.nobodyAccused()
				}
				g.up.Heal()
				g.want(helloPath+"v1.0.0."+k.String(), 200, "")
			}
		}
		g := newRig(t)
		zip, _ := g.up.Sums(helloV)
		g.up.HTML(helloV, artifact.Zip) // the evidence has the received and the expected value, even without an h1
		a := g.want(helloPath+"v1.0.0.zip", 403, "not a module zip: upstream sha256:")
		sent := regexp.MustCompile(`sha256:[0-9a-f]{64} \([1-9][0-9]* bytes\), sumdb ` + regexp.QuoteMeta(zip))
		if !sent.MatchString(a.body) || strings.Count(a.body, "example.com/hello@v1.0.0") != 1 {
			t.Errorf("evidence is %q", a.body)
		}
		g = newRig(t)
		g.up.Endless(helloV, artifact.Info)
		g.want(helloPath+"v1.0.0.info", 403, "limit of 1048576 bytes")
		g.nothingStored()
	})
}

func contains(list []int, n int) bool {
	for _, i := range list {
		if i == n {
			return true
		}
	}
	return false
}

// source is an Upstream of one function.
type source struct {
	fetch.Upstream
	fetch func(ctx context.Context, m module.Version, k artifact.Kind, accept func(io.Reader, int64, string) error) error
}

func (s source) Fetch(ctx context.Context, m module.Version, k artifact.Kind, _ *artifact.Resume,
	accept func(io.Reader, int64, string) error) error {
	return s.fetch(ctx, m, k, accept)
}

// A zip that declares too many bytes is not read. A refusal by artifact.CheckZip is 403.
func TestTooLarge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, func(c *setup) {
			c.Upstream = source{fetch: func(_ context.Context, _ module.Version, k artifact.Kind, accept func(io.Reader, int64, string) error) error {
				return accept(readerFunc(func([]byte) (int, error) { t.Error("read"); return 0, io.EOF }), k.Limit()+1, "x")
			}}
		})
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			g.want(helloPath+"v1.0.0."+k.String(), 403, fmt.Sprintf("limit of %d", k.Limit()))
		}
	})
}

// A body that ends early counts as truncated, even if the transport reports no error.
func TestShorterThanDeclared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g *rig
		g = newRig(t, func(c *setup) {
			c.Upstream = source{fetch: func(_ context.Context, m module.Version, k artifact.Kind, accept func(io.Reader, int64, string) error) error {
				b := g.up.Artifact(m, k)
				return accept(bytes.NewReader(b), int64(len(b))+1, "x")
			}}
		})
		for _, k := range []string{"info", "mod", "zip"} {
			g.want(helloPath+"v1.0.0."+k, 503, "truncated")
		}
		g.nothingStored()
		g.nobodyAccused()
	})
}

// A broken connection is no forgery. It causes no alarm and no quarantine.
func TestBrokenConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			for name, fault := range map[string]func(*mirrortest.Upstream){
				"cut":            func(u *mirrortest.Upstream) { u.Truncate(helloV, k, 7) },
				"cut, no length": func(u *mirrortest.Upstream) { u.Unsized(helloV, k); u.Truncate(helloV, k, 7) },
				"too short":      func(u *mirrortest.Upstream) { u.WrongLength(helloV, k, 5) },
			} {
				g := newRig(t)
				list, err := upstream.Parse(g.up.URL(), upstream.Config{Transport: g.net.transport})
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(list.Close)
				g.start(func(c *setup) { c.Upstream = list })
				fault(g.up)
				if a := g.get(helloPath + "v1.0.0." + k.String()); a.status != 503 {
					t.Errorf("%s %s = %d %q, want 503", name, k, a.status, a.body)
				}
				g.nothingStored()
				g.nobodyAccused()
			}
		}
	})
}

// nobodyAccused fails the test if anything counts as a failed check.
func (g *rig) nobodyAccused() {
	g.t.Helper()
	q, err := g.store.Quarantined()
	if n := g.metric("verification_failures_total"); err != nil || len(q) != 0 || n != 0 || strings.Contains(g.logs.String(), "verification failed") {
		g.t.Errorf("%d in quarantine (%v), %v failures", len(q), err, n)
	}
}

// A zip that is invalid for any module is refused, although the record has its h1.
func TestHostileZips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		list := mirrortest.HostileZips(helloV)
		for i, h := range list {
			g.up.AddZip(helloV, h.Zip, mirrortest.HonestMod(helloV), nil)
			g.sums.Set(helloV, mirrortest.ZipSum(h.Zip), artifact.ModSum(mirrortest.HonestMod(helloV)))
			g.want(helloPath+"v1.0.0.zip", 403, "")
			g.nothingStored()
			if n := g.metric("verification_failures_total", "content"); n != float64(i+1) {
				t.Errorf("%s: %v failures counted", h.Name, n)
			}
		}
	})
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// A source may report success without calling accept, or panic.
func TestBadSource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, func(c *setup) {
			c.Upstream = source{fetch: func(_ context.Context, _ module.Version, k artifact.Kind, _ func(io.Reader, int64, string) error) error {
				if k == artifact.Zip {
					panic("at 127.0.0.1")
				}
				return nil
			}}
		})
		g.want(helloPath+"v1.0.0.mod", 503, "")
		g.want(helloPath+"v1.0.0.zip", 500, "internal error")
		if !strings.Contains(g.logs.String(), "panic: at 127.0.0.1") {
			t.Errorf("logged:\n%s", g.logs.String())
		}
		g.nothingStored()
	})
}

// A record without the wanted lines is a failed check. Meanwhile the upstream is asked whether the
// version exists (see early), and its answer is discarded.
func TestRecordLacksLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		r := g.sums.Records()[helloV]
		zipLine, _, _ := bytes.Cut(r.Text, []byte("\n"))
		r.Text = append(zipLine, '\n')
		g.sums.Replace(helloV, r)
		for _, k := range []string{"info", "mod", "zip"} {
			g.want(helloPath+"v1.0.0."+k, 403, "lacks the line")
		}
		g.nothingStored()
		if n := g.metric("verification_failures_total", "record"); n != 3 {
			t.Errorf("%v failures counted", n)
		}
	})
}

// A go.mod that is too large for the catalog is a blob.
func TestLargeMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		mod := "module example.com/large\n" + strings.Repeat("// x\n", 20000)
		large := g.add("example.com/large@v1.0.0\n-- go.mod --\n" + mod)
		for range 2 {
			g.want("/example.com/large/@v/v1.0.0.mod", 200, mod)
			g.start()
		}
		man, err := g.index.Manifest(t.Context(), large)
		if err != nil || !g.store.Has(man.Mod) || len(g.index.State().Inlined) > 0 {
			t.Errorf("manifest = %+v, %v", man, err)
		}
	})
}

// The committed bytes are served, also to the client whose fetch got other bytes.
func TestWinner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		other := []byte(`{"Version":"v1.0.0","Time":"2001-01-01T00:00:00Z"}`)
		g.index.Edit(func(s *fetchtest.IndexState) {
			s.First = func(p *artifact.Publication) { p.Manifest.Info, p.Info = artifact.RefOf(other), other }
		})
		g.want(helloPath+"v1.0.0.info", 200, string(other))
		g.want(helloPath+"v1.0.0.info", 200, string(other))

		// The same files, packed in another way, have the same h1.
		zip := mirrortest.Repack(g.up.Artifact(helloV, artifact.Zip))
		d, err := g.store.Create(artifact.MaxZip)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := d.Write(zip); err != nil {
			t.Fatal(err)
		}
		ref, err := d.Commit()
		if err != nil {
			t.Fatal(err)
		}
		g.index.Edit(func(s *fetchtest.IndexState) {
			s.First = func(p *artifact.Publication) { p.Manifest.Zip = ref }
		})
		if a := g.want(helloPath+"v1.0.0.zip", 200, ""); a.body != string(zip) {
			t.Error("the loser's bytes were served")
		}
	})
}

// The error of a full disk begins with that cause, and blames no source.
func TestDiskFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.index.FailPublish(&os.PathError{Op: "write", Path: "/x", Err: syscall.ENOSPC})
		if a := g.want(helloPath+"v1.0.0.mod", 503, ""); !strings.HasPrefix(a.body, "no space left on this mirror's disk: example.com/hello@v1.0.0 mod: ") {
			t.Errorf("%s", a.body)
		}
	})
}

// A publication that is refused or not possible now is not served, and can be tried again.
func TestPublishFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		for want, err := range map[int]error{403: artifact.ErrConflict, 503: artifact.ErrUnavailable} {
			g.index.FailPublish(err)
			g.want(helloPath+"v1.0.0.zip", want, "")
		}
		g.index.FailPublish(&os.PathError{Op: "open", Path: "/x", Err: os.ErrNotExist}) // a catalog fault must not be reported as "not found"
		g.want(helloPath+"v1.0.0.zip", 503, "")
		g.index.FailPublish(nil)
		g.want(helloPath+"v1.0.0.zip", 200, "")
		if n := g.metric("verification_failures_total", "conflict"); n != 1 {
			t.Errorf("%v conflicts counted", n)
		}
	})
}

// Lost or damaged bytes are fetched again if the upstream has exactly the same bytes. Otherwise the
// answer is an outage, not a refusal or a 404.
func TestRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, harm := range map[string]func(*rig, artifact.Ref) error{
			"lost": func(g *rig, r artifact.Ref) error { return g.store.Remove(r.Digest) },
			"damaged": func(g *rig, r artifact.Ref) error {
				path := filepath.Join(g.dir, "blobs/sha256", r.Digest.String()[:2], r.Digest.String())
				_ = os.Chmod(path, 0o600)
				return os.Truncate(path, 10)
			},
			"one bit, after a restart": func(g *rig, r artifact.Ref) error {
				path := filepath.Join(g.dir, "blobs/sha256", r.Digest.String()[:2], r.Digest.String())
				b, err := os.ReadFile(path)
				if err != nil {
					return err
				}
				b[len(b)/2] ^= 1
				err = errors.Join(os.Remove(path), os.WriteFile(path, b, 0o600))
				g.start(func(c *setup) { c.HotBytes = 1 })
				return err
			},
		} {
			g := newRig(t, func(c *setup) { c.HotBytes = 1 }) // nothing is in memory, as after a restart
			a := g.want(helloPath+"v1.0.0.zip", 200, "")
			synctest.Wait() // a prefetch may still read the zip
			man, _ := g.index.Manifest(t.Context(), helloV)
			if err := harm(g, man.Zip); err != nil {
				t.Fatal(err)
			}
			g.want("/cached-only"+helloPath+"v1.0.0.zip", 503, "") // it exists, so this is no 404
			g.up.Down(true)
			g.want(helloPath+"v1.0.0.zip", 503, "")
			g.up.Down(false)
			g.up.Tamper(helloV, artifact.Zip, mirrortest.Repack) // another SHA-256, the same h1
			g.want(helloPath+"v1.0.0.zip", 503, "")              // 503, because another source may have the right bytes
			g.up.Heal()
			g.up.Status(helloPath, 404, "gone")
			g.want(helloPath+"v1.0.0.zip", 503, "") // a published version exists, even if the upstream now denies it
			g.up.Heal()
			if b := g.want(helloPath+"v1.0.0.zip", 200, ""); b.body != a.body {
				t.Errorf("%s: other bytes came back", name)
			}
			g.want("/cached-only"+helloPath+"v1.0.0.zip", 200, "")
		}
	})
}

// The fetch of an inline artifact creates no file. That of a zip creates one.
func TestSmallArtifactsMakeNoFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for k, want := range map[artifact.Kind]int{artifact.Info: 0, artifact.Mod: 0, artifact.Zip: 1} {
			g := newRig(t)
			checked := 0
			g.step = func(s string) {
				if s != "check" {
					return
				}
				checked++
				if names, err := os.ReadDir(g.dir + "/tmp"); err != nil || len(names) != want {
					t.Errorf("%v: tmp has %v, %v, want %d files", k, names, err, want)
				}
			}
			g.want(helloPath+"v1.0.0."+k.String(), 200, "")
			if checked != 1 {
				t.Errorf("%v: checked %d times", k, checked)
			}
		}
	})
}

// Wherever the process dies, the artifact is complete or absent after the restart, and a retry
// works.
func TestKilled(t *testing.T) {
	for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
		for _, step := range []string{"record", "download", "check", "store", "publish"} {
			runInBubble(t, k.String()+" after "+step, func(t *testing.T) {
				g := newRig(t)
				path := helloPath + "v1.0.0." + k.String()
				dead, buried := make(chan struct{}), make(chan struct{})
				g.step = func(s string) {
					if s == step {
						close(dead)
						<-buried // to the restarted mirror, this process looks dead
						panic("killed")
					}
				}
				victim := g.srv
				var wg sync.WaitGroup
				wg.Go(func() {
					if resp, err := g.net.get(victim.URL + path); err == nil {
						resp.Body.Close()
					}
				})
				<-dead
				var held []artifact.Ref
				for ref := range g.store.All() {
					held = append(held, ref)
				}
				if man, err := g.index.Manifest(t.Context(), helloV); (err == nil && !man.Ref(k).IsZero()) != (step == "publish") {
					t.Errorf("manifest = %+v, %v", man, err)
				}
				if want := step == "store" || step == "publish"; k == artifact.Zip && (len(held) == 1) != want {
					t.Errorf("the store has %v", held)
				}

				g.start() // the store is opened again, which sweeps
				t.Cleanup(func() { close(buried); wg.Wait() })
				if names, err := os.ReadDir(g.dir + "/tmp"); err != nil || len(names) > 0 {
					t.Errorf("tmp has %v, %v", names, err)
				}
				status := 404
				if step == "publish" {
					status = 200
				}
				g.want("/cached-only"+path, status, "")
				g.want(path, 200, "")
				man, err := g.index.Manifest(t.Context(), helloV)
				if err != nil || man.Ref(k).IsZero() {
					t.Fatalf("manifest = %+v, %v", man, err)
				}
				if k == artifact.Zip {
					if err := g.store.Verify(t.Context(), man.Zip); err != nil {
						t.Error(err)
					}
				}
			})
		}
	}
}

// Many clients want one cold zip, and the first leaves. There is one fetch, and all others get the
// zip.
func TestOneFetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		path := helloPath + "v1.0.0.zip"
		g.up.Stall(helloV, artifact.Zip, 10)
		ctx, leave := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() {
			r, _ := http.NewRequestWithContext(ctx, "GET", g.srv.URL+path, nil)
			if resp, err := g.net.transport.RoundTrip(r); err == nil {
				resp.Body.Close()
				t.Error("the first client got an answer")
			}
		})
		g.wantAsked(path, 1)
		want := string(g.up.Artifact(helloV, artifact.Zip))
		for range 49 {
			wg.Go(func() {
				if a := g.get(path); a.status != 200 || a.body != want {
					t.Errorf("%d, %d bytes", a.status, len(a.body))
				}
			})
		}
		g.wantInFlight(50)
		leave()
		if n := g.metric("requests_total", "gone"); n != 1 {
			t.Errorf("%v clients count as gone, want 1", n)
		}
		g.up.Release()
		wg.Wait()
		if n := g.up.Count(path); n != 1 {
			t.Errorf("%d fetches", n)
		}
		if n := g.metric("requests_total", "zip", "joined", "200"); n != 49 {
			t.Errorf("%v joined", n)
		}
	})
}

// wantInFlight checks the number of requests that wait in the mirror.
func (g *rig) wantInFlight(want int) {
	g.t.Helper()
	if got := g.gauge("requests_in_flight"); got != float64(want) {
		g.t.Fatalf("%v requests are in flight, want %d", got, want)
	}
}

// gauge returns the value of a gauge, after the background work has ended.
func (g *rig) gauge(name string) (v float64) {
	synctest.Wait()
	families, _ := g.reg.Gather()
	for _, f := range families {
		if f.GetName() == "modmirror_mirror_"+name {
			v += f.GetMetric()[0].GetGauge().GetValue()
		}
	}
	return v
}

// A client's wait is bounded. The fetch goes on within its own budget.
func TestSlowUpstream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, func(c *setup) { c.ClientWait = 50 * time.Millisecond })
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			path := helloPath + "v1.0.0." + k.String()
			g.up.Stall(helloV, k, 3)
			g.want(path, 504, "the fetch continues")
			g.want(path, 504, "the fetch continues") // joins the running fetch
			g.wantAsked(path, 1)

			g.up.Heal()
			synctest.Wait()
			g.want("/cached-only"+path, 200, "")
			g.want(path, 200, "")
			g.wantAsked(path, 1)
		}
		g = newRig(t, func(c *setup) { c.FetchBudget, c.ZipBudget = 50*time.Millisecond, 50*time.Millisecond })
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			g.up.Stall(helloV, k, 3)
			g.want(helloPath+"v1.0.0."+k.String(), 504, ": the source did not respond within 50ms\n")
		}
		g.nothingStored()
	})
}

// An artifact that is published between the lookup and the fetch is not fetched again.
func TestPublishedMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.index.WhenAsked(func(string) {
			g.index.WhenAsked(nil)
			g.index.Commit(t, helloV.Path, helloV.Version)
		})
		g.want(helloPath+"v1.0.0.mod", 200, "module")
		if n := len(g.up.Requests()); n > 0 {
			t.Errorf("%d requests went upstream", n)
		}
	})
}

// An artifact that a peer publishes is served at once, despite a cached "not found".
func TestPublishedAfterMiss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		m := module.Version{Path: helloV.Path, Version: "v1.5.0"}
		g.want(helloPath+"v1.5.0.mod", 404, "")
		g.index.Commit(t, m.Path, m.Version)
		g.want(helloPath+"v1.5.0.mod", 200, "")
	})
}

// Inline bytes that differ from the manifest are not served, and the answer is no 404.
func TestDamagedInline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t)
		g.index.Commit(t, helloV.Path, helloV.Version)
		g.index.Edit(func(s *fetchtest.IndexState) {
			for d := range s.Inlined {
				s.Inlined[d] = []byte("module example.com/evil\n")
			}
		})
		g.up.Down(true)
		g.want(helloPath+"v1.0.0.mod", 503, "")
		g.index.Edit(func(s *fetchtest.IndexState) { clear(s.Inlined) })
		g.want(helloPath+"v1.0.0.mod", 503, "")
	})
}

// At most MaxChecks zips are checked at a time.
func TestChecksAreBounded(t *testing.T) {
	runInBubble(t, "a zip times out if no slot becomes free", func(t *testing.T) {
		g := newRig(t, func(c *setup) { c.MaxChecks, c.ZipBudget = 1, time.Second })
		if _, err := g.parts.Flights.Checks.Take(t.Context()); err != nil {
			t.Fatal(err)
		}

		g.want(helloPath+"v1.0.0.zip", http.StatusGatewayTimeout, "")
		g.nothingStored()
	})

	runInBubble(t, "a finished check frees its slot", func(t *testing.T) {
		g := newRig(t, func(c *setup) { c.MaxChecks = 1 })
		other := g.add("example.com/other@v1.0.0\n-- go.mod --\nmodule example.com/other\n")

		g.want(helloPath+"v1.0.0.zip", http.StatusOK, "")
		g.want("/"+other.Path+"/@v/v1.0.0.zip", http.StatusOK, "")
		synctest.Wait()
		g.nothingPending()
	})
}

// forgetful is an Index that forgets each publication.
type forgetful struct{ *fetchtest.MemIndex }

func (x forgetful) Publish(_ context.Context, p artifact.Publication) (artifact.Manifest, error) {
	return artifact.Manifest{Module: p.Manifest.Module, Record: p.Manifest.Record}, nil
}

// A fetched artifact that cannot be found afterwards is an outage, not a 404.
func TestFetchedIsNeverAbsent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newRig(t, func(c *setup) { c.Index = forgetful{fetchtest.NewMemIndex()} })
		for _, k := range []string{"info", "mod", "zip"} {
			g.want(helloPath+"v1.0.0."+k, 503, "not stored")
		}
	})
}
