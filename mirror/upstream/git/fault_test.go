//go:build long

package git

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/cgi"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/credential"
)

// A tag that was moved is reported with both commits, once, and also if that happened while the mirror was stopped.
func TestMovedTag(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	first := r.commit("acme/app", "a.go: package app", "v1.0.0", "v1.1.0", "moving")
	var moved []string
	dir := t.TempDir()
	config := func(c *Config) {
		c.Dir, c.RefsTTL = dir, time.Nanosecond
		c.Moved = func(repository, tag, old, new string) {
			moved = append(moved, strings.Join([]string{repository, tag, old, new}, " "))
		}
	}
	s := r.source(config)
	if _, err := s.fetch(t, "app", "v1.0.0"); err != nil {
		t.Fatal(err)
	}
	second := r.commit("acme/app", "b.go: package app")
	r.git("acme/app", "tag", "--force", "v1.0.0")
	r.git("acme/app", "tag", "--force", "moving")
	for range 2 {
		if _, err := s.Versions(t.Context(), "github.com/acme/app"); err != nil {
			t.Fatal(err)
		}
	}
	r.git("acme/app", "tag", "--force", "v1.1.0")
	if _, err := r.source(config).Versions(t.Context(), "github.com/acme/app"); err != nil {
		t.Fatal(err)
	}
	want := "github.com/acme/app v1.0.0 " + first + " " + second + "\ngithub.com/acme/app v1.1.0 " + first + " " + second
	if got := strings.Join(moved, "\n"); got != want {
		t.Errorf("moved:\n%s\nwant\n%s", got, want)
	}
}

// A damaged clone is made again, and gives the same result.
func TestDamagedClone(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", ".gitattributes: a.txt export-ignore\na.txt: text", "v1.0.0")
	dir := t.TempDir()
	s := r.source(func(c *Config) { c.Dir, c.RefsTTL = dir, time.Nanosecond })
	want, err := s.fetch(t, "app", "v1.0.0")
	if err != nil {
		t.Fatal(err)
	}
	clones, err := filepath.Glob(dir + "/*/objects")
	if err != nil || len(clones) != 1 {
		t.Fatalf("%v, %v", clones, err)
	}
	clone := filepath.Dir(clones[0])
	for name, damage := range map[string]func() error{
		"no objects": func() error { return os.RemoveAll(filepath.Join(clone, "objects")) },
		"a broken pack": func() error {
			packs, err := filepath.Glob(clone + "/objects/pack/*.pack")
			if err != nil || len(packs) == 0 {
				return errors.New("no pack")
			}
			return errors.Join(os.Chmod(packs[0], 0o600), os.Truncate(packs[0], 200))
		},
		"other attributes": func() error { return os.Remove(filepath.Join(clone, "info", "attributes")) },
		"a broken config":  func() error { return os.WriteFile(filepath.Join(clone, "config"), make([]byte, 66), 0o600) },
		"a lock":           func() error { return os.WriteFile(filepath.Join(clone, "shallow.lock"), nil, 0o600) },
		"not finished":     func() error { return os.RemoveAll(filepath.Join(clone, "info")) },
	} {
		if err := damage(); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		if got, err := s.fetch(t, "app", "v1.0.0"); got != want || err != nil {
			t.Errorf("%s: %s, %v; want %s", name, got, err, want)
		}
	}
}

// Stale locks from a killed fetch do not block later ones.
func TestLocksOfAKilledProcess(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	dir := t.TempDir()
	s := r.source(func(c *Config) { c.Dir, c.RefsTTL = dir, time.Nanosecond })
	if _, err := s.fetch(t, "app", "v1.0.0"); err != nil {
		t.Fatal(err)
	}
	clones, err := filepath.Glob(dir + "/*/objects")
	if err != nil || len(clones) != 1 {
		t.Fatalf("%v, %v", clones, err)
	}
	for i, lock := range []string{"shallow.lock", "packed-refs.lock", "refs/heads/main.lock"} {
		name := filepath.Join(filepath.Dir(clones[0]), lock)
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		version := fmt.Sprintf("v1.1.%d", i)
		r.commit("acme/app", "a.go: package app // "+version, version)
		if _, err := s.fetch(t, "app", version); err != nil {
			t.Errorf("%s: %v", lock, err)
		}
		r.commit("acme/app", "a.go: package app // more")
		if _, err := s.Query(t.Context(), "github.com/acme/app", "main"); err != nil {
			t.Errorf("%s: a query: %v", lock, err)
		}
	}
}

