package git

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/dirhash"

	"modmirror/mirror/artifact"
	"modmirror/mirror/upstream/git/gittest"
)

// rig holds local repositories, and compares this package with the go command.
type rig struct {
	t     *testing.T
	dir   string // the repository of github.com/acme/app is dir/acme/app
	clock time.Time
}

func newRig(t *testing.T) *rig {
	if testing.Short() {
		t.Skip("runs git many times")
	}

	t.Helper()
	if _, err := exec.LookPath("git"); err != nil {
		t.Fatal("git is not installed; on Debian: apt-get install git")
	}
	return &rig{t: t, dir: filepath.Join(t.TempDir(), "srv"), clock: time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)}
}

// init creates a repository unless it exists, and returns its directory.
func (r *rig) init(repo string) string {
	r.t.Helper()
	dir := filepath.Join(r.dir, repo)
	if _, err := os.Stat(dir); err != nil {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			r.t.Fatal(err)
		}
		r.git(repo, "init", "--quiet", "--initial-branch=main")
	}
	return dir
}

// git runs git in a repository, which it creates if needed.
func (r *rig) git(repo string, args ...string) string {
	r.t.Helper()
	cmd := exec.CommandContext(r.t.Context(), "git", args...)
	cmd.Dir = r.init(repo)
	date := r.clock.Format(time.RFC3339)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + r.dir, "GIT_CONFIG_NOSYSTEM=1", "GIT_AUTHOR_DATE=" + date, "GIT_COMMITTER_DATE=" + date,
		"GIT_AUTHOR_NAME=a", "GIT_AUTHOR_EMAIL=a@example.com", "GIT_COMMITTER_NAME=a", "GIT_COMMITTER_EMAIL=a@example.com", "GIT_ALLOW_PROTOCOL=file",
		gittest.NoFsync, "GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=maintenance.auto", "GIT_CONFIG_VALUE_0=false"}
	out, err := cmd.CombinedOutput()
	if err != nil {
		r.t.Fatalf("git %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return strings.TrimSpace(string(out))
}

// commit writes files, each "name: text", or "-name" to remove one, commits them, and tags the commit. It returns the commit.
func (r *rig) commit(repo string, files string, tags ...string) string {
	r.t.Helper()
	r.init(repo)
	r.clock = r.clock.Add(time.Hour)
	for line := range strings.SplitSeq(strings.TrimSpace(files), "\n") {
		name, text, _ := strings.Cut(strings.TrimSpace(line), ": ")
		if gone, ok := strings.CutPrefix(name, "-"); ok {
			r.git(repo, "rm", "-r", "--quiet", gone)
			continue
		}
		path := filepath.Join(r.dir, repo, filepath.FromSlash(name))
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			r.t.Fatal(err)
		}
		text = strings.NewReplacer(`\n`, "\n", `\r`, "\r").Replace(text) + "\n"
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			r.t.Fatal(err)
		}
	}
	r.git(repo, "add", "--all", "--force")
	r.git(repo, "commit", "--quiet", "--allow-empty", "-m", "a change")
	for _, tag := range tags {
		r.git(repo, "tag", tag)
	}
	return r.git(repo, "rev-parse", "HEAD")
}

// source returns the Source of github.com/acme, in a directory of its own.
func (r *rig) source(change ...func(*Config)) *Source {
	r.t.Helper()
	c := Config{Dir: r.t.TempDir(), Env: []string{"PATH=" + os.Getenv("PATH"), gittest.NoFsync}}
	for _, f := range change {
		f(&c)
	}
	clones, err := Open(c)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(clones.Close)
	rule, err := ParseRule("github.com/acme/*", "file://"+filepath.ToSlash(r.dir)+"/{path}")
	if err != nil {
		r.t.Fatal(err)
	}
	return clones.Source("github.com/acme/*", rule, nil, SSH{})
}

// asDirect returns an info as it is with GOPROXY=direct.
func (r *rig) asDirect(info []byte) string {
	return strings.ReplaceAll(string(info), "file://"+filepath.ToSlash(r.dir), "https://github.com")
}

