package resolve_test

import (
	"context"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest/rig"
)

// A version that is held shows up in a list at once, whether or not the upstream lists it. Its
// go.mod alone is not enough.
func TestListAfterPublish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		g.Add("example.com/hello@v1.1.0\n-- go.mod --\nmodule example.com/hello\n")
		g.Up.Unlist(module.Version{Path: "example.com/hello", Version: "v1.1.0"})
		g.Want(rig.HelloPath+"list", 200, "v1.0.0\n")
		for _, tt := range [][2]string{{"info", "v1.0.0\n"}, {"mod", "v1.0.0\n"}, {"zip", "v1.0.0\nv1.1.0\n"}} {
			g.Want(rig.HelloPath+"v1.1.0."+tt[0], 200, "")
			if a := g.Want(rig.HelloPath+"list", 200, ""); a.Body != tt[1] {
				t.Errorf("list with the %s = %q, want %q", tt[0], a.Body, tt[1])
			}
		}
		if n := g.Up.Count(rig.HelloPath + "list"); n != 1 {
			t.Errorf("upstream asked %d times", n)
		}
	})
}

// Clients get an older answer if no refresh is possible: the queue is full, or the mirror shuts
// down.
func TestStaleWithoutRefresh(t *testing.T) {
	for name, prevent := range map[string]func(b *rig.Bench) (undo func()){
		"queue full": func(b *rig.Bench) func() {
			return rig.Fill(b.T, b.Parts.Flights.Queue, b.Parts.Flights.Queue.Size())
		},
		"closed": func(b *rig.Bench) func() {
			if err := b.Close(b.T.Context()); err != nil {
				b.T.Error(err)
			}
			return func() {}
		},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			b := rig.NewBench(t, &rig.Lister{}, fetchtest.NewMemIndex())
			b.Set("v1.0.0\n", `{"Version":"v1.0.0"}`, nil, 0)
			for range 2 { // the second time, memory is empty
				b.Want(rig.ListOf, 200, "v1.0.0\n")
				b.Want(rig.LatestOf, 200, `{"Version":"v1.0.0"}`)
				time.Sleep(5 * time.Minute)
				undo := prevent(b)
				b.Want(rig.ListOf, 200, "v1.0.0\n")
				b.Want(rig.LatestOf, 200, `{"Version":"v1.0.0"}`)
				b.Want("/example.com/other/@v/list", 503, "")
				undo()
				b = rig.NewBench(t, b.Up, b.Index)
			}
		})
	}
}

// The mirror and a client's cache together keep a 404 for a minute at most.
func TestAbsentCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for ttl, want := range map[time.Duration]string{
			time.Millisecond: "public, max-age=30", 30 * time.Second: "public, max-age=30", 45 * time.Second: "public, max-age=15",
			45*time.Second + 1: "public, max-age=14", 59*time.Second + 1: "no-store", time.Hour: "no-store",
		} {
			b := rig.NewBench(t, &rig.Lister{}, fetchtest.NewMemIndex(), func(c *rig.Setup) { c.NegativeTTL = ttl })
			b.Set("", "", artifact.NotExist("x"), 0)
			for _, path := range []string{rig.ListOf, "/example.com/m/@v/main.info"} {
				w := httptest.NewRecorder()
				b.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
				if got := w.Header().Get("Cache-Control"); w.Code != 404 || got != want {
					t.Errorf("%s with %v = %d, Cache-Control %q, want %q", path, ttl, w.Code, got, want)
				}
			}
		}
	})
}

// brokenIndex is a catalog that cannot answer.
type brokenIndex struct{ *fetchtest.MemIndex }

func (brokenIndex) Manifest(context.Context, module.Version) (artifact.Manifest, error) {
	return artifact.Manifest{}, rig.ErrBroken
}
func (brokenIndex) Versions(context.Context, string) ([]string, error) { return nil, rig.ErrBroken }
func (brokenIndex) Held(context.Context, string, func(string) bool) ([]string, error) {
	return nil, rig.ErrBroken
}
func (brokenIndex) Listing(context.Context, string) (artifact.Listing, error) {
	return artifact.Listing{}, rig.ErrBroken
}

// A catalog that cannot answer is not an empty catalog.
func TestBrokenIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, offline := range []bool{false, true} {
			g := rig.New(t, func(c *rig.Setup) {
				c.Index = brokenIndex{fetchtest.NewMemIndex()}
				if offline {
					c.Upstream = nil
				}
			})
			for _, p := range []string{"v1.0.0.mod", "v1.0.0.zip", "list", "../@latest"} {
				p = strings.Replace(rig.HelloPath+p, "@v/../", "", 1)
				g.Want("/cached-only"+p, 500, "internal error")
				if offline || !strings.Contains(p, "latest") { // @latest needs no catalog while the upstream answers
					g.Want(p, 500, "internal error")
				}
			}
		}
	})
}
