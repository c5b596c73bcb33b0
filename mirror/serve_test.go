package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
)

// A fetched artifact is served from then on, also without the upstream and the database. It is
// complete, and its SHA-256 and headers never change. HEAD, Range and ETag work.
func TestArtifacts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, rig.NoLookAhead)
		for _, round := range []string{"cold", "warm", "upstream and database down", "restarted"} {
			switch round {
			case "upstream and database down":
				g.Up.Down(true)
				g.Sums.Fail(artifact.ErrUnavailable)
			case "restarted":
				g.Start()
			}
			contentTypes := map[artifact.Kind]string{
				artifact.Info: "application/json", artifact.Mod: "text/plain; charset=utf-8", artifact.Zip: "application/zip",
			}
			for _, kind := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} { // a zip would bring its go.mod
				contentType := contentTypes[kind]
				want := string(g.Up.Artifact(rig.HelloV, kind))
				if kind == artifact.Info {
					b, err := artifact.CanonicalInfo([]byte(want), rig.HelloV)
					if err != nil {
						t.Fatal(err)
					}
					want = string(b)
				}
				path := rig.HelloPath + "v1.0.0." + kind.String()
				a := g.Request(path)
				if a.Status != 200 || a.Body != want {
					t.Fatalf("%s: GET %s = %d %q", round, path, a.Status, a.Body)
				}
				etag := `"sha256:` + artifact.DigestOf([]byte(want)).String() + `"`
				for k, v := range map[string]string{"Content-Type": contentType, "Etag": etag, "Cache-Control": "public, max-age=31536000, immutable",
					"Content-Length": fmt.Sprint(len(want)), "X-Content-Type-Options": "nosniff"} {
					if got := a.Header.Get(k); got != v {
						t.Errorf("%s: GET %s: %s = %q, want %q", round, path, k, got, v)
					}
				}
				head := g.Request(path, func(r *http.Request) { r.Method = "HEAD" })
				if head.Status != 200 || head.Body != "" || head.Header.Get("Content-Length") != fmt.Sprint(len(want)) || head.Header.Get("Etag") != etag {
					t.Errorf("%s: HEAD %s = %+v", round, path, head)
				}
				if a := g.Request(path, func(r *http.Request) { r.Header.Set("Range", "bytes=2-5") }); a.Status != 206 || a.Body != want[2:6] {
					t.Errorf("%s: range of %s = %d %q", round, path, a.Status, a.Body)
				}
				if a := g.Request(path, func(r *http.Request) { r.Header.Set("If-None-Match", etag) }); a.Status != 304 || a.Body != "" {
					t.Errorf("%s: conditional GET %s = %d", round, path, a.Status)
				}
				if a := g.Request(path, func(r *http.Request) { r.Header.Set("Range", "bytes=99999999-") }); a.Status != 416 {
					t.Errorf("%s: range outside of %s = %d", round, path, a.Status)
				}
				if n := g.Up.Count(path); n != 1 {
					t.Errorf("%s: the upstream was asked %d times for %s", round, n, path)
				}
			}
		}
		if n := g.Sums.Count(); n != 1 {
			t.Errorf("the checksum database was asked %d times", n)
		}
	})
}

// No cache may take the answer to an unmet precondition for the artifact.
func TestUnmetCondition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Add("example.com/large@v1.0.0\n-- go.mod --\nmodule example.com/large\n" + strings.Repeat("// x\n", 40_000))
		other := func(r *http.Request) { r.Header.Set("If-Match", `"sha256:00"`) }
		for _, path := range []string{rig.HelloPath + "v1.0.0.info", rig.HelloPath + "v1.0.0.mod", rig.HelloPath + "v1.0.0.zip", "/example.com/large/@v/v1.0.0.mod"} {
			etag := g.Want(path, 200, "").Header.Get("Etag")
			for _, method := range []string{"GET", "HEAD"} {
				a := g.Request(path, other, func(r *http.Request) { r.Method = method })
				if a.Status != 412 || a.Header.Get("Etag") != "" || (a.Body == "") != (method == "HEAD") {
					t.Errorf("%s %s = %d, %v %q", method, path, a.Status, a.Header, a.Body)
				}
			}
			g.Want(path, 200, "", func(r *http.Request) { r.Header.Set("If-Match", etag) })
		}
	})
}

