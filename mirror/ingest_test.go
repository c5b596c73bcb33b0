package mirror_test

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
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/rig"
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
			return mirrortest.Zip(rig.HelloV, map[string]string{"go.mod": "module example.com/hello\n", "hello.go": "package evil\n"})
		}
		for k, tamper := range map[artifact.Kind]func([]byte) []byte{artifact.Mod: change, artifact.Zip: zipped} {
			g := rig.New(t)
			zip, mod := g.Up.Sums(rig.HelloV)
			g.Up.Tamper(rig.HelloV, k, tamper)
			got, want := artifact.ModSum(change(g.Up.Artifact(rig.HelloV, artifact.Mod))), mod
			if k == artifact.Zip {
				got, want = mirrortest.ZipSum(zipped(nil)), zip
			}
			path := rig.HelloPath + "v1.0.0." + k.String()
			evidence := fmt.Sprintf("checksum mismatch: upstream %s, sumdb %s", got, want)
			g.Want(path, 403, evidence)
			g.NothingStored()
			if q, err := g.Store.Quarantined(); err != nil || len(q) != 1 || !strings.Contains(q[0].Reason, evidence) {
				t.Errorf("%s: quarantine = %+v, %v", k, q, err)
			}
			if n := g.Metric("verification_failures_total", "checksum"); n != 1 {
				t.Errorf("%s: %v failures counted", k, n)
			}
			if logs := g.Logs.String(); !strings.Contains(logs, "level=ERROR") || !strings.Contains(logs, got) || !strings.Contains(logs, want) {
				t.Errorf("%s: no evidence in the log:\n%s", k, logs)
			}
			// The next source has the right bytes.
			good := g.Net.NewUpstream()
			good.Add(rig.Hello)
			g.Start(func(c *rig.Setup) { c.Upstream = g.Net.Proxies(g.Up, good) })
			g.Want(path, 200, "")
			// A source that has recovered is used again: the refusal is not cached.
			g = rig.New(t)
			g.Up.Tamper(rig.HelloV, k, tamper)
			g.Want(path, 403, "")
			g.Up.Heal()
			g.Want(path, 200, "")
		}
	})
}

// A verified artifact stays when another one of its version is wrong.
func TestOnePartWrong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, rig.NoLookAhead)
		g.Want(rig.HelloPath+"v1.0.0.info", 200, "")
		g.Up.Tamper(rig.HelloV, artifact.Mod, func(b []byte) []byte { return append(b, '\n') })
		g.Want(rig.HelloPath+"v1.0.0.mod", 403, "(go.mod)")
		g.Want(rig.HelloPath+"v1.0.0.info", 200, "")
		if man, _ := g.Index.Manifest(t.Context(), rig.HelloV); !man.Mod.IsZero() || man.Info.IsZero() {
			t.Errorf("manifest = %+v", man)
		}
	})
}