// An outage of the server does not discard earlier fetches.
func TestOutageKeepsClone(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	r.commit("acme/app", "b.go: package app", "v1.1.0")
	server := r.server()
	s := r.sourceAt(server, credential.Bearer("s3cret"))
	s.assumeStored()
	want, err := s.fetch(t, "app", "v1.0.0")
	if err != nil {
		t.Fatal(err)
	}
	server.down.Store(true)
	if _, err := s.fetch(t, "app", "v1.1.0"); !errors.Is(err, artifact.ErrUnavailable) || artifact.IsAbsent(err) {
		t.Errorf("a version that was not fetched: %v", err)
	}
	if got, err := s.fetch(t, "app", "v1.0.0"); got != want || err != nil {
		t.Errorf("a version that was fetched: %s, %v; want %s", got, err, want)
	}
	server.down.Store(false)
	if _, err := s.fetch(t, "app", "v1.1.0"); err != nil {
		t.Errorf("after the outage: %v", err)
	}
}

// A git that is killed or cannot start does not make the clone count as damaged.
func TestKilledGitKeepsClone(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	s := r.source()
	s.assumeStored()
	want, err := s.fetch(t, "app", "v1.0.0")
	if err != nil {
		t.Fatal(err)
	}
	git, killed := s.clones.program, filepath.Join(t.TempDir(), "git")
	if err := os.WriteFile(killed, []byte("#!/bin/sh\nkill -9 $$\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	for _, program := range []string{killed, "/none"} {
		s.clones.program = program
		if _, err := s.fetch(t, "app", "v1.0.0"); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("%s: %v", program, err)
		}
	}
	s.clones.program = git
	if err := os.Rename(r.dir, r.dir+".away"); err != nil { // so that the repository cannot be fetched again
		t.Fatal(err)
	}
	if got, err := s.fetch(t, "app", "v1.0.0"); got != want || err != nil {
		t.Errorf("%s, %v; want %s", got, err, want)
	}
}