// An info or a go.mod never pulls the zip.
func TestNoZipForMod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Want(rig.HelloPath+"v1.0.0.info", 200, "v1.0.0")
		g.Want(rig.HelloPath+"v1.0.0.mod", 200, "module")
		if n := g.Up.Count(rig.HelloPath + "v1.0.0.zip"); n != 0 {
			t.Errorf("%d zips fetched", n)
		}
		if man, err := g.Index.Manifest(t.Context(), rig.HelloV); err != nil || !man.Zip.IsZero() || man.Mod.IsZero() {
			t.Errorf("manifest = %+v, %v", man, err)
		}
	})
}

// An info keeps the upstream's Origin, and has exactly the requested version.
func TestInfo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		o := g.Add("example.com/o@v1.0.0\n-- .info --\n{\"Time\":\"2020-01-01T00:00:00Z\", \"Version\":\"v1.0.0\",\"Origin\":{\"VCS\":\"git\"}}\n-- go.mod --\nmodule example.com/o\n")
		g.Want("/example.com/o/@v/v1.0.0.info", 200, `"Origin":{"VCS":"git"}`)
		g.Add("example.com/o@v1.1.0\n-- .info --\n{\"Version\":\"v9.9.9\"}\n-- go.mod --\nmodule example.com/o\n")
		g.Want("/example.com/o/@v/v1.1.0.info", 502, "v9.9.9")
		if _, err := g.Index.Manifest(t.Context(), module.Version{Path: o.Path, Version: "v1.1.0"}); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("an info of another version was published: %v", err)
		}
	})
}

// A branch has an info, which is not kept as immutable; it has no go.mod and no zip.
func TestQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Up.Alias("example.com/hello", "master", "v1.0.0")
		a := g.Want(rig.HelloPath+"master.info", 200, `"Version":"v1.0.0"`)
		if cc := a.Header.Get("Cache-Control"); cc != "public, max-age=60" || a.Header.Get("Etag") != "" {
			t.Errorf("query has %v", a.Header)
		}
		g.Want(rig.HelloPath+"master.mod", 404, "not canonical")
		g.Want(rig.HelloPath+"master.zip", 404, "not canonical")
		if !g.Index.Empty() {
			t.Error("a query was published")
		}
		g.Want(rig.HelloPath+"master.info", 200, "") // from memory
		if n := g.Up.Count(rig.HelloPath + "master.info"); n != 1 {
			t.Errorf("upstream asked %d times", n)
		}
		g.Want(rig.HelloPath+"other.info", 404, "")
		g.Want(rig.HelloPath+"other.info", 404, "")
		if n := g.Up.Count(rig.HelloPath + "other.info"); n != 1 {
			t.Errorf("upstream asked %d times for a branch that it does not have", n)
		}
		g.Up.Alias("example.com/hello", "evil", "v2.0.0") // not a version that this path can have
		if a := g.Request(rig.HelloPath + "evil.info"); a.Status != 502 && a.Status != 404 {
			t.Errorf("query that resolves to a wrong version = %d", a.Status)
		}
		g.Up.Down(true)
		g.Want(rig.HelloPath+"master.info", 200, "")
		g.Want(rig.HelloPath+"main.info", 503, "")
	})
}

// Build metadata is for the upstream to resolve; +incompatible works with a raw plus.
func TestPlus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Add("example.com/inc@v2.0.0+incompatible\n-- a.go --\npackage a\n")
		for _, p := range []string{"/example.com/inc/@v/v2.0.0+incompatible", "/example.com/inc/@v/v2.0.0%2Bincompatible"} {
			for _, ext := range []string{".info", ".mod", ".zip"} {
				g.Want(p+ext, 200, "")
			}
		}
		g.Want(rig.HelloPath+"v1.0.0+meta.info", 404, "")
	})
}

// "!" and "%21" are the same object; an upper-case letter is 404 and never a second entry.
func TestEscapes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Add("example.com/Up/Case@v1.0.0\n-- go.mod --\nmodule example.com/Up/Case\n")
		a := g.Want("/example.com/!up/!case/@v/v1.0.0.mod", 200, "Up/Case")
		b := g.Want("/example.com/%21up/%21case/@v/v1.0.0.mod", 200, "Up/Case")
		if a.Header.Get("Etag") != b.Header.Get("Etag") || g.Sums.Count() != 1 {
			t.Errorf("two objects: %v %v", a.Header, b.Header)
		}
		g.Want("/example.com/Up/Case/@v/v1.0.0.mod", 404, "write !u for U")
		for _, r := range g.Up.Requests() {
			if strings.Contains(r.Path, "U") {
				t.Errorf("upstream was asked for %s", r.Path)
			}
		}
	})
}