// The go.mod in the zip and the .mod each have their own line in the record, and may differ.
func TestTwoGoMods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const mod = "module example.com/crlf\n"
		archive := "example.com/crlf@v1.0.0\n-- .mod --\n" + mod + "-- go.mod --\nmodule example.com/crlf\r\n"
		c := rig.NewCluster(t, 3)
		mv := c.Up.Add(archive)
		zip, sum := c.Up.Sums(mv)
		c.Sums.Set(mv, zip, sum)
		for _, n := range c.Nodes { // one ingests it, the others admit it
			n.Want("/example.com/crlf/@v/v1.0.0.mod", 200, mod)
			n.Want("/example.com/crlf/@v/v1.0.0.zip", 200, "PK")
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
		rig.RunInBubble(t, kind.String(), func(t *testing.T) {
			g := rig.New(t)
			zipSum, modSum := g.Up.Sums(rig.HelloV)
			want := map[artifact.Kind]string{artifact.Zip: zipSum, artifact.Mod: modSum}[kind]

			for i := 0; i < len(g.Up.Artifact(rig.HelloV, kind)); i += stride {
				g.Up.Tamper(rig.HelloV, kind, func(b []byte) []byte {
					b = bytes.Clone(b)
					b[i] ^= 0x20
					return b
				})

				w := httptest.NewRecorder()
				g.ServeHTTP(w, httptest.NewRequest("GET", rig.HelloPath+"v1.0.0."+kind.String(), nil))
				if w.Code == http.StatusForbidden {
					g.NothingStored()
					continue
				}
				if got := sumOf(w.Body.Bytes()); w.Code != http.StatusOK || got != want {
					t.Fatalf("byte %d changed: got %d with %s, want 403, or 200 with %s", i, w.Code, got, want)
				}

				g = rig.New(t) // the file is now stored, so only a new mirror would fetch it again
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
			"html":      {func(u *mirrortest.Upstream, k artifact.Kind) { u.HTML(rig.HelloV, k) }, []int{403, 502}},
			"gzip":      {func(u *mirrortest.Upstream, k artifact.Kind) { u.Gzip(rig.HelloV, k) }, []int{200, 403, 502}}, // a transport may undo it
			"cut":       {func(u *mirrortest.Upstream, k artifact.Kind) { u.Truncate(rig.HelloV, k, 7) }, []int{503}},
			"too short": {func(u *mirrortest.Upstream, k artifact.Kind) { u.WrongLength(rig.HelloV, k, 5) }, []int{503}},
			"too long":  {func(u *mirrortest.Upstream, k artifact.Kind) { u.WrongLength(rig.HelloV, k, -5) }, []int{403, 502}},
			"empty": {func(u *mirrortest.Upstream, k artifact.Kind) {
				u.Tamper(rig.HelloV, k, func([]byte) []byte { return nil })
			}, []int{403, 502}},
		} {
			for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
				g := rig.New(t)
				c.fault(g.Up, k)
				a := g.Request(rig.HelloPath + "v1.0.0." + k.String())
				if !contains(c.status, a.Status) {
					t.Errorf("%s %s = %d %q, want one of %d", name, k, a.Status, a.Body, c.status)
				}
				if a.Status != 200 {
					g.NothingStored()
				}
				if a.Status == 503 {
					nobodyAccused(g)
				}
				g.Up.Heal()
				g.Want(rig.HelloPath+"v1.0.0."+k.String(), 200, "")
			}
		}
		g := rig.New(t)
		zip, _ := g.Up.Sums(rig.HelloV)
		g.Up.HTML(rig.HelloV, artifact.Zip) // the evidence has the received and the expected value, even without an h1
		a := g.Want(rig.HelloPath+"v1.0.0.zip", 403, "not a module zip: upstream sha256:")
		sent := regexp.MustCompile(`sha256:[0-9a-f]{64} \([1-9][0-9]* bytes\), sumdb ` + regexp.QuoteMeta(zip))
		if !sent.MatchString(a.Body) || strings.Count(a.Body, "example.com/hello@v1.0.0") != 1 {
			t.Errorf("evidence is %q", a.Body)
		}
		g = rig.New(t)
		g.Up.Endless(rig.HelloV, artifact.Info)
		g.Want(rig.HelloPath+"v1.0.0.info", 403, "limit of 1048576 bytes")
		g.NothingStored()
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

// A zip that declares too many bytes is not read. A refusal by artifact.CheckZip is 403.
func TestTooLarge(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) {
			c.Upstream = rig.Source{OnFetch: func(_ context.Context, _ module.Version, k artifact.Kind, accept func(io.Reader, int64, string) error) error {
				return accept(readerFunc(func([]byte) (int, error) { t.Error("read"); return 0, io.EOF }), k.Limit()+1, "x")
			}}
		})
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			g.Want(rig.HelloPath+"v1.0.0."+k.String(), 403, fmt.Sprintf("limit of %d", k.Limit()))
		}
	})
}

// A body that ends early counts as truncated, even if the transport reports no error.
func TestShorterThanDeclared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g *rig.Rig
		g = rig.New(t, func(c *rig.Setup) {
			c.Upstream = rig.Source{OnFetch: func(_ context.Context, m module.Version, k artifact.Kind, accept func(io.Reader, int64, string) error) error {
				b := g.Up.Artifact(m, k)
				return accept(bytes.NewReader(b), int64(len(b))+1, "x")
			}}
		})
		for _, k := range []string{"info", "mod", "zip"} {
			g.Want(rig.HelloPath+"v1.0.0."+k, 503, "truncated")
		}
		g.NothingStored()
		nobodyAccused(g)
	})
}