// A fetch continues after its request has timed out, and a later request uses the result. Fetched
// versions are served meanwhile.
func TestFetchOutlivesItsQuestion(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	r.commit("acme/app", "b.go: package app", "v1.1.0")
	s := r.source()
	dir := t.TempDir()
	began, goOn, slow := filepath.Join(dir, "began"), filepath.Join(dir, "go-on"), filepath.Join(dir, "git")
	program := "#!/bin/sh\ncase \" $* \" in *\" fetch \"*) echo x >> " + began + "; until [ -e " + goOn + " ]; do sleep 0.05; done;; esac\nexec " + s.clones.program + " \"$@\"\n"
	if err := os.WriteFile(slow, []byte(program), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := s.fetch(t, "app", "v1.0.0"); err != nil {
		t.Fatal(err)
	}
	s.clones.program = slow
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	go func() {
		for ctx.Err() == nil {
			if _, err := os.Stat(began); err == nil {
				giveUp()
			}
			time.Sleep(10 * time.Millisecond)
		}
	}()
	if _, err := s.Query(ctx, "github.com/acme/app", "v1.1.0"); !errors.Is(err, artifact.ErrUnavailable) || artifact.IsAbsent(err) {
		t.Errorf("the question that gave up: %v", err)
	}
	if _, err := s.fetch(t, "app", "v1.0.0"); err != nil {
		t.Errorf("a version that is there: %v", err)
	}
	if err := os.WriteFile(goOn, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Query(t.Context(), "github.com/acme/app", "v1.1.0"); err != nil {
		t.Errorf("a later question: %v", err)
	}
	if b, err := os.ReadFile(began); string(b) != "x\n" {
		t.Errorf("fetches began: %q, %v; want one", b, err)
	}
}

// If a ref moves between the listing and the fetch, the refs are listed again.
func TestMovedBeforeFetch(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	r.git("acme/app", "checkout", "--quiet", "-b", "dev")
	r.commit("acme/app", "b.go: package app", "v1.1.0")
	s := r.source(func(c *Config) { c.RefsTTL = time.Hour })
	if _, err := s.fetch(t, "app", "v1.0.0"); err != nil {
		t.Fatal(err)
	}
	r.git("acme/app", "commit", "--quiet", "--amend", "-m", "another text")
	r.git("acme/app", "tag", "--force", "v1.1.0")
	commit := r.git("acme/app", "rev-parse", "HEAD")
	for _, query := range []string{"dev", "v1.1.0"} {
		if b, err := s.Query(t.Context(), "github.com/acme/app", query); err != nil || !strings.Contains(string(b), commit) {
			t.Errorf("%s: %s, %v; want commit %s", query, b, err, commit)
		}
	}
}

// When the disk is full, idle clones are evicted for a new one.
func TestClonesLeaveAFullDisk(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	dir := t.TempDir()
	clones := func() []string {
		found, err := filepath.Glob(dir + "/*/objects")
		if err != nil {
			t.Error(err)
		}
		return found
	}
	var small atomic.Bool // the disk has space for only one clone
	s := r.source(func(c *Config) {
		c.Dir = dir
		c.CheckSpace = func() error {
			if small.Load() && len(clones()) > 1 {
				return errors.New("the disk is full")
			}
			return nil
		}
	})
	for _, name := range []string{"one", "two", "three"} {
		r.commit("acme/"+name, "a.go: package a", "v1.0.0")
		small.Store(name == "three")
		if _, err := s.fetch(t, name, "v1.0.0"); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
	if found := clones(); len(found) != 1 {
		t.Errorf("clones %v, want one", found)
	}
}

// Parts of packs that a killed git has left are removed when the mirror starts, and when a fetch fails.
func TestPartsOfPacks(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	r.commit("acme/app", "b.go: package app", "v1.1.0")
	server := r.server()
	s := r.sourceAt(server, credential.Bearer("s3cret"))
	s.assumeStored()
	if _, err := s.fetch(t, "app", "v1.0.0"); err != nil {
		t.Fatal(err)
	}
	server.down.Store(true)
	for what, f := range map[string]func() error{
		"a fetch that fails": func() error {
			if _, err := s.fetch(t, "app", "v1.1.0"); err == nil {
				return errors.New("a server that is down answers")
			}
			return nil
		},
		"a start": func() error { _, err := Open(Config{Dir: s.clones.config.Dir}); return err },
	} {
		packs, err := filepath.Glob(s.clones.config.Dir + "/*/objects/pack")
		if err != nil || len(packs) != 1 {
			t.Fatalf("%v, %v", packs, err)
		}
		part := filepath.Join(packs[0], "tmp_pack_a1b2c3")
		if err := errors.Join(os.WriteFile(part, nil, 0o600), f()); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		if _, err := os.Stat(part); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("after %s, a part is there: %v", what, err)
		}
	}
}

// The least recently used clones are evicted first.
func TestClonesAreBounded(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	dir := t.TempDir()
	s := r.source(func(c *Config) { c.Dir, c.MaxBytes, c.RefsTTL = dir, 1, time.Nanosecond })
	for _, name := range []string{"one", "two", "one"} {
		version := "v1." + r.clock.Format("15") + ".0"
		r.commit("acme/"+name, "a.go: package a", version)
		if _, err := s.fetch(t, name, version); err != nil {
			t.Fatal(err)
		}
		if clones, err := filepath.Glob(dir + "/*/objects"); err != nil || len(clones) != 1 {
			t.Errorf("after %s: %v, %v; want one clone", name, clones, err)
		}
	}
}

// server is a git host that demands a password, and redirects some repositories.
type server struct {
	*httptest.Server
	asked atomic.Int32 // how many requests it answered
	down  atomic.Bool  // it answers 503
	back  atomic.Bool  // acme/moving is there; otherwise it is acme/moved

	// fault, if set, sees each request first, and reports whether it has answered it.
	fault atomic.Pointer[func(http.ResponseWriter, *http.Request) bool]
}

func (r *rig) server() *server {
	r.t.Helper()
	program, err := exec.Command("git", "--exec-path").Output()
	if err != nil {
		r.t.Fatal(err)
	}
	backend := &cgi.Handler{Path: filepath.Join(strings.TrimSpace(string(program)), "git-http-backend"),
		Env: []string{"GIT_PROJECT_ROOT=" + r.dir, "GIT_HTTP_EXPORT_ALL=1", "GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=safe.directory", "GIT_CONFIG_VALUE_0=*"}, Stderr: io.Discard}
	s := &server{}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		if fault := s.fault.Load(); fault != nil && (*fault)(w, q) {
			return
		}
		if _, password, _ := q.BasicAuth(); password != "s3cret" {
			w.Header().Set("WWW-Authenticate", `Basic realm="git"`)
			http.Error(w, "log in", http.StatusUnauthorized)
			return
		}
		switch rest, _ := strings.CutPrefix(q.URL.Path, "/acme/"); {
		case s.down.Load():
			http.Error(w, "down", http.StatusServiceUnavailable)
		case strings.HasPrefix(rest, "renamed/"):
			http.Redirect(w, q, strings.Replace(q.URL.String(), "/renamed/", "/app/", 1), http.StatusMovedPermanently)
		case strings.HasPrefix(rest, "moving/") && !s.back.Load():
			http.Redirect(w, q, strings.Replace(q.URL.String(), "/moving/", "/moved/", 1), http.StatusFound)
		case strings.HasPrefix(rest, "moving/"), strings.HasPrefix(rest, "moved/") && !s.back.Load():
			q.URL.Path = "/acme/app/" + rest[strings.Index(rest, "/")+1:]
			backend.ServeHTTP(w, q)
		case strings.HasPrefix(rest, "away/"):
			http.Redirect(w, q, strings.Replace("http://localhost:1"+q.URL.String(), "/away/", "/app/", 1), http.StatusFound)
		case strings.HasPrefix(rest, "hangs/"):
			<-q.Context().Done()
		case strings.HasPrefix(rest, "broken/"):
			http.Error(w, "oops", http.StatusInternalServerError)
		default:
			s.asked.Add(1)
			backend.ServeHTTP(w, q)
		}
	}))
	r.t.Cleanup(s.Close)
	return s
}

