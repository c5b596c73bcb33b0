//go:build long

package git

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// alias makes other names for a repository, as on a host that ignores capitals and ".git".
func (r *rig) alias(repo string, names ...string) {
	r.t.Helper()
	for _, name := range names {
		if err := os.Symlink(filepath.Join(r.dir, repo), filepath.Join(r.dir, "acme", name)); err != nil {
			r.t.Fatal(err)
		}
	}
}

// The go.mod decides the spelling, whichever is asked for first. All spellings share the files.
func TestOneSpelling(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/App", "go.mod: module github.com/acme/App\nsub/go.mod: module github.com/acme/App/sub", "v1.0.0", "v1.1.0", "sub/v1.0.0")
	r.alias("acme/App", "app", "APP", "aPp", "App.git")
	dir := t.TempDir()
	s := r.source(func(c *Config) {
		c.Dir = dir
		c.Recorded = func(_ context.Context, path string) ([]string, error) {
			return map[string][]string{"github.com/acme/aPp": {"v1.1.0"}}[path], nil
		}
	})
	for _, tt := range [][3]string{
		{"app", "v1.0.0", "spells the path github.com/acme/App;"}, {"APP/sub", "v1.0.0", "spells the path github.com/acme/App/sub;"},
		{"aPp", "v1.0.0", "spells"}, {"App.git", "v1.0.0", "invalid version control suffix"},
		{"App", "v1.0.0", ""}, {"App/sub", "v1.0.0", ""}, {"aPp", "v1.1.0", ""},
	} {
		_, err := s.fetch(t, tt[0], tt[1])
		if tt[2] == "" && err != nil || tt[2] != "" && !(artifact.IsAbsent(err) && strings.Contains(err.Error(), tt[2])) {
			t.Errorf("%s@%s: %v, want %q", tt[0], tt[1], err, tt[2])
		}
	}
	b, err := s.Latest(t.Context(), "github.com/acme/app")
	if o := originOfInfo(t, b, err); o.Spelling != "github.com/acme/App" {
		t.Errorf("latest: %+v", o)
	}
	for _, pattern := range []string{"/*/objects", "/tags/*"} {
		if found, _ := filepath.Glob(dir + pattern); len(found) != 1 {
			t.Errorf("%s: %v, want one", pattern, found)
		}
	}
	if a, b := s.rule.Repository("github.com/acme/APP.git/sub"), s.rule.Repository("github.com/acme/app"); a != b {
		t.Errorf("the spellings belong to the nodes of %s and %s", a, b)
	}
}

func TestOldSpellingIsServedAfterAReleaseChangesIt(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/App", "go.mod: module github.com/acme/App", "v1.0.0")
	r.commit("acme/App", "go.mod: module github.com/acme/app", "v1.1.0")

	first, err := r.source().Info(t.Context(), module.Version{Path: "github.com/acme/App", Version: "v1.0.0"})
	if err != nil {
		t.Fatal(err)
	}
	s := r.source(func(c *Config) {
		c.Recorded = func(context.Context, string) ([]string, error) { return []string{"v1.0.0"}, nil }
		c.Stored = func(context.Context, module.Version) []byte { return first }
	})

	if _, err := s.GoMod(t.Context(), module.Version{Path: "github.com/acme/App", Version: "v1.1.0"}); err != nil {
		t.Errorf("the newest go.mod under the old path: %v, want it served", err)
	}
}

// A fork is served in lower case and in two other spellings, also after a restart.
func TestSpellingsOfAFork(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/fork", "go.mod: module example.com/original", "v1.0.0")
	r.alias("acme/fork", "Fork", "fOrk", "foRk")
	dir := t.TempDir()
	for _, name := range []string{"fOrk", "Fork", "foRk", "fork", "Fork"} {
		s := r.source(func(c *Config) { c.Dir = dir })
		_, err := s.Info(t.Context(), module.Version{Path: "github.com/acme/" + name, Version: "v1.0.0"})
		if refused := name == "foRk"; artifact.IsAbsent(err) != refused || (err != nil) != refused {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// ".git" is served where the go command allows it, or where the go.mod has it.
func TestGitSuffix(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/real.git", "go.mod: module github.com/acme/real.git", "v1.0.0")
	r.commit("acme/app", "go.mod: module git.test/acme/app", "v1.0.0")
	r.alias("acme/app", "app.git", "app.git.git", "app.GIT")
	clones := r.source().clones
	for _, tt := range []struct {
		match, template, path string
		served                bool
	}{
		{"github.com/*/*", "{path}", "github.com/acme/real.git", true},
		{"github.com/*/*", "{path}", "github.com/acme/app.git", false},
		{"git.test/*/*", "{path}", "git.test/acme/app.git", true},
		{"git.test/*/*", "{path}", "git.test/acme/app.git.git", false},
		{"git.test/*/*", "{path}", "git.test/acme/app.GIT", false},
		{"git.test/org/shop/*", "acme/{name}", "git.test/org/shop/app.git", true},
		{"git.test/org/shop/*", "acme/{name}", "git.test/org/shop/app.git.git", false},
		{"git.test/org/shop/*", "acme/{name}", "git.test/org.git/shop/app", false},
		{"git.test/org/shop/*", "acme/{name}", "git.test/org/shop/none/app", false},
		{"git.test/acme/app", "acme/app", "git.test/acme/app.git", false},
	} {
		rule, _ := ParseRule(tt.match, "file://"+r.dir+"/"+tt.template)
		_, err := clones.Source(tt.match, rule, nil, SSH{}).Info(t.Context(), module.Version{Path: tt.path, Version: "v1.0.0"})
		if (err == nil) != tt.served || err != nil && !artifact.IsAbsent(err) {
			t.Errorf("%s under %s: %v", tt.path, tt.match, err)
		}
	}
}

// Two repositories whose names differ in capitals share a clone, and keep their own commits and tags.
func TestHostThatTellsCapitalsApart(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	commits := map[string]string{}
	for _, name := range []string{"tools", "Tools"} {
		commits[name] = r.commit("acme/"+name, "go.mod: module github.com/acme/"+name)
		r.commit("acme/"+name, "a.go: package a", "v1.0.0")
	}
	s := r.source(func(c *Config) { c.Moved = func(_, tag, _, _ string) { t.Errorf("%s is reported as moved", tag) } })
	for _, tt := range [][2]string{{"tools", "tools"}, {"Tools", "Tools"}, {"tools", "Tools"}, {"Tools", "tools"}} {
		if b, err := s.Query(t.Context(), "github.com/acme/"+tt[0], commits[tt[1]]); (err == nil) != (tt[0] == tt[1]) {
			t.Errorf("a commit of %s in %s: %s, %v", tt[1], tt[0], b, err)
		}
	}
}