// A broken connection is no forgery. It causes no alarm and no quarantine.
func TestBrokenConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			for name, fault := range map[string]func(*mirrortest.Upstream){
				"cut":            func(u *mirrortest.Upstream) { u.Truncate(rig.HelloV, k, 7) },
				"cut, no length": func(u *mirrortest.Upstream) { u.Unsized(rig.HelloV, k); u.Truncate(rig.HelloV, k, 7) },
				"too short":      func(u *mirrortest.Upstream) { u.WrongLength(rig.HelloV, k, 5) },
			} {
				g := rig.New(t)
				list, err := upstream.Parse(g.Up.URL(), upstream.Config{Transport: g.Net.Transport})
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(list.Close)
				g.Start(func(c *rig.Setup) { c.Upstream = list })
				fault(g.Up)
				if a := g.Request(rig.HelloPath + "v1.0.0." + k.String()); a.Status != 503 {
					t.Errorf("%s %s = %d %q, want 503", name, k, a.Status, a.Body)
				}
				g.NothingStored()
				nobodyAccused(g)
			}
		}
	})
}

// nobodyAccused fails the test if anything counts as a failed check.
func nobodyAccused(g *rig.Rig) {
	g.T.Helper()
	q, err := g.Store.Quarantined()
	if n := g.Metric("verification_failures_total"); err != nil || len(q) != 0 || n != 0 || strings.Contains(g.Logs.String(), "verification failed") {
		g.T.Errorf("%d in quarantine (%v), %v failures", len(q), err, n)
	}
}

// A zip that is invalid for any module is refused, although the record has its h1.
func TestHostileZips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		list := mirrortest.HostileZips(rig.HelloV)
		for i, h := range list {
			g.Up.AddZip(rig.HelloV, h.Zip, mirrortest.HonestMod(rig.HelloV), nil)
			g.Sums.Set(rig.HelloV, mirrortest.ZipSum(h.Zip), artifact.ModSum(mirrortest.HonestMod(rig.HelloV)))
			g.Want(rig.HelloPath+"v1.0.0.zip", 403, "")
			g.NothingStored()
			if n := g.Metric("verification_failures_total", "content"); n != float64(i+1) {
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
		g := rig.New(t, func(c *rig.Setup) {
			c.Upstream = rig.Source{OnFetch: func(_ context.Context, _ module.Version, k artifact.Kind, _ func(io.Reader, int64, string) error) error {
				if k == artifact.Zip {
					panic("at 127.0.0.1")
				}
				return nil
			}}
		})
		g.Want(rig.HelloPath+"v1.0.0.mod", 503, "")
		g.Want(rig.HelloPath+"v1.0.0.zip", 500, "internal error")
		if !strings.Contains(g.Logs.String(), "panic: at 127.0.0.1") {
			t.Errorf("logged:\n%s", g.Logs.String())
		}
		g.NothingStored()
	})
}

// A record without the wanted lines is a failed check. Meanwhile the upstream is asked whether the
// version exists (see early), and its answer is discarded.
func TestRecordLacksLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		r := g.Sums.Records()[rig.HelloV]
		zipLine, _, _ := bytes.Cut(r.Text, []byte("\n"))
		r.Text = append(zipLine, '\n')
		g.Sums.Replace(rig.HelloV, r)
		for _, k := range []string{"info", "mod", "zip"} {
			g.Want(rig.HelloPath+"v1.0.0."+k, 403, "lacks the line")
		}
		g.NothingStored()
		if n := g.Metric("verification_failures_total", "record"); n != 3 {
			t.Errorf("%v failures counted", n)
		}
	})
}

// A go.mod that is too large for the catalog is a blob.
func TestLargeMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		mod := "module example.com/large\n" + strings.Repeat("// x\n", 20000)
		large := g.Add("example.com/large@v1.0.0\n-- go.mod --\n" + mod)
		for range 2 {
			g.Want("/example.com/large/@v/v1.0.0.mod", 200, mod)
			g.Start()
		}
		man, err := g.Index.Manifest(t.Context(), large)
		if err != nil || !g.Store.Has(man.Mod) || len(g.Index.State().Inlined) > 0 {
			t.Errorf("manifest = %+v, %v", man, err)
		}
	})
}