// direct runs the go command with GOPROXY=direct and an empty cache, and decodes its output into
// v. The rig's repositories stand in for github.com.
func (r *rig) direct(v any, args ...string) error {
	r.t.Helper()
	home := r.t.TempDir()
	config := fmt.Sprintf("[url \"file://%s/\"]\n\tinsteadOf = https://github.com/\n[protocol \"file\"]\n\tallow = always\n", filepath.ToSlash(r.dir))
	// Sample hooks, maintenance and telemetry only cost time.
	config += "[init]\n\ttemplateDir =\n[maintenance]\n\tauto = false\n"
	files := map[string]string{".gitconfig": config, "go.mod": "module client.example\n\ngo 1.21\n", ".config/go/telemetry/mode": "off"}
	if err := os.MkdirAll(filepath.Join(home, ".config/go/telemetry"), 0o755); err != nil {
		r.t.Fatal(err)
	}
	for name, text := range files {
		if err := os.WriteFile(filepath.Join(home, name), []byte(text), 0o644); err != nil {
			r.t.Fatal(err)
		}
	}
	cmd := exec.CommandContext(r.t.Context(), "go", args...)
	cmd.Dir = home
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + home, "GOPATH=" + filepath.Join(home, "go"), "GOCACHE=" + filepath.Join(home, "cache"), "GOFLAGS=-modcacherw",
		"GOPROXY=direct", "GOSUMDB=off", "GOTOOLCHAIN=local", "GIT_CONFIG_NOSYSTEM=1", gittest.NoFsync,
		"HTTPS_PROXY=http://127.0.0.1:1", "HTTP_PROXY=http://127.0.0.1:1"} // no request leaves the machine
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if len(out) > 0 {
		if err := json.Unmarshal(out, v); err != nil {
			r.t.Fatalf("go %s: %v\n%s", strings.Join(args, " "), err, out)
		}
	}
	if err != nil {
		return fmt.Errorf("go %s: %w: %s", strings.Join(args, " "), err, stderr.Bytes())
	}
	return nil
}

func originOfInfo(t *testing.T, b []byte, err error) origin {
	t.Helper()
	var i info
	if err != nil || json.Unmarshal(b, &i) != nil {
		t.Fatalf("info: %s, %v", b, err)
	}
	return *i.Origin
}

// fetch asks for a version and returns the go.sum hash of its zip.
func (s *Source) fetch(t *testing.T, path, version string) (string, error) {
	t.Helper()
	return s.questions(t, module.Version{Path: "github.com/acme/" + path, Version: version})["zip"]()
}

// wrapGit returns a program that runs a line of shell, and then git.
func wrapGit(t *testing.T, line string) string {
	t.Helper()
	program, _ := exec.LookPath("git")
	name := filepath.Join(t.TempDir(), "git")
	writeProgram(t, name, fmt.Sprintf("#!/bin/sh\n%s\nexec %s \"$@\"\n", line, program))
	return name
}

// hosted returns a Source of the modules git.example.test/*/* that fetches them from base.
func hosted(t *testing.T, h *gittest.Host, base string, ssh SSH, change ...func(*Config)) *Source {
	t.Helper()
	rule, err := ParseRule("git.example.test/*/*", base+"/{path}")
	if err != nil {
		t.Fatal(err)
	}
	return newRig(t).source(append(change, func(c *Config) { c.Env = h.Env() })...).clones.Source("hosted", rule, nil, ssh).
		via(h.Transport())
}

// via sets the transport with which s lists refs itself.
func (s *Source) via(transport http.RoundTripper) *Source {
	s.Transport = func(context.Context, *url.URL) http.RoundTripper { return transport }
	return s
}

// releases returns n commits with the tags v1.0.0, v1.1.0 and so on.
func releases(n int) (commits []gittest.Commit) {
	for i := range n {
		commits = append(commits, gittest.Commit{Files: map[string]string{"a.go": fmt.Sprint("package a // ", i)}, Tags: []string{fmt.Sprintf("v1.%d.0", i)}})
	}
	return commits
}

// onFetch has s run a shell command before each git fetch whose arguments contain word.
func (s *Source) onFetch(t *testing.T, word, command string) {
	t.Helper()
	script := fmt.Sprintf("#!/bin/sh\ncase \"$*\" in fetch*%s*) %s;; esac\nexec %s \"$@\"\n", word, command, s.clones.program)
	s.clones.program = filepath.Join(t.TempDir(), "git")
	writeProgram(t, s.clones.program, script)
}

// fifo returns the name of a new named pipe. Opening it waits for the other side.
func fifo(t *testing.T) string {
	t.Helper()
	name := filepath.Join(t.TempDir(), "fifo")
	if err := exec.Command("mkfifo", name).Run(); err != nil {
		t.Fatal(err)
	}
	return name
}

// questions returns functions that get a version's info, and the go.sum hashes of its go.mod and
// zip.
func (s *Source) questions(t *testing.T, mv module.Version) map[string]func() (string, error) {
	return map[string]func() (string, error){
		"info": func() (string, error) { b, err := s.Info(t.Context(), mv); return string(b), err },
		"mod":  func() (string, error) { b, err := s.GoMod(t.Context(), mv); return artifact.ModSum(b), err },
		"zip": func() (string, error) {
			f, err := s.Zip(t.Context(), mv)
			if err != nil {
				return "", err
			}
			defer f.Close()
			name := t.TempDir() + "/zip"
			b, err := io.ReadAll(f)
			if err == nil {
				err = os.WriteFile(name, b, 0o600)
			}
			if err != nil {
				return "", err
			}
			return dirhash.HashZip(name, dirhash.Hash1)
		},
	}
}

// assumeStored makes s treat each version as one that has a record, which needs no new listing.
func (s *Source) assumeStored() {
	s.clones.config.Stored = func(context.Context, module.Version) []byte { return []byte("{}") }
}
