//go:build long

package git

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/upstream/git/gittest"
)

// entry returns the Source of an entry whose repositories are on h.
func entry(t *testing.T, h *gittest.Host, match, template string, ssh SSH, change ...func(*Config)) *Source {
	t.Helper()
	rule, err := ParseRule(match, template)
	if err != nil {
		t.Fatal(err)
	}
	onHost := func(c *Config) { c.Env, c.Transport = h.Env(), h.Transport() }
	return newRig(t).source(append([]func(*Config){onHost}, change...)...).clones.Source("entry", rule, nil, ssh).
		via(h.Transport())
}

// signed returns a commit with a tag and a go.mod in dir, whose comment names the repository.
func signed(repo, dir, modulePath string) gittest.Commit {
	return gittest.Commit{Files: map[string]string{dir + "go.mod": "module git.example.test/" + modulePath + " // " + repo},
		Tags: []string{dir + "v1.0.0"}}
}

// wantFrom checks which repository v1.0.0 of a module comes from; "": none.
func wantFrom(t *testing.T, s *Source, modulePath, repo string) {
	t.Helper()
	b, err := s.GoMod(t.Context(), module.Version{Path: "git.example.test/" + modulePath, Version: "v1.0.0"})
	if _, got, _ := strings.Cut(string(b), "// "); got != repo || repo == "" && !artifact.IsAbsent(err) {
		t.Errorf("%s comes from %q (%v), want %q", modulePath, got, err, repo)
	}
}

func TestRepositoryBelowAnother(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("platform", signed("outer", "", "platform"), signed("outer", "tools/", "platform/tools"), signed("outer", "sub/", "platform/sub"))
	h.Create("platform/tools", signed("inner", "", "platform/tools"))
	for _, template := range []string{"", "https://git.example.test/{path}"} {
		s := entry(t, h, "git.example.test", template, SSH{})
		wantFrom(t, s, "platform", "outer")
		wantFrom(t, s, "platform/tools", "inner")
		wantFrom(t, s, "platform/sub", "outer")
	}
}

func TestDepthsOverSSH(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("a/lib.git", signed("two", "", "a/lib"))
	h.Create("a/b/lib.git", signed("three", "sub/", "a/b/lib/sub"))
	server := h.ServeSSH()
	for _, match := range []string{"git.example.test", "git.example.test/*/*"} {
		s := entry(t, h, match, server.URL+"/{path}.git", SSH{server.Key, server.KnownHosts})
		wantFrom(t, s, "a/lib", "two")
		wantFrom(t, s, "a/b/lib/sub", "three")
		wantFrom(t, s, "a/b/lib.git/sub", "three")
		wantFrom(t, s, "a/lbi", "")
	}
}

// Plain git reports a deleted repository and an unmounted disk with the same text.
func TestLostRepositoryOverSSH(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("a/one", signed("one", "", "a/one"))
	h.Create("a/two", signed("two", "", "a/two"))
	server := h.ServeSSH()
	s := entry(t, h, "git.example.test/*/*", server.URL+"/{path}", SSH{server.Key, server.KnownHosts}, func(c *Config) { c.RefsTTL = 1 })
	wantFrom(t, s, "a/one", "one")
	if err := os.RemoveAll(h.Dir + "/a/one"); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Versions(t.Context(), "git.example.test/a/one"); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("before another repository has answered: %v", err)
	}
	wantFrom(t, s, "a/two", "two")
	wantFrom(t, s, "a/one", "")
}

func TestWordsForNoRepository(t *testing.T) {
	for text, want := range map[string]bool{
		"ERROR: Repository not found.": true,
		"remote: ERROR: The project you were looking for could not be found or you don't have permission to view it.": true,
		"Gitea: Cannot find repository: a/b":                          true,
		"remote: TF401019: The Git repository with name b":            true,
		"git@host: Permission denied (publickey).":                    false,
		"ssh: connect to host h port 22: Connection refused":          false,
		"remote: ERROR: Internal API unreachable":                     false,
		"Please make sure you have access and the repository exists.": false,
	} {
		if got := forgeNotFoundText().MatchString(text); got != want {
			t.Errorf("%q means no repository: %v, want %v", text, got, want)
		}
	}
}

func TestMissingDirectory(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("full/a/lib", signed("lib", "", "a/lib"))
	if err := os.Mkdir(h.Dir+"/empty", 0o700); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		match, dir string
		absent     bool
	}{{"*/*", "/full/{path}", true}, {"*/*", "/empty/{path}", false}, {"*/*", "/gone/{path}", false}, {"a/none", "/full/a/none", false}} {
		_, err := entry(t, h, "git.example.test/"+tt.match, "file://"+h.Dir+tt.dir, SSH{}).Versions(t.Context(), "git.example.test/a/none")
		if err == nil || artifact.IsAbsent(err) != tt.absent {
			t.Errorf("%s: %v, want that it is absent: %v", tt.dir, err, tt.absent)
		}
	}
}

func TestSuffixInTemplate(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("a/plain", signed("plain", "", "a/plain.git"))
	h.Create("a/named.git", signed("named", "", "a/named.git"))
	h.Mux.Handle("/a/named/", http.NotFoundHandler())
	s := entry(t, h, "git.example.test/*/*", "https://git.example.test/{path}", SSH{})
	wantFrom(t, s, "a/plain.git", "plain")
	wantFrom(t, s, "a/named.git", "named")
}