// The committed bytes are served, also to the client whose fetch got other bytes.
func TestWinner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		other := []byte(`{"Version":"v1.0.0","Time":"2001-01-01T00:00:00Z"}`)
		g.Index.Edit(func(s *fetchtest.IndexState) {
			s.First = func(p *artifact.Publication) { p.Manifest.Info, p.Info = artifact.RefOf(other), other }
		})
		g.Want(rig.HelloPath+"v1.0.0.info", 200, string(other))
		g.Want(rig.HelloPath+"v1.0.0.info", 200, string(other))

		// The same files, packed in another way, have the same h1.
		zip := mirrortest.Repack(g.Up.Artifact(rig.HelloV, artifact.Zip))
		d, err := g.Store.Create(artifact.MaxZip)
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
		g.Index.Edit(func(s *fetchtest.IndexState) {
			s.First = func(p *artifact.Publication) { p.Manifest.Zip = ref }
		})
		if a := g.Want(rig.HelloPath+"v1.0.0.zip", 200, ""); a.Body != string(zip) {
			t.Error("the loser's bytes were served")
		}
	})
}

// The error of a full disk begins with that cause, and blames no source.
func TestDiskFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Index.FailPublish(&os.PathError{Op: "write", Path: "/x", Err: syscall.ENOSPC})
		if a := g.Want(rig.HelloPath+"v1.0.0.mod", 503, ""); !strings.HasPrefix(a.Body, "no space left on this mirror's disk: example.com/hello@v1.0.0 mod: ") {
			t.Errorf("%s", a.Body)
		}
	})
}

// A publication that is refused or not possible now is not served, and can be tried again.
func TestPublishFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		for want, err := range map[int]error{403: artifact.ErrConflict, 503: artifact.ErrUnavailable} {
			g.Index.FailPublish(err)
			g.Want(rig.HelloPath+"v1.0.0.zip", want, "")
		}
		g.Index.FailPublish(&os.PathError{Op: "open", Path: "/x", Err: os.ErrNotExist}) // a catalog fault must not be reported as "not found"
		g.Want(rig.HelloPath+"v1.0.0.zip", 503, "")
		g.Index.FailPublish(nil)
		g.Want(rig.HelloPath+"v1.0.0.zip", 200, "")
		if n := g.Metric("verification_failures_total", "conflict"); n != 1 {
			t.Errorf("%v conflicts counted", n)
		}
	})
}

// Lost or damaged bytes are fetched again. If the upstream no longer has the files, the answer is an
// outage, not a refusal or a 404.
func TestRepair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, harm := range map[string]func(*rig.Rig, artifact.Ref) error{
			"lost": func(g *rig.Rig, r artifact.Ref) error { return g.Store.Remove(r.Digest) },
			"damaged": func(g *rig.Rig, r artifact.Ref) error {
				path := filepath.Join(g.Dir, "blobs/sha256", r.Digest.String()[:2], r.Digest.String())
				_ = os.Chmod(path, 0o600)
				return os.Truncate(path, 10)
			},
			"one bit, after a restart": func(g *rig.Rig, r artifact.Ref) error {
				path := filepath.Join(g.Dir, "blobs/sha256", r.Digest.String()[:2], r.Digest.String())
				b, err := os.ReadFile(path)
				if err != nil {
					return err
				}
				b[len(b)/2] ^= 1
				err = errors.Join(os.Remove(path), os.WriteFile(path, b, 0o600))
				g.Start(func(c *rig.Setup) { c.HotBytes = 1 })
				return err
			},
		} {
			g := rig.New(t, func(c *rig.Setup) { c.HotBytes = 1 }) // nothing is in memory, as after a restart
			a := g.Want(rig.HelloPath+"v1.0.0.zip", 200, "")
			synctest.Wait() // a prefetch may still read the zip
			man, _ := g.Index.Manifest(t.Context(), rig.HelloV)
			if err := harm(g, man.Zip); err != nil {
				t.Fatal(err)
			}
			g.Want("/cached-only"+rig.HelloPath+"v1.0.0.zip", 503, "") // it exists, so this is no 404
			g.Up.Down(true)
			g.Want(rig.HelloPath+"v1.0.0.zip", 503, "")
			g.Up.Down(false)
			g.Up.Tamper(rig.HelloV, artifact.Zip, func([]byte) []byte {
				return mirrortest.Zip(rig.HelloV, map[string]string{"other.go": "package other\n"})
			})
			g.Want(rig.HelloPath+"v1.0.0.zip", 503, "") // 503, because another source may have the right files
			g.Up.Heal()
			g.Up.Status(rig.HelloPath, 404, "gone")
			g.Want(rig.HelloPath+"v1.0.0.zip", 503, "") // a published version exists, even if the upstream now denies it
			g.Up.Heal()
			if b := g.Want(rig.HelloPath+"v1.0.0.zip", 200, ""); b.Body != a.Body {
				t.Errorf("%s: other bytes came back", name)
			}
			g.Want("/cached-only"+rig.HelloPath+"v1.0.0.zip", 200, "")
		}
	})
}