// sourceAt returns a Source of the repositories of a server.
func (r *rig) sourceAt(s *server, login credential.Login) *Source {
	r.t.Helper()
	from := r.source()
	rule, err := ParseRule("github.com/acme/*", s.URL+"/acme/{path}")
	if err != nil {
		r.t.Fatal(err)
	}
	rule.template = strings.Replace(rule.template, "/acme/{path}", "/{path}", 1)
	return from.clones.Source("a server", rule, func(context.Context) (credential.Login, error) { return login, nil }, SSH{})
}

// The server's status decides the class of the error. No error shows the password.
func TestServer(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	server := r.server()
	good, bad := r.sourceAt(server, credential.Bearer("s3cret")), r.sourceAt(server, credential.Basic("ci", "wr0ng"))
	want, err := r.source().fetch(t, "app", "v1.0.0")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"app", "renamed"} {
		got, err := good.fetch(t, name, "v1.0.0")
		if err != nil || name == "app" && got != want {
			t.Errorf("%s: %s, %v; want %s", name, got, err, want)
		}
	}
	for name, tt := range map[string]struct {
		from *Source
		want error
	}{
		"none": {good, fs.ErrNotExist}, "away": {good, artifact.ErrUnavailable}, "broken": {good, artifact.ErrUnavailable}, "app": {bad, artifact.ErrPolicy},
	} {
		_, err := tt.from.fetch(t, name, "v1.0.0")
		if !errors.Is(err, tt.want) || artifact.IsAbsent(err) != (tt.want == fs.ErrNotExist) {
			t.Errorf("%s: %v, want that it is %v", name, err, tt.want)
		}
		for _, secret := range []string{"s3cret", "wr0ng", server.URL} {
			if err != nil && strings.Contains(err.Error(), secret) {
				t.Errorf("%s: the error has %q: %v", name, secret, err)
			}
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if _, err := good.Versions(ctx, "github.com/acme/hangs"); !errors.Is(err, artifact.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a server that hangs: %v", err)
	}
}

// A redirect stays in use only while its target answers.
func TestEndOfRedirect(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	server := r.server()
	s := r.sourceAt(server, credential.Bearer("s3cret"))
	s.clones.config.RefsTTL = time.Nanosecond
	for _, back := range []bool{false, true, false} {
		server.back.Store(back)
		if b, err := s.Versions(t.Context(), "github.com/acme/moving"); err != nil || string(b) != "v1.0.0\n" {
			t.Errorf("moved back: %v: %q, %v", back, b, err)
		}
	}
}

// One listing of refs serves all modules of a repository, and all other paths below it.
func TestOneQuestionForAllModules(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "go.mod: module github.com/acme/app\nsub/go.mod: module github.com/acme/app/sub", "v1.0.0", "sub/v1.0.0")
	server := r.server()

	synctest.Test(t, func(t *testing.T) {
		r.t = t
		s := r.sourceAt(server, credential.Bearer("s3cret"))
		if _, err := s.Versions(t.Context(), "github.com/acme/app/none"); !artifact.IsAbsent(err) {
			t.Fatal(err)
		}
		before := server.asked.Load()
		for _, path := range []string{"app", "app/sub", "app/a/b/c", "app/none", "app/sub/deep"} {
			if _, err := s.Versions(t.Context(), "github.com/acme/"+path); err != nil && !artifact.IsAbsent(err) {
				t.Error(err)
			}
		}
		if n := server.asked.Load() - before; n != 0 {
			t.Errorf("the server was asked %d times more", n)
		}
		s.clones.program = "/none" // cached facts about a commit need no process either
		if _, err := s.Versions(t.Context(), "github.com/acme/app/none"); !artifact.IsAbsent(err) {
			t.Errorf("asked again: %v", err)
		}
	})
}