// Malformed and hostile paths are refused. They reach neither the upstream nor the database.
func TestPathTricks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) { c.SumDB = http.NotFoundHandler() })
		for _, p := range []string{
			"/example.com/../@v/list", "/example.com/hello/@v/list/", "/example.com/a%2fb/@v/list", "/example.com/a%00/@v/list",
			"/example.com/hello/@v/../../../etc/passwd", "/169.254.169.254/latest/@v/list", "/127.0.0.1/x/@v/v1.0.0.info", "/localhost/x/@v/list",
			"/example.com/a!/@v/list", "/" + strings.Repeat("x", 10<<10), "/sumdb/sum.golang.org/../../admin", "/sumdb/sum.golang.org/%2e%2e/x", "/sumdb/x%2fy",
		} {
			g.Want(p, 400, "")
		}
		for _, p := range []string{"/foo", "/favicon.ico", "/example.com/hello", "/example.com/hello/@v/v1.0.0.ziphash"} {
			g.Want(p, 404, "")
		}
		if r := g.Up.Requests(); len(r) > 0 || g.Sums.Count() > 0 {
			t.Errorf("something went out: %v", r)
		}
	})
}

// Only GET and HEAD are allowed, and a query string is ignored.
func TestMethods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Want(rig.HelloPath+"v1.0.0.mod?x=/../y", 200, "module")
		for _, method := range []string{"POST", "PUT", "DELETE", "OPTIONS", "PATCH"} {
			for _, p := range []string{"/", "/metrics", rig.HelloPath + "list"} {
				a := g.Want(p, 405, "use GET or HEAD", func(r *http.Request) { r.Method = method })
				if a.Header.Get("Allow") != "GET, HEAD" {
					t.Errorf("%s: Allow = %q", method, a.Header.Get("Allow"))
				}
			}
		}
	})
}

// Each status of the upstream keeps its meaning, and an outage is never 404. The body of an error
// has no internal address.
func TestUpstreamStatus(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for upstream, want := range map[int]int{404: 404, 410: 404, 403: 403, 451: 403, 429: 503, 500: 503, 502: 503, 503: 503, 504: 503, 401: 503, 418: 503} {
			g := rig.New(t)
			for _, file := range []string{"list", "v1.0.0.info", "v1.0.0.mod", "v1.0.0.zip", "master.info"} {
				g.Up.Status(rig.HelloPath+file, upstream, "<p>no")
				g.Want(rig.HelloPath+file, want, "")
			}
			g.NothingStored()
		}
		g := rig.New(t)
		g.Up.Down(true)
		for _, file := range []string{"list", "v1.0.0.info", "v1.0.0.mod", "v1.0.0.zip", "master.info"} {
			g.Want(rig.HelloPath+file, 503, "")
		}
		g.Want("/example.com/hello/@latest", 503, "")
		g.Up.Down(false)
		g.Sums.Fail(fmt.Errorf("dial tcp 10.1.2.3:443: connect: refused: %w", artifact.ErrUnavailable))
		a := g.Want(rig.HelloPath+"v1.0.0.mod", 503, "checksum database")
		if strings.Contains(a.Body, "10.1.2.3") {
			t.Errorf("address in %q", a.Body)
		}
		g.Sums.Fail(nil)
		g.Want(rig.HelloPath+"v1.0.0.mod", 200, "") // an error is not remembered
	})
}

// The go command repeats each 404, but the upstream and the database get one request. The cached
// answer expires.
func TestNegative(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) { c.NegativeTTL = time.Second })
		late := "example.com/late@v1.0.0\n-- go.mod --\nmodule example.com/late\n"
		for _, file := range []string{"@v/v1.0.0.info", "@v/list", "@latest"} {
			p := "/example.com/late/" + file
			lookups := g.Sums.Count()
			for range 2 {
				if a := g.Want(p, 404, ""); a.Header.Get("Cache-Control") != "public, max-age=30" {
					t.Errorf("%s: %v", p, a.Header)
				}
			}
			if up, sums := g.Up.Count(p), g.Sums.Count()-lookups; max(up, sums) != 1 {
				t.Errorf("%s: asked the upstream %d times and the database %d times", p, up, sums)
			}
		}
		g.Add(late)
		g.Want("/example.com/late/@v/v1.0.0.mod", 200, "")   // another kind is not affected
		g.Want("/example.com/late/@v/list", 200, "v1.0.0\n") // publishing a version clears the cached 404 of the list

		time.Sleep(time.Second - 1)
		g.Want("/example.com/late/@v/v1.0.0.info", 404, "")
		time.Sleep(time.Nanosecond)
		g.Want("/example.com/late/@v/v1.0.0.info", 200, "")
	})
}

