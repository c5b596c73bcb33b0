package mirror_test

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store"
)

// discard is a ResponseWriter that costs nothing.
type discard struct{ h http.Header }

func (d *discard) Header() http.Header         { return d.h }
func (d *discard) WriteHeader(int)             {}
func (d *discard) Write(p []byte) (int, error) { return len(p), nil }

func benchmarkServe(b *testing.B, path string, more ...string) {
	up := mirrortest.New()
	b.Cleanup(up.Close)
	m := up.Add(rig.Hello + strings.Join(more, ""))
	zip, mod := up.Sums(m)
	sums := &fetchtest.Checksums{}
	sums.Set(m, zip, mod)
	upstream := &fetchtest.Proxies{URLs: []string{up.URL()}}
	benchmarkRequest(b, rig.Setup{Config: fetchtest.Config{Index: fetchtest.NewMemIndex(), Upstream: upstream, Checksums: sums}}, path)
}

func benchmarkRequest(b *testing.B, c rig.Setup, path string) {
	var err error
	if c.Store, err = store.Open(b.TempDir()); err != nil {
		b.Fatal(err)
	}
	mir, err := rig.Assemble(c)
	if err != nil {
		b.Fatal(err)
	}
	r := httptest.NewRequest("GET", path, nil)
	b.ReportAllocs()
	for b.Loop() {
		mir.ServeHTTP(&discard{make(http.Header, 8)}, r)
	}
	w := httptest.NewRecorder()
	if mir.ServeHTTP(w, r); w.Code != 200 {
		b.Fatal(w.Code)
	}
}

func BenchmarkServeMod(b *testing.B)  { benchmarkServe(b, rig.HelloPath+"v1.0.0.mod") }
func BenchmarkServeInfo(b *testing.B) { benchmarkServe(b, rig.HelloPath+"v1.0.0.info") }
func BenchmarkServeList(b *testing.B) { benchmarkServe(b, rig.HelloPath+"list") }
func BenchmarkServeZip(b *testing.B)  { benchmarkServe(b, rig.HelloPath+"v1.0.0.zip") }

// BenchmarkLongList requests a cached list of 5,000 versions, of which every tenth is stored.
func BenchmarkLongList(b *testing.B) {
	const path = "example.com/long"
	for _, name := range []string{"public", "private", "removal", "own database"} {
		b.Run(name, func(b *testing.B) {
			index, source := fetchtest.NewMemIndex(), &rig.Lister{}
			var versions []string
			for i := range 5000 {
				versions = append(versions, rig.NthTag(i))
			}
			index.Edit(func(s *fetchtest.IndexState) {
				for i := 9; i < len(versions); i += 10 {
					mv, ref := module.Version{Path: path, Version: versions[i]}, artifact.RefOf([]byte("module "+path+"\n"))
					s.Manifests[mv] = artifact.Manifest{Module: mv, Mod: ref, Zip: ref}
					s.Inlined[ref.Digest] = []byte("module " + path + "\n")
				}
			})
			source.List, source.LatestInfo = string(artifact.FormatList(versions)), `{"Version":"v1.4999.0"}`

			c := rig.Setup{Config: fetchtest.Config{Index: index, Upstream: source, Checksums: &fetchtest.Checksums{}}}
			var err error
			switch name {
			case "private":
				c.Private, err = private.New(private.Entry{Match: path, Served: true, Anyone: true, Kind: private.FromGit})
				for i := 9; i < len(versions); i += 10 {
					index.MarkPrivate(module.Version{Path: path, Version: versions[i]})
				}
			case "removal":
				removal := &fetchtest.OneRemoval{Module: module.Version{Path: path, Version: versions[0]}}
				removal.Toggle()
				c.Removals = removal
			case "own database":
				c.OwnSumDB = &rig.SignedVersions{}
			}
			if err != nil {
				b.Fatal(err)
			}
			benchmarkRequest(b, c, "/"+path+"/@v/list")
		})
	}
}

// BenchmarkServeZipFile is for a zip that is not kept in memory.
func BenchmarkServeZipFile(b *testing.B) { benchmarkServe(b, rig.HelloPath+"v1.0.0.zip", noise()) }

// noise returns a file that does not compress well.
func noise() string { return fetchtest.Noise(2 * mirror.MaxHot) }

// readerFrom is a connection that can send files by itself.
type readerFrom struct {
	discard
	src io.Reader
}

func (r *readerFrom) ReadFrom(src io.Reader) (int64, error) {
	r.src = src
	return io.Copy(io.Discard, src)
}

// A large zip reaches the connection as a file, so sendfile works. A small one is sent from
// memory.
func TestSendfile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Add("example.com/large@v1.0.0\n" + noise())
		const large = "/example.com/large/@v/v1.0.0.zip"
		want := g.Request(large).Body
		if len(want) <= mirror.MaxHot {
			t.Fatalf("the zip has %d bytes", len(want))
		}
		w := &readerFrom{discard: discard{make(http.Header)}}
		g.ServeHTTP(w, httptest.NewRequest("GET", large, nil))
		l, ok := w.src.(*io.LimitedReader)
		if !ok {
			t.Fatalf("the connection got %T", w.src)
		}
		if _, ok := l.R.(*os.File); !ok {
			t.Fatalf("the connection got %T", l.R)
		}
		plain := httptest.NewRecorder()
		g.ServeHTTP(struct{ http.ResponseWriter }{plain}, httptest.NewRequest("GET", large, nil))
		if !bytes.Equal(plain.Body.Bytes(), []byte(want)) {
			t.Error("a connection that cannot got other bytes")
		}
		small := g.Want(rig.HelloPath+"v1.0.0.zip", 200, "")
		synctest.Wait() // a prefetch may still read the zip
		man, err := g.Index.Manifest(t.Context(), rig.HelloV)
		if err == nil {
			err = g.Store.Remove(man.Zip.Digest)
		}
		if err != nil {
			t.Fatal(err)
		}
		if again := g.Want(rig.HelloPath+"v1.0.0.zip", 200, ""); again.Body != small.Body || again.Header.Get("Etag") != small.Header.Get("Etag") {
			t.Errorf("a small zip from memory: %+v, before %+v", again.Header, small.Header)
		}
	})
}
