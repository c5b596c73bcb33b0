//go:build long

package git

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/upstream/git/gittest"
)

// A further commit needs no git fetch, in a shallow clone or a full one, and the clone stays
// intact. If the server does not understand the request, git fetch is the fallback.
func TestQuickFetch(t *testing.T) {
	t.Parallel()
	for _, understood := range []bool{true, false} {
		h := gittest.New(t)
		h.Create("a/lib", append(releases(4), gittest.Commit{}, gittest.Commit{Files: map[string]string{"new.go": ""}})...)
		last := h.Git("a/lib", nil, "rev-parse", "main")
		h.Git("a/lib", nil, "update-ref", "refs/heads/main", "main~1")
		s := entry(t, h, "git.example.test/*/*", "https://git.example.test/{path}", SSH{}, func(c *Config) {
			if c.QuickFetch = true; !understood {
				c.Transport = roundTrip(func(*http.Request) *http.Response { return htmlPage(http.StatusOK, "") })
			}
		})
		query := func(name, want string) {
			t.Helper()
			if b, err := s.Query(t.Context(), "git.example.test/a/lib", name); !strings.Contains(string(b), want) {
				t.Fatalf("%s: %s, %v; want %s", name, b, err, want)
			}
		}
		further := func(tag string) {
			t.Helper()
			r := s.only()
			s.Pushed(r.name)
			if _, _, err := r.refsSince(t.Context(), time.Now()); err != nil {
				t.Fatal(err)
			}
			r.mu.Lock()
			r.listedAt = time.Now().Add(time.Hour) // recent under any load
			r.mu.Unlock()
			before := h.Connections.Load()
			query(tag, `"`+tag+`"`)
			r.mu.Lock()
			refused := r.noQuickFetch
			r.listedAt = time.Now()
			r.mu.Unlock()
			if n := h.Connections.Load() - before; n != 1 || refused == understood || r.isDamaged(t.Context()) {
				t.Errorf("understood: %v: %s took %d connections; refused: %v; or the clone is damaged", understood, tag, n, refused)
			}
			if kept, _ := r.read(t.Context(), "for-each-ref", "--points-at", r.refs.commits["refs/tags/"+tag]); len(kept) == 0 {
				t.Errorf("%s has no ref in the clone", tag)
			}
		}
		query("v1.1.0", `"v1.1.0"`)
		further("v1.3.0")
		query("main", `"v1.3.1-0.`)
		h.Git("a/lib", nil, "tag", "v1.4.0", last)
		further("v1.4.0")
	}
}
