//go:build long

package git

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/upstream/git/gittest"
)

// release returns a commit with the tag v1.0.0 and a go.mod in each directory, for the path below root.
func release(root string, dirs ...string) gittest.Commit {
	c := gittest.Commit{Files: map[string]string{"go.mod": "module " + root + "\n"}, Tags: []string{"v1.0.0"}}
	for _, dir := range dirs {
		c.Files[dir+"/go.mod"], c.Tags = "module "+root+"/"+dir+"\n", append(c.Tags, dir+"/v1.0.0")
	}
	return c
}

// An info names the repository that a page leads to, however the page spells its URL.
func TestPageToAnotherRepository(t *testing.T) {
	t.Parallel()
	const host, url = "git.example.test", "https://git.example.test"
	h := gittest.New(t)
	h.Create("hr/pay", release(host+"/hr/pay", "sub"))
	h.Create("oss/named", release(host+"/vanity"))
	h.Create("scm/proj/app", release(host+"/proj/app"))
	var tags string
	s := newRig(t).source(func(c *Config) {
		c.Env, c.RefsTTL = h.Env(), 1
		c.Transport = pageHost(func() *http.Response { return htmlPage(http.StatusOK, tags) })
	})
	rule, _ := ParseRule(host, "")
	s = s.clones.Source(host, rule, nil, SSH{})
	page := func(contents ...string) {
		tags = ""
		for _, content := range contents {
			tags += fmt.Sprintf(`<meta name="go-import" content="%s/%s">`, host, content)
		}
	}
	for _, tt := range []struct {
		path, tag, readAs string
		vanity            bool
	}{
		{"hr/pay", "hr/pay git " + url + "/hr/pay", "", false},
		{"hr/pay/sub", "hr/pay git " + url + "/hr/pay/", "", false},
		{"proj/app", "proj/app git " + url + "/scm/proj/app", "", false},
		{"shop/x", "shop/x git " + url + "/hr/pay", host + "/hr/pay", false},
		{"shop/x", "shop/x git https://GIT.example.test/hr/p%61y", host + "/hr/pay", false},
		{"shop/sub", "shop git " + url + "/hr/pay", host + "/hr/pay/sub", false},
		{"hr/pay", "hr/pay git " + url + "/hr/pay sub", host + "/hr/pay/sub", false},
		{"vanity", "vanity git " + url + "/oss/named", host + "/oss/named", true},
	} {
		page(tt.tag)
		b, err := s.Info(t.Context(), module.Version{Path: host + "/" + tt.path, Version: "v1.0.0"})
		if o := originOfInfo(t, b, err); o.ReadAs != tt.readAs || o.Vanity != tt.vanity {
			t.Errorf("%s by %q: %+v, want %q, vanity %v", tt.path, tt.tag, o, tt.readAs, tt.vanity)
		}
	}
	for _, to := range []string{"/shop/x/../../hr/pay", "/shop/x/%2e%2e/%2e%2e/hr/pay", "/hr/pay?/shop/x", "/hr/pay;x",
		`/shop/x/..\..\hr/pay`, "/hr/p%2561y", "/" + strings.Repeat("a", maxTag)} {
		page("shop/x git " + url + to)
		if p, err := s.Place(t.Context(), host+"/shop/x"); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("a page with %.40s leads to %.80s, %v", to, p, err)
		}
	}
	page("shop/x mod " + url + "/hr/pay")
	if p, err := s.Place(t.Context(), host+"/shop/x"); !artifact.IsAbsent(err) {
		t.Errorf("a page that names a module proxy leads to %s, %v", p, err)
	}
}