// /cached-only and Disable-Module-Fetch answer from stored data, and ask no source.
func TestCachedOnly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		only := func(r *http.Request) { r.Header.Set("Disable-Module-Fetch", "true") }
		files := []string{"@v/v1.0.0.info", "@v/v1.0.0.mod", "@v/v1.0.0.zip", "@v/list", "@latest", "@v/master.info"}
		for _, f := range files {
			for _, a := range []rig.Response{g.Want("/cached-only/example.com/hello/"+f, 404, ""), g.Want("/example.com/hello/"+f, 404, "", only)} {
				if a.Header.Get("Cache-Control") != "no-store" { // the answer differs without the request header
					t.Errorf("%s: %v", f, a.Header)
				}
			}
		}
		if r := g.Up.Requests(); len(r) > 0 || g.Sums.Count() > 0 {
			t.Fatalf("something went out: %v", r)
		}
		g.Up.Alias("example.com/hello", "master", "v1.0.0")
		g.Up.Alias("example.com/hello", "latest", "v1.0.0")
		for _, f := range files {
			g.Want("/example.com/hello/"+f, 200, "")
			g.Want("/cached-only/example.com/hello/"+f, 200, "")
			g.Want("/example.com/hello/"+f, 200, "", only)
		}
		g.Want(rig.HelloPath+"v1.0.0.mod", 200, "", func(r *http.Request) { r.Header.Set("Disable-Module-Fetch", "maybe") })
	})
}

// Offline, the retractions of a version still count if only its go.mod is stored.
func TestRetractionOffline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for retract, want := range map[string]string{
			"v1.1.0":           "v1.0.0\n",
			"[v1.1.0, v1.2.0]": "v1.0.0\nv1.1.0\nv1.2.0\n", // the client reads the retraction in v1.2.0, and does not choose it
			"[v1.0.0, v1.1.0]": "v1.0.0\nv1.1.0\n",         // no unretracted version would remain
			"v0.9.0":           "v1.0.0\nv1.1.0\n",
		} {
			g := rig.New(t, rig.NoLookAhead)
			g.Add("example.com/hello@v1.1.0\n-- go.mod --\nmodule example.com/hello\n")
			g.Add("example.com/hello@v1.2.0\n-- go.mod --\nmodule example.com/hello\n\nretract " + retract + "\n")
			g.Want(rig.HelloPath+"list", 200, "")
			for _, file := range []string{"v1.0.0.zip", "v1.0.0.mod", "v1.1.0.zip", "v1.1.0.mod", "v1.2.0.mod"} {
				g.Want(rig.HelloPath+file, 200, "")
			}
			g.Start(func(c *rig.Setup) { c.Upstream, c.Checksums = nil, nil })
			if a := g.Want(rig.HelloPath+"list", 200, ""); a.Body != want {
				t.Errorf("retract %s: list %q, want %q", retract, a.Body, want)
			}
		}
	})
}

