//go:build long

package git

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/upstream/git/gittest"
)

const guardedHost = "guarded.example.test"

// guarded is a git host with its own login rules, and the Source of an entry that finds
// repositories there by their pages.
type guarded struct {
	*Source
	t     *testing.T
	token atomic.Value // string: the content of the token file
}

// newGuarded starts the host. answer returns a status, or 0 to serve the request.
func newGuarded(t *testing.T, token string, answer func(http.ResponseWriter, *http.Request) int, repos ...string) *guarded {
	h := gittest.New(t)
	for _, repo := range repos {
		h.Create(repo, release(guardedHost+"/"+repo))
	}
	serve, _ := h.Mux.Handler(httptest.NewRequest(http.MethodGet, "/", nil))
	h.Mux.HandleFunc(guardedHost+"/", func(w http.ResponseWriter, q *http.Request) {
		if status := answer(w, q); status == 0 {
			serve.ServeHTTP(w, q)
		} else if status != http.StatusOK {
			w.WriteHeader(status)
		}
	})
	rule, err := ParseRule(guardedHost, "")
	if err != nil {
		t.Fatal(err)
	}
	g := &guarded{t: t}
	g.token.Store(token)
	clones := newRig(t).source(func(c *Config) { c.Env, c.Transport, c.RefsTTL = h.Env(), h.Transport(), time.Hour }).clones
	g.Source = clones.Source("guarded", rule, func(context.Context) (credential.Login, error) {
		return credential.Bearer(g.token.Load().(string)), nil
	}, SSH{}).via(h.Transport())
	return g
}

// want checks the outcome of reading a go.mod: served, missing, refused or unavailable.
func (g *guarded) want(repo, outcome string) {
	g.t.Helper()
	_, err := g.GoMod(g.t.Context(), module.Version{Path: guardedHost + "/" + repo, Version: "v1.0.0"})
	got := "unavailable"
	switch refused := (*Refused)(nil); {
	case err == nil:
		got = "served"
	case errors.As(err, &refused):
		got = "refused"
	case artifact.IsAbsent(err):
		got = "missing"
	}
	if got != outcome {
		g.t.Errorf("%s with the token %s is %s, want %s: %v", repo, g.token.Load(), got, outcome, err)
	}
}

func isPage(q *http.Request) bool { return q.URL.RawQuery == "go-get=1" }

// Bitbucket Data Center takes the token of a project only as a bearer token. Its pages are public.
func TestBearerOnlyHost(t *testing.T) {
	t.Parallel()
	for _, token := range []string{"good", "BBDC-good"} {
		var basic atomic.Int32
		g := newGuarded(t, token, func(_ http.ResponseWriter, q *http.Request) int {
			header := q.Header.Get("Authorization")
			if strings.HasPrefix(header, "Basic ") {
				basic.Add(1)
			}
			if strings.HasPrefix(header, "Bearer "+token) || header == "" && isPage(q) {
				return 0
			}
			return http.StatusUnauthorized
		}, "p/a", "p/b", "p/c", "p/d")
		var first sync.WaitGroup
		first.Go(func() { g.want("p/a", "served") })
		first.Go(func() { g.want("p/b", "served") })
		first.Wait()
		if n := basic.Swap(0); n > 0 && token != "good" {
			t.Errorf("%s was sent as a password %d times", token, n)
		}
		g.token.Store(token + "2")
		g.want("p/c", "served")
		g.want("p/none", "missing")
		if n := basic.Load(); n > 0 {
			t.Errorf("%d requests have the form that the host has refused", n)
		}
		g.token.Store("expired")
		g.want("p/d", "refused")
	}
}

// gitLab answers as GitLab does. It ignores a bearer token, and names a group on the page for an
// anonymous client. badPage is its status for a page with an invalid token.
func gitLab(valid *atomic.Value, badPage int) func(http.ResponseWriter, *http.Request) int {
	return func(w http.ResponseWriter, q *http.Request) int {
		_, password, isBasic := q.BasicAuth()
		switch {
		case password == valid.Load(), !isBasic && strings.HasPrefix(q.URL.Path, "/open/"):
			return 0
		case !isPage(q):
			return http.StatusUnauthorized
		case isBasic && badPage != http.StatusOK:
			return badPage
		}
		elems := strings.Split(q.URL.Path, "/")
		group := guardedHost + strings.Join(elems[:min(3, len(elems))], "/")
		fmt.Fprintf(w, `<meta name="go-import" content="%s git https://%[1]s.git">`, group)
		return http.StatusOK
	}
}

// An expired token is never reported as a missing module, and a renewed one works at once. Versions
// of GitLab differ in their page for an invalid token.
func TestExpiredToken(t *testing.T) {
	t.Parallel()
	for _, badPage := range []int{http.StatusNotFound, http.StatusUnauthorized, http.StatusOK} {
		var valid atomic.Value
		valid.Store("new")
		g := newGuarded(t, "old", gitLab(&valid, badPage), "g/sub/a", "g/sub/b", "open/lib")
		g.want("g/sub/a", "refused")
		g.want("open/lib", "refused")
		g.token.Store("new")
		g.want("g/sub/a", "served")
		g.want("g/sub/none", "missing")
		valid.Store("none")
		g.want("g/sub/b", "refused")
		valid.Store("new")
		g.want("g/sub/b", "served")
	}
}

// A host that shows its login form to anonymous clients does not make modules missing.
func TestExpiredTokenAndLoginForm(t *testing.T) {
	t.Parallel()
	newGuarded(t, "old", func(_ http.ResponseWriter, q *http.Request) int {
		if _, _, isBasic := q.BasicAuth(); isBasic {
			return http.StatusUnauthorized
		}
		return http.StatusOK
	}).want("p/a", "refused")
}

func TestExpiredTokenAtHostThatDropsBearer(t *testing.T) {
	t.Parallel()
	newGuarded(t, "old", func(_ http.ResponseWriter, q *http.Request) int {
		if _, _, isBasic := q.BasicAuth(); !isBasic {
			panic(http.ErrAbortHandler)
		}
		return http.StatusUnauthorized
	}).want("p/a", "refused")
}

func TestPageIsNotFound(t *testing.T) {
	t.Parallel()
	var down atomic.Bool
	g := newGuarded(t, "narrow", func(_ http.ResponseWriter, q *http.Request) int {
		_, password, _ := q.BasicAuth()
		switch visible := strings.HasPrefix(q.URL.Path, "/p/a") || password == "wide"; {
		case down.Load() && !isPage(q):
			return http.StatusServiceUnavailable
		case visible:
			return 0
		case isPage(q):
			return http.StatusNotFound
		}
		return http.StatusUnauthorized
	}, "p/a", "p/b")
	g.want("p/a", "served")
	g.want("p/b", "missing") // the token is valid, though git would get 401 there
	down.Store(true)
	g.want("p/c", "unavailable")
	down.Store(false)
	g.token.Store("wide")
	g.want("p/b", "served")
}