// The fetch of an inline artifact creates no file. That of a zip creates one.
func TestSmallArtifactsMakeNoFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for k, want := range map[artifact.Kind]int{artifact.Info: 0, artifact.Mod: 0, artifact.Zip: 1} {
			g := rig.New(t, rig.NoLookAhead)
			checked := 0
			g.Step = func(s string) {
				if s != "check" {
					return
				}
				checked++
				if names, err := os.ReadDir(g.Dir + "/tmp"); err != nil || len(names) != want {
					t.Errorf("%v: tmp has %v, %v, want %d files", k, names, err, want)
				}
			}
			g.Want(rig.HelloPath+"v1.0.0."+k.String(), 200, "")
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
			rig.RunInBubble(t, k.String()+" after "+step, func(t *testing.T) {
				g := rig.New(t)
				path := rig.HelloPath + "v1.0.0." + k.String()
				dead, buried := make(chan struct{}), make(chan struct{})
				g.Step = func(s string) {
					if s == step {
						close(dead)
						<-buried // to the restarted mirror, this process looks dead
						panic("killed")
					}
				}
				victim := g.Srv
				var wg sync.WaitGroup
				wg.Go(func() {
					if resp, err := g.Net.Get(victim.URL + path); err == nil {
						resp.Body.Close()
					}
				})
				<-dead
				var held []artifact.Ref
				for ref := range g.Store.All() {
					held = append(held, ref)
				}
				if man, err := g.Index.Manifest(t.Context(), rig.HelloV); (err == nil && !man.Ref(k).IsZero()) != (step == "publish") {
					t.Errorf("manifest = %+v, %v", man, err)
				}
				if want := step == "store" || step == "publish"; k == artifact.Zip && (len(held) == 1) != want {
					t.Errorf("the store has %v", held)
				}

				g.Start() // the store is opened again, which sweeps
				t.Cleanup(func() { close(buried); wg.Wait() })
				if names, err := os.ReadDir(g.Dir + "/tmp"); err != nil || len(names) > 0 {
					t.Errorf("tmp has %v, %v", names, err)
				}
				status := 404
				if step == "publish" {
					status = 200
				}
				g.Want("/cached-only"+path, status, "")
				g.Want(path, 200, "")
				man, err := g.Index.Manifest(t.Context(), rig.HelloV)
				if err != nil || man.Ref(k).IsZero() {
					t.Fatalf("manifest = %+v, %v", man, err)
				}
				if k == artifact.Zip {
					if err := g.Store.Verify(t.Context(), man.Zip); err != nil {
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
		g := rig.New(t)
		path := rig.HelloPath + "v1.0.0.zip"
		g.Up.Stall(rig.HelloV, artifact.Zip, 10)
		ctx, leave := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() {
			r, _ := http.NewRequestWithContext(ctx, "GET", g.Srv.URL+path, nil)
			if resp, err := g.Net.Transport.RoundTrip(r); err == nil {
				resp.Body.Close()
				t.Error("the first client got an answer")
			}
		})
		g.WantAsked(path, 1)
		want := string(g.Up.Artifact(rig.HelloV, artifact.Zip))
		for range 49 {
			wg.Go(func() {
				if a := g.Request(path); a.Status != 200 || a.Body != want {
					t.Errorf("%d, %d bytes", a.Status, len(a.Body))
				}
			})
		}
		g.WantInFlight(50)
		leave()
		if n := g.Metric("requests_total", "gone"); n != 1 {
			t.Errorf("%v clients count as gone, want 1", n)
		}
		g.Up.Release()
		wg.Wait()
		if n := g.Up.Count(path); n != 1 {
			t.Errorf("%d fetches", n)
		}
		if n := g.Metric("requests_total", "zip", "joined", "200"); n != 49 {
			t.Errorf("%v joined", n)
		}
	})
}

// A client's wait is bounded. The fetch goes on within its own budget.
func TestSlowUpstream(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, rig.NoLookAhead, func(c *rig.Setup) { c.ClientWait = 50 * time.Millisecond })
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			path := rig.HelloPath + "v1.0.0." + k.String()
			g.Up.Stall(rig.HelloV, k, 3)
			g.Want(path, 504, "the fetch continues")
			g.Want(path, 504, "the fetch continues") // joins the running fetch
			g.WantAsked(path, 1)

			g.Up.Heal()
			synctest.Wait()
			g.Want("/cached-only"+path, 200, "")
			g.Want(path, 200, "")
			g.WantAsked(path, 1)
		}
		g = rig.New(t, func(c *rig.Setup) { c.FetchBudget, c.ZipBudget = 50*time.Millisecond, 50*time.Millisecond })
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			g.Up.Stall(rig.HelloV, k, 3)
			g.Want(rig.HelloPath+"v1.0.0."+k.String(), 504, ": the source did not respond within 50ms\n")
		}
		g.NothingStored()
	})
}