// An offline mirror serves all stored artifacts. Others are 404.
func TestOffline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, rig.NoLookAhead)
		g.Add("example.com/hello@v1.1.0-0.20200101000000-0123456789ab\n-- go.mod --\nmodule example.com/hello\n")
		g.Add("example.com/hello@v1.2.0\n-- go.mod --\nmodule example.com/hello\n")
		g.Want(rig.HelloPath+"v1.0.0.zip", 200, "")
		g.Want(rig.HelloPath+"v1.0.0.mod", 200, "")
		g.Want(rig.HelloPath+"v1.1.0-0.20200101000000-0123456789ab.mod", 200, "")
		g.Want(rig.HelloPath+"v1.2.0.mod", 200, "") // the go command reads it for its retractions
		g.Want(rig.HelloPath+"list", 200, "v1.0.0\nv1.2.0\n")
		g.Start(func(c *rig.Setup) { c.Upstream, c.Checksums = nil, nil })
		before := len(g.Up.Requests())
		g.Want(rig.HelloPath+"v1.0.0.zip", 200, "")
		if a := g.Want(rig.HelloPath+"list", 200, ""); a.Body != "v1.0.0\n" {
			t.Errorf("list = %q: a client can have v1.0.0 only", a.Body)
		}
		g.Want("/example.com/hello/@latest", 200, `{"Version":"v1.0.0"}`)
		if a := g.Want(rig.HelloPath+"v1.0.0.info", 200, `{"Version":"v1.0.0"}`); a.Header.Get("Etag") != "" || a.Header.Get("Cache-Control") != "public, max-age=60" {
			t.Errorf("an info that never came in is served like one that did: %v", a.Header)
		}
		g.Want(rig.HelloPath+"v1.2.0.info", 200, `{"Version":"v1.2.0"}`) // otherwise "go list -m all" fails for a version that is only in the module graph
		for _, p := range []string{rig.HelloPath + "v1.3.0.info", rig.HelloPath + "v1.2.0.zip", rig.HelloPath + "master.info", "/example.com/other/@v/list", "/example.com/other/@latest"} {
			g.Want(p, 404, "offline")
		}
		if n := len(g.Up.Requests()); n != before {
			t.Errorf("%d requests went out", n-before)
		}
	})
}

// A private name is refused in any encoding, and reaches no other host.
func TestPrivate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) {
			c.Private = private.Refused("github.com/MyCo/*,corp.example")
			c.SumDB = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { t.Errorf("the checksum database was asked %s", r.URL) })
		})
		for _, p := range []string{
			"/github.com/!my!co/secret/@v/list", "/github.com/%21my%21co/secret/@v/v1.0.0.zip", "/github.com/!my!co/secret/sub/@latest", "/corp.example/x/@v/main.info",
			"/cached-only/corp.example/@v/list", "/sumdb/sum.golang.org/lookup/github.com/!my!co/secret@v1.0.0", "/sumdb/sum.golang.org/lookup/github.com/%21my%21co/secret@v1.0.0",
			"/cached-only/sumdb/sum.golang.org/lookup/corp.example/x@v1.0.0",
			"/corp.example//x/@v/list", "/sumdb/sum.golang.org/lookup/corp.example//x@v1.0.0",
		} {
			g.Want(p, 403, "GOPRIVATE")
		}
		g.Want("/github.com/!my!cow/pub/@v/list", 404, "") // not private
		for _, r := range g.Up.Requests() {
			if !strings.Contains(r.Path, "cow") {
				t.Errorf("went upstream: %s", r.Path)
			}
		}
		if g.Sums.Count() > 0 {
			t.Errorf("went to the checksum database: %v", g.Sums.Asked())
		}
		// A path that cannot be parsed may be private too, so it is not logged.
		for _, p := range []string{
			"/corp.example/x/@v/master.zip", "/corp.example/x/@v/v1.0.0.exe", "/corp.example/x", "/github.com/MyCo/secret/@v/list",
			"/github.com/!my!co%2fsecret/@v/list", "/modules/corp.example/x", "/modules/corp.example//x",
		} {
			if a := g.Request(p); a.Status != 400 && a.Status != 404 {
				t.Errorf("%s = %d", p, a.Status)
			}
		}
		g.Want("/corp.example/x/@v/list", 405, "", func(r *http.Request) { r.Method = "POST" })
		if logs := g.Logs.String(); strings.Contains(logs, "secret") || strings.Contains(logs, "corp.example") {
			t.Errorf("logged:\n%s", logs)
		}
		if g.Metric("requests_total", "refused", "403") != 10 {
			t.Errorf("refusals = %v", g.Metric("requests_total", "refused", "403"))
		}
	})
}

