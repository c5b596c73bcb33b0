package git

import (
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
)

// roundTrip answers requests in the place of the network.
type roundTrip func(*http.Request) *http.Response

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) {
	resp := f(r)
	resp.Request = r
	return resp, nil
}

func htmlPage(status int, head string) *http.Response {
	return &http.Response{StatusCode: status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader("<!DOCTYPE html><html><head><meta charset=utf-8><link rel=x>" + head + "</head><body>…"))}
}

// The page of a module path says where its repository is, also in a subgroup, and in which directory the module is.
func TestPages(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("group/sub/app", "go.mod: module git.example/group/sub/app\nnested/go.mod: module git.example/group/sub/app/nested\ngo/go.mod: module git.example/inner", "v1.0.0", "nested/v1.1.0", "go/v1.2.0")
	var asked atomic.Int32
	s := r.source(func(c *Config) {
		c.Env = append(c.Env, "GIT_ALLOW_PROTOCOL=file:https") // the repository is really a local directory
		c.Transport = roundTrip(func(q *http.Request) *http.Response {
			_, password, _ := q.BasicAuth()
			if strings.HasSuffix(q.URL.Path, "/app.git/info/refs") && password == "t0ken" {
				return htmlPage(http.StatusOK, "")
			}
			if q.URL.RawQuery != "" { // not a probe
				asked.Add(1)
			}
			switch path := q.URL.Host + q.URL.Path; {
			case q.URL.Scheme != "https" || q.URL.RawQuery != "go-get=1" || password != "t0ken":
				return htmlPage(http.StatusUnauthorized, "")
			case strings.HasPrefix(path, "git.example/group/sub/app"):
				return htmlPage(http.StatusOK, `<meta name="go-import" content="git.example/group/sub/app git https://git.example/group/sub/app.git">`)
			case path == "git.example/inner":
				return htmlPage(http.StatusOK, `<meta name="go-import" content="git.example/inner git https://git.example/group/sub/app.git go"/>`)
			case path == "git.example/away":
				return htmlPage(http.StatusOK, `<meta name="go-import" content="git.example/away git https://127.0.0.1/app.git">`)
			case path == "git.example/plain":
				return htmlPage(http.StatusOK, `<meta name="go-import" content="git.example/plain git http://git.example/app.git">`)
			case path == "git.example/ssh":
				return htmlPage(http.StatusOK, `<meta name="go-import" content="git.example/ssh git ssh://git@git.example/app.git">`)
			case path == "git.example/login":
				page := htmlPage(http.StatusFound, "")
				page.Header.Set("Location", "https://login.example/")
				return page
			case path == "git.example/cut":
				page := htmlPage(http.StatusOK, "")
				page.Body = io.NopCloser(io.MultiReader(strings.NewReader("<html><head><title>"), iotest.ErrReader(io.ErrUnexpectedEOF)))
				return page
			case path == "git.example/odd":
				return htmlPage(http.StatusTeapot, "")
			case path == "git.example/scm":
				return htmlPage(http.StatusBadRequest, "")
			case path == "git.example/broken":
				return htmlPage(http.StatusBadGateway, "")
			}
			return htmlPage(http.StatusNotFound, "")
		})
	})
	config, err := os.OpenFile(filepath.Join(s.clones.home(), ".gitconfig"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(config, "[url \"file://"+r.dir+"/group/sub/app\"]\n\tinsteadOf = https://git.example/group/sub/app.git\n"); err != nil {
		t.Fatal(err)
	}
	config.Close()
	rule, err := ParseRule("git.example", "")
	if err != nil {
		t.Fatal(err)
	}
	s = s.clones.Source("pages", rule, func(context.Context) (credential.Login, error) { return credential.Bearer("t0ken"), nil }, SSH{})
	for path, version := range map[string]string{"git.example/group/sub/app": "v1.0.0", "git.example/group/sub/app/nested": "v1.1.0", "git.example/inner": "v1.2.0"} {
		b, err := s.GoMod(t.Context(), module.Version{Path: path, Version: version})
		if err != nil || string(b) != "module "+path+"\n" {
			t.Errorf("go.mod of %s@%s: %q, %v", path, version, b, err)
		}
	}
	before := asked.Load()
	for path, isAbsent := range map[string]bool{"git.example/group": true, "git.example/away": false, "git.example/plain": false, "git.example/broken": false,
		"git.example/login": false, "git.example/cut": false, "git.example/odd": false, "git.example/scm": true, "git.example/group/sub/app/none": true} {
		for range 2 {
			if _, err := s.Versions(t.Context(), path); err == nil || artifact.IsAbsent(err) != isAbsent {
				t.Errorf("%s: %v, want that it is absent: %v", path, err, isAbsent)
			}
		}
	}
	if n := asked.Load() - before; n != 15 {
		t.Errorf("%d pages were asked for, want 15: only faults are not remembered", n)
	}
	if url, err := s.Place(t.Context(), "git.example/ssh"); err == nil || !strings.Contains(err.Error(), "add `git:`") {
		t.Errorf("a page has ssh run: %s, %v", url, err)
	}
	if got := rule.Repository("git.example/group/sub/app/nested"); got != rule.Repository("git.example/group/sub/app") {
		t.Errorf("a nested module belongs to %s", got)
	}
}

// The hosts that the go command knows need no page.
func TestKnownHosts(t *testing.T) {
	for _, root := range []string{"github.com/a/b", "bitbucket.org/a/b", "git.openstack.org/a/b", "git.apache.org/a.git", "hub.jazz.net/git/a/b"} {
		rule, _ := ParseRule(root, "")
		if p, err := rule.places(root + "/sub"); rule.hasPages() || len(p) != 1 || p[0] != (Place{URL: "https://" + root, Root: root}) {
			t.Errorf("%s: %+v, %v", root, p, err)
		}
	}
}

// The pages above a repository may demand a login. That is harmless if the repository's page does
// not.
func TestPagesAboveARepository(t *testing.T) {
	t.Parallel()
	p := newRig(t).source().newPages(roundTrip(func(q *http.Request) *http.Response {
		if q.URL.Path == "/team/app" {
			return htmlPage(http.StatusOK, `<meta name="go-import" content="git.example/team/app git https://git.example/team/app">`)
		}
		return htmlPage(http.StatusForbidden, "")
	}))
	for _, tt := range []struct {
		path   string
		absent bool
	}{{"", true}, {"/team", false}, {"/team/app", false}, {"/team", true}, {"/other", false}} {
		if _, err := p.place(t.Context(), "git.example"+tt.path, &auth{}, time.Now()); artifact.IsAbsent(err) != tt.absent {
			t.Errorf("git.example%s: %v, want that it is absent: %v", tt.path, err, tt.absent)
		}
	}
}

// pageHost responds to each ?go-get=1 request with page. Health probes run in the background, so they
// do not call page, whose variables the test may be changing.
func pageHost(page func() *http.Response) roundTrip {
	return func(r *http.Request) *http.Response {
		if r.URL.RawQuery != "go-get=1" {
			return htmlPage(http.StatusOK, "")
		}
		return page()
	}
}
