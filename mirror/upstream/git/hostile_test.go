//go:build long

package git

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/upstream/git/gittest"
)

// Names in a repository and in a request are never options of git (CVE-2025-68119), and a branch is never a version (CVE-2022-23773).
func TestHostileNames(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	commit := r.commit("acme/app", "go.mod: module github.com/acme/app\n./--output=x/go.mod: module x\n./-l/go.mod: module github.com/acme/app/-l", "v1.0.0")
	marker := filepath.Join(t.TempDir(), "written")
	for _, ref := range []string{"tags/--output=" + marker, "tags/--upload-pack=false", "tags/-l/v1.0.0", "heads/v1.5.0"} {
		r.git("acme/app", "update-ref", "refs/"+ref, commit)
	}
	for _, tag := range []string{"--output=" + marker, "--upload-pack=false"} {
		if b, err := r.source().Query(t.Context(), "github.com/acme/app", tag); !strings.Contains(string(b), commit) {
			t.Errorf("%s: %s, %v", tag, b, err)
		}
	}
	s := r.source()
	for _, query := range []string{"--all", "main~0", ":/change", "HEAD@{0}", "v1.5.0"} {
		if b, err := s.Query(t.Context(), "github.com/acme/app", query); !artifact.IsAbsent(err) {
			t.Errorf("%s: %s, %v; want that it does not exist", query, b, err)
		}
	}
	if _, err := s.fetch(t, "app/-l", "v1.0.0"); err != nil {
		t.Errorf("a directory named like an option: %v", err)
	}
	if _, err := os.Stat(marker); err == nil {
		t.Error("git took a tag for an option")
	}
	if refs := parseRefs(commit + " refs/tags/a:refs/heads/main\n" + commit + " refs/tags/*\n"); len(refs) > 0 {
		t.Errorf("names that are refspecs: %v", refs)
	}
}

// Files of a repository are data. Nothing is checked out, so none becomes a hook or configuration (CVE-2018-16873, CVE-2025-4674). No
// submodule is fetched (CVE-2018-17456, CVE-2024-32002, CVE-2025-48384), no filter runs (CVE-2021-21300), and no toolchain (CVE-2023-39320).
func TestHostileFiles(t *testing.T) {
	t.Parallel()
	r, elsewhere := newRig(t), gittest.New(t)
	marker := filepath.Join(t.TempDir(), "ran")
	commit := r.commit("acme/app", `go.mod: module github.com/acme/app\ntoolchain go1.99.0
		.gitmodules: [submodule "s"]\npath = s\nurl = https://`+elsewhere.Addr+`/s\nupdate = checkout
		.lfsconfig: [lfs]\nurl = https://`+elsewhere.Addr+`/lfs
		.gitattributes: * filter=x\n*.go filter=lfs
		HEAD: ref: refs/heads/main
		config: [filter "x"]\nsmudge = touch `+marker+`
		a.go: package app`)
	r.git("acme/app", "update-index", "--add", "--cacheinfo", "160000,"+commit+",s")
	r.git("acme/app", "commit", "--quiet", "-m", "a submodule")
	r.git("acme/app", "tag", "v1.0.0")
	s := r.source()
	if _, err := s.fetch(t, "app", "v1.0.0"); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(marker); err == nil || elsewhere.Connections.Load() > 0 {
		t.Errorf("a filter ran: %v; connections to the other host: %d", err == nil, elsewhere.Connections.Load())
	}
	if found, _ := filepath.Glob(s.clones.config.Dir + "/*/a.go"); len(found) > 0 {
		t.Errorf("checked out: %v", found)
	}
}

// A go-import page can name only git over https. It cannot choose another program (CVE-2017-15041),
// a protocol or option (CVE-2018-7187, CVE-2023-45285, CVE-2017-1000117), or a directory outside
// the repository (CVE-2018-16874).
func TestHostilePages(t *testing.T) {
	t.Parallel()
	for _, content := range []string{
		"svn https://a.test/m", "hg https://a.test/m", "git git://a.test/m", "git http://a.test/m", "git file:///srv/m", "git ext::false", "git ssh://-oProxyCommand=false/m",
		"git --upload-pack=false://", "git https://a.test./m", "git https://ａ.test/m", "git https://a.test/m ../x", "git https://a.test/m /x", "git https://a.test/m --output=x",
	} {
		for _, public := range []bool{false, true} {
			if p, _, _ := readPage(strings.NewReader(`<meta name="go-import" content="a.test/m `+content+`">`), "a.test/m", public); p.URL != "" {
				t.Errorf("%s leads to %+v", content, p)
			}
		}
	}
}

// The variables and the git configuration of the mirror's user have no effect.
func TestNoUserConfiguration(t *testing.T) {
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	s, home := r.source(), t.TempDir()
	if err := os.WriteFile(filepath.Join(home, ".gitconfig"), []byte("[git cannot parse this"), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("HOME", home)
	t.Setenv("GIT_CONFIG_GLOBAL", filepath.Join(home, ".gitconfig"))
	if _, err := s.fetch(t, "app", "v1.0.0"); err != nil {
		t.Error(err)
	}
}

// A repository with SHA-256 has commits of 64 digits.
func TestSHA256(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.git("acme/other", "init", "--quiet", "--object-format=sha256", "../app")
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	commit := r.commit("acme/app", "b.go: package app")
	r.commit("acme/app", "c.go: package app")
	s := r.source()
	for _, digits := range []int{7, 40, 64} {
		if b, err := s.Query(t.Context(), "github.com/acme/app", commit[:digits]); !strings.Contains(string(b), "v1.0.1-0.20260301140000-"+commit[:12]) {
			t.Errorf("%d digits: %s, %v", digits, b, err)
		}
	}
}

func TestRepositoryThatChangesItsHashAlgorithm(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.source(func(c *Config) { c.RefsTTL = time.Nanosecond })

	for i, format := range []string{"sha1", "sha256", "sha1"} {
		if err := os.RemoveAll(filepath.Join(r.dir, "acme/app")); err != nil {
			t.Fatal(err)
		}
		r.git("acme/other", "init", "--quiet", "--object-format="+format, "../app")
		version := fmt.Sprintf("v1.%d.0", i)
		r.commit("acme/app", "a.go: package app", version)

		if _, err := s.fetch(t, "app", version); err != nil {
			t.Errorf("%s with %s: %v", version, format, err)
		}
	}
}