// After a redirect, every info names the new repository, and its rules apply. Errors do not name
// it.
func TestRedirectToAnotherRepository(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("hr/pay", release("code.test/shop/lib"),
		gittest.Commit{Files: map[string]string{"go.mod": "module code.test/hr/pay/v3\n"}, Tags: []string{"v1.1.0"}})
	h.Git("hr/pay", nil, "update-ref", "refs/tags/v1.2.0", "v1.0.0")
	h.Mux.HandleFunc("/shop/lib/", func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, strings.Replace(r.URL.String(), "/shop/lib/", "/hr/pay/", 1), http.StatusMovedPermanently)
	})
	h.Mux.HandleFunc("/HR/", func(w http.ResponseWriter, r *http.Request) {
		http.Redirect(w, r, strings.ToLower(r.URL.String()), http.StatusMovedPermanently)
	})
	transport := h.Transport()
	refused, removed, stored := "", []artifact.Removal(nil), map[module.Version][]byte{}
	clones := newRig(t).source(func(c *Config) {
		c.Env, c.Transport = h.Env(), transport
		c.Refuses = func(path string) bool { return path == refused }
		c.Removals = func(context.Context) ([]artifact.Removal, error) { return removed, nil }
		c.Stored = func(_ context.Context, mv module.Version) []byte { return stored[mv] }
	}).clones
	source := func(match, template string) *Source {
		rule, err := ParseRule(match, "https://git.example.test/"+template)
		if err != nil {
			t.Fatal(err)
		}
		return clones.Source(match, rule, nil, SSH{})
	}
	s, ctx, old := source("code.test/*/*", "{path}"), t.Context(), module.Version{Path: "code.test/shop/lib", Version: "v1.0.0"}
	for what, ask := range map[string]func() ([]byte, error){
		"info":   func() ([]byte, error) { return s.Info(ctx, old) },
		"query":  func() ([]byte, error) { return s.Query(ctx, old.Path, "v1.2.0") },
		"latest": func() ([]byte, error) { return s.Latest(ctx, old.Path) },
	} {
		b, err := ask()
		if o := originOfInfo(t, b, err); o.ReadAs != "code.test/hr/pay" || o.Vanity {
			t.Errorf("%s: %+v", what, o)
		}
	}
	h.Git("hr/pay", nil, "update-ref", "refs/tags/sub/v1.0.0", "main")
	s.clones.config.RefsTTL = 1
	if b, err := s.Versions(ctx, old.Path+"/sub"); !artifact.IsAbsent(err) {
		t.Errorf("a list without @latest: %q, %v", b, err)
	}
	if _, err := s.Query(ctx, old.Path, "main"); !artifact.IsAbsent(err) || strings.Contains(err.Error(), "pay") {
		t.Errorf("a commit that does not fit the old path: %v", err)
	}
	b, err := s.Query(ctx, "code.test/HR/pay", "v1.0.0")
	if o := originOfInfo(t, b, err); o.ReadAs != "" {
		t.Errorf("a redirect to other capitals: %+v", o)
	}
	removed = []artifact.Removal{{Module: module.Version{Path: "code.test/HR/pay", Version: "v1.0.0"}}}
	if _, err := s.Zip(ctx, old); !errors.Is(err, artifact.ErrWithheld) || strings.Contains(err.Error(), "pay") {
		t.Errorf("a version that is removed under the new name: %v", err)
	}

	stored[old] = []byte(`{"Origin":{"Hash":"` + strings.Repeat("1", 40) + `"}}`)
	if _, err := s.Zip(ctx, module.Version{Path: old.Path, Version: "v1.2.0"}); !errors.Is(err, artifact.ErrWithheld) {
		t.Errorf("another tag of its commit, if the old name has that version from a former repository: %v", err)
	}
	clear(stored)

	removed, refused = nil, "code.test/hr/pay"
	if _, err := s.Versions(ctx, old.Path); !errors.Is(err, artifact.ErrWithheld) || strings.Contains(err.Error(), "pay") {
		t.Errorf("a repository that is refused under the new name: %v", err)
	}
	source("people.test/*", "hr/{path}")
	b, err = source("one.test/lib", "shop/lib").Query(ctx, "one.test/lib", "v1.0.0")
	if o := originOfInfo(t, b, err); o.ReadAs != "people.test/pay" || !o.Vanity {
		t.Errorf("a single repository that has moved to another entry: %+v", o)
	}
}

// With {name}, a renamed repository gets the path under which clients would request it.
func TestRedirectOfRepositoryWithName(t *testing.T) {
	t.Parallel()
	const org = "git.example.test/acme/"
	h := gittest.New(t)
	clones := newRig(t).source(func(c *Config) { c.Env, c.Transport = h.Env(), h.Transport() }).clones
	source := func(match, project string) *Source {
		rule, err := ParseRule(match, "https://"+org+project+"/_git/{name}")
		if err != nil {
			t.Fatal(err)
		}
		return clones.Source(match, rule, nil, SSH{})
	}
	s := source(org+"shop/*", "shop")
	source("people.test/go/*", "hr")

	for name, tt := range map[string]struct{ to, readAs string }{
		"renamed":     {"shop/_git/basket", org + "shop/basket"},
		"other-entry": {"hr/_git/pay", "people.test/go/pay"},
		"no-entry":    {"legal/_git/deal", org + "legal/deal"},
	} {
		mv := module.Version{Path: org + "shop/" + name + ".git", Version: "v1.0.0"}
		h.Create("acme/"+tt.to, release(mv.Path))
		h.Mux.HandleFunc("/acme/shop/_git/"+name+"/", func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, strings.Replace(r.URL.String(), "shop/_git/"+name, tt.to, 1), http.StatusMovedPermanently)
		})

		b, err := s.Info(t.Context(), mv)
		if o := originOfInfo(t, b, err); o.ReadAs != tt.readAs || o.Vanity {
			t.Errorf("%s: %+v, want it read as %s", name, o, tt.readAs)
		}
	}
}

// Repository names are removed from the error output of git and of a server, but the cause stays.
func TestErrorsNameNoRepository(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	key := filepath.Join(dir, "key")
	script := "#!/bin/sh\necho \"Load key '" + key + "': bad permissions. takeover: moved to Group/merger, see merger.git ($*)\" >&2\nexit 1\n"
	s := newRig(t).source(func(c *Config) { c.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH")} })
	writeProgram(t, filepath.Join(dir, "ssh"), script)
	rule, _ := ParseRule("code.test/*/*", "ssh://git@127.0.0.1/srv/{path}.git")
	_, err := s.clones.Source("ssh", rule, nil, SSH{Key: key}).Versions(t.Context(), "code.test/hr/Takeover")
	text := strings.ToLower(strings.TrimPrefix(fmt.Sprint(err), "code.test/hr/Takeover:"))
	if strings.Contains(text, "takeover") || strings.Contains(text, "merger") || !strings.Contains(text, "/key': bad permissions") {
		t.Errorf("error: %v", err)
	}
}