// Nothing of a client's headers goes upstream or to the checksum database.
func TestHeaderLeak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var seen http.Header
		g := rig.New(t, func(c *rig.Setup) {
			c.SumDB = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				seen = r.Header
				if r.URL.Path != "/sumdb/sum.golang.org/latest" {
					t.Errorf("the checksum database sees %s", r.URL.Path)
				}
			})
		})
		secret := func(r *http.Request) {
			r.SetBasicAuth("user", "hunter2")
			r.Header.Set("Cookie", "session=hunter2")
			r.Header.Set("Proxy-Authorization", "hunter2")
			r.Header.Set("X-Secret", "keep")
		}
		for _, p := range []string{rig.HelloPath + "list", rig.HelloPath + "v1.0.0.info", rig.HelloPath + "v1.0.0.zip", "/example.com/hello/@latest", rig.HelloPath + "x.info"} {
			g.Request(p, secret)
		}
		for _, r := range g.Up.Requests() {
			if r.Header.Get("Authorization")+r.Header.Get("Cookie")+r.Header.Get("X-Secret") != "" {
				t.Errorf("%s: upstream sees %v", r.Path, r.Header)
			}
		}
		g.Want("/sumdb/sum.golang.org/latest", 200, "", secret)
		if seen.Get("Authorization")+seen.Get("Cookie")+seen.Get("Proxy-Authorization") != "" || seen.Get("X-Secret") == "" {
			t.Errorf("the checksum database sees %v", seen)
		}
		g.Want("/cached-only/sumdb/sum.golang.org/latest", 200, "", secret)
		if seen.Get("Disable-Module-Fetch") != "true" {
			t.Errorf("cached-only is lost: %v", seen)
		}
		if strings.Contains(g.Logs.String(), "hunter2") {
			t.Errorf("logged:\n%s", g.Logs.String())
		}
	})
}

// The first line of an error tells a person what is wrong, without repetition.
func TestTexts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, func(c *rig.Setup) {
			c.Private = private.Refused("corp.example")
			c.SumDB = http.NotFoundHandler()
		})
		const private = " is private and not served here: put it in the client's GOPRIVATE, and in GONOPROXY and GONOSUMDB if these are set\n"
		for path, want := range map[string]string{
			rig.HelloPath + "nope.zip":                    "version \"nope\" is not canonical for example.com/hello: only its .info can be requested\n",
			"/a/../b":                                     "path \"/a/../b\" is not clean\n",
			"/corp.example/x/@v/list":                     "corp.example/x" + private,
			"/sumdb/s/lookup/corp.example/x@v1.0.0":       "corp.example/x is private here and in no checksum database: put it in the client's GOPRIVATE, and in GONOPROXY and GONOSUMDB if these are set\n",
			"/cached-only/example.com/nope/@v/list":       "example.com/nope: no version list is stored here\n",
			"/cached-only/example.com/nope/@latest":       "example.com/nope: no version is stored here\n",
			"/cached-only/example.com/nope/@v/v1.0.0.mod": "example.com/nope@v1.0.0 mod: not stored\n",
			"/cached-only/example.com/nope/@v/main.info":  "example.com/nope@main: not stored\n",
		} {
			a := g.Request(path)
			if got, ok := strings.CutPrefix(a.Body, want); !ok || !strings.HasPrefix(got, "request id: ") {
				t.Errorf("%s: %d %q, want %q", path, a.Status, a.Body, want)
			}
		}
		g.Up.Tamper(rig.HelloV, artifact.Info, func([]byte) []byte { return []byte(`{"Version":"v1.2.0"}`) })
		want := "example.com/hello@v1.0.0 info: the info belongs to another version, v1.2.0\ntry again, or contact the operator of this mirror\nrequest id: "
		if a := g.Want(rig.HelloPath+"v1.0.0.info", 502, ""); !strings.HasPrefix(a.Body, want) {
			t.Errorf("%q, want %q", a.Body, want)
		}
		g.Index.FailPublish(artifact.ErrConflict)
		g.Want(rig.HelloPath+"v1.0.0.mod", 403, "\nnot served by this mirror; contact its operator\nrequest id: ")
	})
}

// The upstream's Retry-After is passed on, within limits.
func TestRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for said, want := range map[time.Duration]string{0: "5", -1: "5", 1: "1", 90*time.Second + 1: "91", time.Hour: "3600", 100 * time.Hour: "3600"} {
			g := rig.New(t)
			g.Sums.Fail(fmt.Errorf("x: %w: %w", patience(said), artifact.ErrUnavailable))
			if a := g.Want(rig.HelloPath+"v1.0.0.mod", 503, ""); a.Header.Get("Retry-After") != want {
				t.Errorf("after %v: Retry-artifact.After = %q, want %s", said, a.Header.Get("Retry-After"), want)
			}
		}
	})
}

type patience time.Duration

func (p patience) Error() string          { return "busy" }
func (p patience) RetryIn() time.Duration { return time.Duration(p) }