func TestDirectoryOfEntry(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("all", signed("all", "lang/go/", "sdk"))
	s := entry(t, h, "git.example.test/sdk", "https://other.example.test/all", SSH{})
	for dir, ok := range map[string]bool{"../x": false, "/": false, "-x": false, "a//b": false, "a/{path}": false, "lang/go/": true} {
		if _, err := s.rule.In(dir); (err == nil) != ok {
			t.Errorf("In(%q): %v", dir, err)
		}
	}
	s.rule, _ = s.rule.In("lang/go")
	wantFrom(t, s, "sdk", "all")
}

func TestServerWithoutShallowFetch(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("a/lib", append(releases(2), gittest.Commit{})...)
	h.Git("a/lib", nil, "update-server-info")
	server := httptest.NewServer(http.FileServer(http.Dir(h.Dir)))
	defer server.Close()
	s := hosted(t, h, server.URL, SSH{})
	for query, want := range map[string]string{"v1.0.0": `"v1.0.0"`, "main": `"v1.1.1-0.`} {
		if b, err := s.Query(t.Context(), "git.example.test/a/lib", query); !strings.Contains(string(b), want) {
			t.Errorf("%s: %s, %v", query, b, err)
		}
	}
}

func TestOtherDefaultHash(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("a/lib", signed("lib", "", "a/lib"))
	s := hosted(t, h, "file://"+h.Dir, SSH{})
	s.clones.program = wrapGit(t, "export GIT_DEFAULT_HASH=sha256")
	wantFrom(t, s, "a/lib", "lib")
}

// The speed limit of git is off for a fetch, because keep-alives are slower than any limit.
func TestQuietServer(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("a/lib", signed("lib", "", "a/lib"))
	s := hosted(t, h, "https://git.example.test", SSH{})
	s.clones.program = wrapGit(t, `[ "$1" != fetch ] || [ "$GIT_HTTP_LOW_SPEED_LIMIT" = 0 ] || exit 1`)
	wantFrom(t, s, "a/lib", "lib")
}

func TestListOfCertificateDirectories(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("a/lib", signed("lib", "", "a/lib"))
	s := entry(t, h, "git.example.test", "", SSH{}, func(c *Config) {
		c.Env = []string{"PATH=" + os.Getenv("PATH"), "HTTPS_PROXY=" + h.Proxy, "GIT_SSL_CAPATH=/none:" + filepath.Dir(h.CAFile)}
	})
	wantFrom(t, s, "a/lib", "lib")
}

// Branches and missing versions use recent refs, a list reports its age, and a push event expires
// the cache.
func TestFreshness(t *testing.T) {
	t.Parallel()
	const path = "git.example.test/a/lib"
	h := gittest.New(t)
	h.Create("a/lib", releases(2)...)

	synctest.Test(t, func(t *testing.T) {
		s := hosted(t, h, "file://"+h.Dir, SSH{}, func(c *Config) { c.RefsTTL = time.Hour })
		list := func() (string, time.Duration) {
			reply, _ := s.Ask(t.Context(), artifact.Question{Op: artifact.OpList, Module: module.Version{Path: path}})
			return strings.Join(reply.Versions, " "), time.Since(reply.AsOf)
		}
		age := func() { time.Sleep(artifact.SourceLag) }
		list()
		h.Git("a/lib", nil, "tag", "v1.2.0", "main")
		age()
		if got, old := list(); strings.Contains(got, "v1.2.0") || old < artifact.SourceLag {
			t.Errorf("the list within its time: %q, %v old", got, old)
		}
		if _, err := s.Info(t.Context(), module.Version{Path: path, Version: "v1.2.0"}); err != nil {
			t.Errorf("a new tag: %v", err)
		}
		h.Git("a/lib", nil, "update-ref", "refs/heads/main", "main~1")
		age()
		if b, err := s.Query(t.Context(), path, "main"); !strings.Contains(string(b), `"v1.0.0"`) {
			t.Errorf("a moved branch: %s, %v", b, err)
		}
		h.Git("a/lib", nil, "tag", "v1.3.0", "main")
		s.Pushed("git.example.test/a/Lib")
		if got, _ := list(); !strings.Contains(got, "v1.3.0") {
			t.Errorf("the list after a push event: %q", got)
		}
	})
}

func TestMissingRepositoryIsRemembered(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	var asked atomic.Int32
	h.Mux.HandleFunc("/a/none/", func(w http.ResponseWriter, r *http.Request) { asked.Add(1); http.NotFound(w, r) })
	s := entry(t, h, "git.example.test/*/*", "https://git.example.test/{path}", SSH{})
	since := time.Now()
	for _, path := range []string{"a/none", "a/none/x", "a/none/y"} {
		if _, _, err := s.locate(t.Context(), "git.example.test/"+path, since); !artifact.IsAbsent(err) {
			t.Errorf("%s: %v", path, err)
		}
	}
	if n := asked.Load(); n != 2 {
		t.Errorf("%d requests, want that of git and one more", n)
	}
}