// Without git, the error says that it is not installed.
func TestNoGit(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	if _, err := Open(Config{Dir: t.TempDir()}); !errors.Is(err, ErrNoGit) {
		t.Errorf("Open: %v", err)
	}
}

// A git that is too old to send the credential is refused.
func TestOldGit(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for text, ok := range map[string]bool{
		"git version 2.20.1": false, "git version 2.30.9": false, "git version 1.99.0": false, "a tool": false,
		"git version 2.31.0": true, "git version 2.50.1 (Apple Git-155)": true, "git version 3.0.0": true,
	} {
		if err := os.WriteFile(filepath.Join(dir, "git"), []byte("#!/bin/sh\necho '"+text+"'\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		if _, err := Open(Config{Dir: t.TempDir()}); (err == nil) != ok {
			t.Errorf("%s: %v, want that it can be used: %v", text, err, ok)
		}
	}
}

// A repository is reached over ssh with the key of its entry, and with no other settings.
func TestSSH(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	want, err := r.source().fetch(t, "app", "v1.0.0")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	key, hosts, said := filepath.Join(dir, "key"), filepath.Join(dir, "hosts"), filepath.Join(dir, "said")
	program := "#!/bin/sh\necho \"$@\" >> " + said + "\nfor last; do :; done\nexec sh -c \"$last\"\n" // replaces ssh: this machine is the host
	for name, text := range map[string]string{key: "a key", hosts: "a host", filepath.Join(dir, "ssh"): program} {
		if err := os.WriteFile(name, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	s := r.source(func(c *Config) { c.Env = []string{"PATH=" + dir + ":" + os.Getenv("PATH")} })
	rule, err := ParseRule("github.com/acme/*", "ssh://git@git.example:7999"+r.dir+"/{path}")
	if err != nil {
		t.Fatal(err)
	}
	ssh := SSH{Key: key, KnownHosts: hosts}
	if err := ssh.Check(); err != nil {
		t.Fatal(err)
	}
	if got, err := s.clones.Source("ssh", rule, nil, ssh).fetch(t, "app", "v1.0.0"); got != want || err != nil {
		t.Errorf("%s, %v; want %s", got, err, want)
	}
	b, err := os.ReadFile(said)
	for _, arg := range []string{"-F /dev/null", "BatchMode=yes", "StrictHostKeyChecking=yes", "-i " + key, "UserKnownHostsFile=" + hosts, "-p 7999 git@git.example"} {
		if !strings.Contains(string(b), arg) {
			t.Errorf("ssh is called without %s: %s, %v", arg, b, err)
		}
	}
	for _, bad := range []SSH{{Key: dir + "/none"}, {Key: key, KnownHosts: dir + "/a b"}, {Key: "$(id)"}} {
		if err := bad.Check(); err == nil {
			t.Errorf("%+v can be used", bad)
		}
	}
}

// A clone never fills the disk: git is stopped when space runs out.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/hangs", "a.go: package a", "v1.0.0")
	server := r.server()
	full := errors.New("the disk is full")
	var room atomic.Int32
	from := r.source(func(c *Config) {
		c.CheckSpace = func() error {
			if room.Add(1) > 1 {
				return full
			}
			return nil
		}
	})
	rule, err := ParseRule("github.com/acme/*", server.URL+"/acme/{path}")
	if err != nil {
		t.Fatal(err)
	}
	s := from.clones.Source("full", rule, func(context.Context) (credential.Login, error) { return credential.Bearer("s3cret"), nil }, SSH{})
	repo := s.clones.repo(s, Place{URL: server.URL + "/acme/hangs", Root: "github.com/acme/hangs"})
	err = repo.ensureCommit(t.Context(), &refs{}, "refs/tags/v1.0.0", strings.Repeat("a", 40))
	if !errors.Is(err, full) || !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("fetch: %v", err)
	}
}

func TestErrorOmitsThePreambleOfGit(t *testing.T) {
	const message = "fatal: unable to access 'https://git.example/acme/app.git/': Could not resolve host"
	if got, want := preamble.ReplaceAllString(message, ""), "Could not resolve host"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
