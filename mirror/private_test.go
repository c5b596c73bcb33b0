package mirror

import (
	"errors"
	"io/fs"
	"net/http"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
)

// The go command asks whether the paths above a private module are modules. No other host learns
// them, in any spelling.
func TestPrivateParents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			private, path string
			status        int
		}{
			{"git.example.com/*", "git.example.com", 404},
			{"git.example.com/*/*", "git.example.com/payroll", 404},
			{"git.example.com/*/*", "git.example.com", 404},
			{"*.corp.example/a/b/", "git.corp.example/a", 404},
			{"x.example,github.com/MyCo", "github.com", 404},
			{"github.com/MyCo/*", "github.com/!my!co", 404},
			{"github.com/MyCo/*", "github.com/myco", 404},
			{"github.com/MyCo", "github.com/myco/secret", 403},
			{"github.com/myco", "github.com/!my!co/secret", 403},
			{"git.example.com", "git.example.com/payroll", 403},
		} {
			g := newRig(t, func(c *setup) {
				c.Private = private.Refused(tt.private)
				c.SumDB = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("the checksum database was asked %s", r.URL) })
			})
			for _, path := range []string{"/" + tt.path + "/@v/list", "/" + tt.path + "/@v/v1.0.0.info", "/" + tt.path + "/@v/main.info", "/sumdb/s/lookup/" + tt.path + "@v1.0.0"} {
				if a := g.get(path); a.status != tt.status {
					t.Errorf("--private %s, GET %s = %d %q, want %d", tt.private, path, a.status, a.body, tt.status)
				}
			}
			mod, err := module.UnescapePath(tt.path)
			if err != nil {
				t.Fatal(err)
			}
			want := map[int]error{403: artifact.ErrPolicy, 404: fs.ErrNotExist}[tt.status]
			if _, err := g.fetcher.QueryForPeer(t.Context(), artifact.OpList, mod, ""); !errors.Is(err, want) {
				t.Errorf("--private %s, a node asks for %s: %v", tt.private, mod, err)
			}
			if g.mayPrefetch(module.Version{Path: mod, Version: "v1.0.0"}) {
				t.Errorf("--private %s, %s is looked ahead for", tt.private, mod)
			}
			if n := len(g.up.Requests()) + g.sums.Count(); n > 0 {
				t.Errorf("--private %s, %s: %d requests went out", tt.private, tt.path, n)
			}
		}
		g := newRig(t, func(c *setup) { c.Private = private.Refused("example.com/secret") })
		g.want(helloPath+"v1.0.0.zip", 200, "") // a public module next to a private one
		g.want("/example.com/secrets/@v/list", 404, "the source")
	})
}

// A reverse proxy that removes a prefix from the path may leave two slashes.
func TestDoubledSlash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		said := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = w.Write([]byte(r.URL.Path)) })
		g := newRig(t, func(c *setup) { c.SumDB, c.Pages = said, said })
		g.want("/"+helloPath+"v1.0.0.mod", 200, "module example.com/hello")
		g.want("///example.com//hello/@v//list", 200, "v1.0.0\n")
		g.want("//cached-only/"+helloPath+"v1.0.0.mod", 200, "module example.com/hello")
		for path, want := range map[string]string{
			"//": "/", "//modules/example.com/hello": "/modules/example.com/hello", "//sumdb/s/lookup/github.com/%21a@v1.0.0": "/sumdb/s/lookup/github.com/!a@v1.0.0",
			"//cached-only//sumdb/s/latest": "/sumdb/s/latest",
		} {
			if a := g.get(path); a.status != 200 || a.body != want {
				t.Errorf("GET %s = %d %q, want %q", path, a.status, a.body, want)
			}
		}
		g.want("//healthz", 200, "ok")
		g.want("//example.com/hello%2f%2fx/@v/list", 400, "encoded slash")
		g.want("//example.com/../hello/@v/list", 400, "not clean")
	})
}

func TestPathWithIPAddressNeedsEntryThatNamesSource(t *testing.T) {
	const path = "192.0.2.10/acme/lib"
	for name, tt := range map[string]struct {
		entry  private.Entry
		status int
	}{
		"a source":          {private.Entry{Match: "192.0.2.10/*/*", Served: true, Anyone: true}, 200},
		"a range":           {private.Entry{Match: "192.0.2.*", Served: true, Anyone: true}, 200},
		"a token is needed": {private.Entry{Match: "192.0.2.10/*/*", Served: true}, 403},
		"a bare pattern":    {private.Entry{Match: "192.0.2.10"}, 403},
		"a parent path":     {private.Entry{Match: path + "/*", Served: true, Anyone: true}, 404},
		"go-import pages":   {private.Entry{Match: "192.0.2.10", Served: true, Anyone: true, Pages: true}, 400},
		"any host":          {private.Entry{Match: "*", Served: true, Anyone: true}, 400},
		"public":            {private.Entry{Match: "192.0.2.10", Public: true}, 400},
		"another address":   {private.Entry{Match: "192.0.2.11", Served: true, Anyone: true}, 400},
	} {
		runInBubble(t, name, func(t *testing.T) {
			entries, err := private.New(tt.entry)
			if err != nil {
				t.Fatal(err)
			}
			c := newCluster(t, 3, func(c *setup) { c.Private = entries })
			c.up.Add(path + "@v1.0.0\n-- go.mod --\nmodule " + path + "\n")

			for _, n := range c.nodes {
				for _, file := range []string{"list", "v1.0.0.info", "v1.0.0.zip"} {
					n.want("/"+path+"/@v/"+file, tt.status, "")
				}
				for _, host := range []string{"127.1", "0x7f.0x1", "a.localhost"} {
					if a := n.get("/" + host + "/x/@v/list"); a.status != 400 {
						t.Errorf("%s: %d %q, want 400", host, a.status, a.body)
					}
				}
			}
			if got := c.up.Requests(); tt.status != 200 && len(got) > 0 {
				t.Errorf("the source got %v, want no request", got)
			}
		})
	}
}
