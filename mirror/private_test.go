package mirror_test

import (
	"errors"
	"io/fs"
	"net/http"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/mirrortest/rig"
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
			g := rig.New(t, func(c *rig.Setup) {
				c.Private = private.Refused(tt.private)
				c.SumDB = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("the checksum database was asked %s", r.URL) })
			})
			for _, path := range []string{"/" + tt.path + "/@v/list", "/" + tt.path + "/@v/v1.0.0.info", "/" + tt.path + "/@v/main.info", "/sumdb/s/lookup/" + tt.path + "@v1.0.0"} {
				if a := g.Request(path); a.Status != tt.status {
					t.Errorf("--private %s, GET %s = %d %q, want %d", tt.private, path, a.Status, a.Body, tt.status)
				}
			}
			mod, err := module.UnescapePath(tt.path)
			if err != nil {
				t.Fatal(err)
			}
			want := map[int]error{403: artifact.ErrPolicy, 404: fs.ErrNotExist}[tt.status]
			if _, err := g.Parts.Fetcher.QueryForPeer(t.Context(), artifact.OpList, mod, ""); !errors.Is(err, want) {
				t.Errorf("--private %s, a node asks for %s: %v", tt.private, mod, err)
			}
			if mayPrefetch(g, module.Version{Path: mod, Version: "v1.0.0"}) {
				t.Errorf("--private %s, %s is looked ahead for", tt.private, mod)
			}
			if n := len(g.Up.Requests()) + g.Sums.Count(); n > 0 {
				t.Errorf("--private %s, %s: %d requests went out", tt.private, tt.path, n)
			}
		}
		g := rig.New(t, func(c *rig.Setup) { c.Private = private.Refused("example.com/secret") })
		g.Want(rig.HelloPath+"v1.0.0.zip", 200, "") // a public module next to a private one
		g.Want("/example.com/secrets/@v/list", 404, "the source")
	})
}

// A reverse proxy that removes a prefix from the path may leave two slashes.
func TestDoubledSlash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		said := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = w.Write([]byte(r.URL.Path)) })
		g := rig.New(t, func(c *rig.Setup) { c.SumDB, c.Pages = said, said })
		g.Want("/"+rig.HelloPath+"v1.0.0.mod", 200, "module example.com/hello")
		g.Want("///example.com//hello/@v//list", 200, "v1.0.0\n")
		g.Want("//cached-only/"+rig.HelloPath+"v1.0.0.mod", 200, "module example.com/hello")
		for path, want := range map[string]string{
			"//": "/", "//modules/example.com/hello": "/modules/example.com/hello", "//sumdb/s/lookup/github.com/%21a@v1.0.0": "/sumdb/s/lookup/github.com/!a@v1.0.0",
			"//cached-only//sumdb/s/latest": "/sumdb/s/latest",
		} {
			if a := g.Request(path); a.Status != 200 || a.Body != want {
				t.Errorf("GET %s = %d %q, want %q", path, a.Status, a.Body, want)
			}
		}
		g.Want("//healthz", 200, "ok")
		g.Want("//example.com/hello%2f%2fx/@v/list", 400, "encoded slash")
		g.Want("//example.com/../hello/@v/list", 400, "not clean")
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
		rig.RunInBubble(t, name, func(t *testing.T) {
			entries, err := private.New(tt.entry)
			if err != nil {
				t.Fatal(err)
			}
			c := rig.NewCluster(t, 3, func(c *rig.Setup) { c.Private = entries })
			c.Up.Add(path + "@v1.0.0\n-- go.mod --\nmodule " + path + "\n")

			for _, n := range c.Nodes {
				for _, file := range []string{"list", "v1.0.0.info", "v1.0.0.zip"} {
					n.Want("/"+path+"/@v/"+file, tt.status, "")
				}
				for _, host := range []string{"127.1", "0x7f.0x1", "a.localhost"} {
					if a := n.Request("/" + host + "/x/@v/list"); a.Status != 400 {
						t.Errorf("%s: %d %q, want 400", host, a.Status, a.Body)
					}
				}
			}
			if got := c.Up.Requests(); tt.status != 200 && len(got) > 0 {
				t.Errorf("the source got %v, want no request", got)
			}
		})
	}
}