func TestRequestID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		a := g.Want("/example.com/hello/@v/nope.mod", 404, "request id: mine-1.x", func(r *http.Request) { r.Header.Set("X-Request-Id", "mine-1.x") })
		if a.Header.Get("X-Request-Id") != "mine-1.x" {
			t.Errorf("id is %q", a.Header.Get("X-Request-Id"))
		}
		for _, evil := range []string{"a b", strings.Repeat("x", 65), "<script>", "ü"} {
			a := g.Request(rig.HelloPath+"list", func(r *http.Request) { r.Header["X-Request-Id"] = []string{evil} })
			if id := a.Header.Get("X-Request-Id"); id == evil || id == "" {
				t.Errorf("id is %q", id)
			}
		}
	})
}

// A 404 sends the go command on to the next proxy, so any fault takes precedence over "not found".
func TestFaultIsNeverNotFound(t *testing.T) {
	notFound := fmt.Errorf("x: %w", fs.ErrNotExist)

	for _, tt := range []struct {
		name string
		err  error
		want int
	}{
		{"no error", nil, 200},
		{"bad request", artifact.ErrBadRequest, 400},
		{"wrong method", mirror.ErrMethod, 405},
		{"unknown error", errors.New("x"), 500},

		{"not found", notFound, 404},
		{"cached not found", fmt.Errorf("cached: %w", notFound), 404},
		{"not found at two sources", errors.Join(notFound, notFound), 404},

		{"policy refusal", artifact.ErrPolicy, 403},
		{"conflict", artifact.ErrConflict, 403},
		{"failed verification", artifact.ErrVerification, 403},
		{"not found and failed verification", errors.Join(notFound, artifact.ErrVerification), 403},
		{"outage and failed verification", errors.Join(artifact.ErrUnavailable, artifact.ErrVerification), 403},

		{"malformed response", artifact.ErrMalformed, 502},
		{"not found and malformed response", errors.Join(notFound, artifact.ErrMalformed), 502},

		{"outage", artifact.ErrUnavailable, 503},
		{"stale state", artifact.ErrStale, 503},
		{"damaged data", artifact.ErrDamaged, 503},
		{"canceled request", context.Canceled, 503},
		{"not found and outage", errors.Join(notFound, artifact.ErrUnavailable), 503},

		{"timeout", context.DeadlineExceeded, 504},
		{"timeout of a shared fetch", &flight.WaitError{}, 504},
		{"not found and timeout", errors.Join(notFound, context.DeadlineExceeded), 504},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got := mirror.StatusOf(tt.err); got != tt.want {
				t.Errorf("StatusOf(%v) = %d, want %d", tt.err, got, tt.want)
			}
		})
	}
}

// The hot cache has an artifact only under the two spellings that clients use.
func TestHotSpellings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Add("example.com/Up@v1.0.0\n-- go.mod --\nmodule example.com/Up\n")
		for _, p := range []string{"/example.com/!up/", "/example.com/%21up/", "/ex%61mple.com/!up/", "/example.com/!u%70/", "/example.com/%21u%70/", "/exampl%65.com/%21up/"} {
			g.Want(p+"@v/v1.0.0.mod", 200, "module example.com/Up")
		}
		if n := g.HotEntries(); n != 2 {
			t.Errorf("one go.mod is in memory %d times, want 2", n)
		}
	})
}

// Missing or unreadable inline bytes are not fetched again, and the answer is no 404.
func TestUnreadableInline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for want, err := range map[int]error{503: artifact.NotExist("no such row"), 500: rig.ErrBroken} {
			g := rig.New(t, func(c *rig.Setup) { c.Index = unreadable{c.Index.(*fetchtest.MemIndex), err} })
			g.Index.Commit(t, rig.HelloV.Path, rig.HelloV.Version)
			g.Want(rig.HelloPath+"v1.0.0.mod", want, "")
			g.Want("/cached-only"+rig.HelloPath+"v1.0.0.mod", want, "")
			if n := len(g.Up.Requests()) + g.Sums.Count(); n != 0 {
				t.Errorf("%v: %d requests went out", err, n)
			}
		}
	})
}

// unreadable is a catalog that has lost the bytes of small artifacts.
type unreadable struct {
	*fetchtest.MemIndex
	err error
}

func (x unreadable) Inline(context.Context, artifact.Digest) ([]byte, error) { return nil, x.err }