// An artifact that is published between the lookup and the fetch is not fetched again.
func TestPublishedMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Index.WhenAsked(func(string) {
			g.Index.WhenAsked(nil)
			g.Index.Commit(t, rig.HelloV.Path, rig.HelloV.Version)
		})
		g.Want(rig.HelloPath+"v1.0.0.mod", 200, "module")
		if n := len(g.Up.Requests()); n > 0 {
			t.Errorf("%d requests went upstream", n)
		}
	})
}

// An artifact that a peer publishes is served at once, despite a cached "not found".
func TestPublishedAfterMiss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		m := module.Version{Path: rig.HelloV.Path, Version: "v1.5.0"}
		g.Want(rig.HelloPath+"v1.5.0.mod", 404, "")
		g.Index.Commit(t, m.Path, m.Version)
		g.Want(rig.HelloPath+"v1.5.0.mod", 200, "")
	})
}

// Inline bytes that differ from the manifest are not served, and the answer is no 404.
func TestDamagedInline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Index.Commit(t, rig.HelloV.Path, rig.HelloV.Version)
		g.Index.Edit(func(s *fetchtest.IndexState) {
			for d := range s.Inlined {
				s.Inlined[d] = []byte("module example.com/evil\n")
			}
		})
		g.Up.Down(true)
		g.Want(rig.HelloPath+"v1.0.0.mod", 503, "")
		g.Index.Edit(func(s *fetchtest.IndexState) { clear(s.Inlined) })
		g.Want(rig.HelloPath+"v1.0.0.mod", 503, "")
	})
}

// At most MaxChecks zips are checked at a time.
func TestChecksAreBounded(t *testing.T) {
	rig.RunInBubble(t, "a zip times out if no slot becomes free", func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) { c.MaxChecks, c.ZipBudget = 1, time.Second })
		if _, err := g.Parts.Flights.Checks.Take(t.Context()); err != nil {
			t.Fatal(err)
		}

		g.Want(rig.HelloPath+"v1.0.0.zip", http.StatusGatewayTimeout, "")
		g.NothingStored()
	})

	rig.RunInBubble(t, "a finished check frees its slot", func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) { c.MaxChecks = 1 })
		other := g.Add("example.com/other@v1.0.0\n-- go.mod --\nmodule example.com/other\n")

		g.Want(rig.HelloPath+"v1.0.0.zip", http.StatusOK, "")
		g.Want("/"+other.Path+"/@v/v1.0.0.zip", http.StatusOK, "")
		synctest.Wait()
		nothingPending(g)
	})
}

// forgetful is an Index that forgets each publication.
type forgetful struct{ *fetchtest.MemIndex }

func (x forgetful) CommitVersion(_ context.Context, p artifact.Publication) (artifact.Manifest, error) {
	return artifact.Manifest{Module: p.Manifest.Module, Record: p.Manifest.Record}, nil
}

// A fetched artifact that cannot be found afterwards is an outage, not a 404.
func TestFetchedIsNeverAbsent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) { c.Index = forgetful{fetchtest.NewMemIndex()} })
		for _, k := range []string{"info", "mod", "zip"} {
			g.Want(rig.HelloPath+"v1.0.0."+k, 503, "not stored")
		}
	})
}
