//go:build long

package git

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// holders returns how many clones below dir have a commit.
func holders(dir, commit string) (n int) {
	found, _ := filepath.Glob(dir + "/*/objects")
	for _, objects := range found {
		if exec.Command("git", "--git-dir", filepath.Dir(objects), "cat-file", "-e", commit).Run() == nil {
			n++
		}
	}
	return n
}

func removalOf(name, version string) artifact.Removal {
	return artifact.Removal{Module: module.Version{Path: "github.com/acme/" + name, Version: version}}
}

// A commit that the clone has is served only while a ref of the repository reaches it.
func TestDroppedCommit(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	kept := r.commit("acme/app", "a.go: package app")
	r.clock = r.clock.Add(-1000 * time.Hour) // enough commits with wrong dates to end the quick walk
	for range 8 {
		r.commit("acme/app", "a.go: package app")
	}
	base := r.commit("acme/app", "a.go: package app", "v1.0.0")
	secret := r.commit("acme/app", "a.go: package secret")
	r.commit("acme/app", "a.go: package app")
	s := r.source(func(c *Config) { c.RefsTTL = time.Nanosecond })
	b, err := s.Query(t.Context(), "github.com/acme/app", secret[:12])
	if err != nil {
		t.Fatal(err)
	}
	pseudo, _ := artifact.ParseInfo(b)
	r.git("acme/app", "reset", "--quiet", "--hard", base)
	if b, err := s.Query(t.Context(), "github.com/acme/app", secret); !artifact.IsAbsent(err) {
		t.Errorf("the dropped commit: %s, %v", b, err)
	}
	if _, err := s.fetch(t, "app", pseudo.Version); !artifact.IsAbsent(err) {
		t.Errorf("its pseudo-version: %v", err)
	}
	if _, err := s.Query(t.Context(), "github.com/acme/app", kept); err != nil {
		t.Errorf("an older commit: %v", err)
	}
}

// A removal deletes the clones of its repository and those with its commit, in use or not. Other
// clones stay, unless the directory is not open.
func TestEraseClones(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	secret := r.commit("acme/app", "a.go: package secret", "v1.0.0")
	r.git("acme/app", "clone", "--quiet", ".", "../fork")
	other := r.commit("acme/other", "a.go: package other", "v1.0.0")
	for _, state := range []string{"in use", "after a restart", "of an older release", "not open"} {
		dir := t.TempDir()
		var stored atomic.Pointer[[]byte] // Erase starts checks that read it in the background
		stored.Store(new([]byte))
		config := func(c *Config) {
			c.Dir, c.Stored = dir, func(context.Context, module.Version) []byte { return *stored.Load() }
		}
		s := r.source(config)
		for _, name := range []string{"app", "fork", "other"} {
			if _, err := s.Query(t.Context(), "github.com/acme/"+name, "v1.0.0"); err != nil {
				t.Fatal(err)
			}
		}
		s.clones.fetches.Wait()
		clones, others := s.clones, 1
		switch state {
		case "of an older release":
			labels, _ := filepath.Glob(dir + "/*/" + rootsFile)
			for _, name := range labels {
				os.Remove(name)
			}
			clones, others = r.source(config).clones, 0
		case "after a restart":
			clones = r.source(config).clones
		case "not open":
			clones, others = nil, 0
		}
		e := NewEraser(dir, clones)
		erase := func(want int, removed ...artifact.Removal) {
			t.Helper()
			left, err := e.Erase(t.Context(), removed)
			if n := holders(dir, secret); left != 0 || err != nil || n != want {
				t.Errorf("%s: Erase = %d, %v, and %d clones have the commit; want %d", state, left, err, n, want)
			}
		}
		erase(2)
		erase(others, removalOf("App/sub", "v1.2.0")) // by its name; the fork stays
		stored.Store(new([]byte(`{"Origin":{"Hash":"` + secret + `"}}`)))
		erase(0, removalOf("app", "v1.0.0"))
		if n := holders(dir, other); n != others {
			t.Errorf("%s: %d clones of another repository, want %d", state, n, others)
		}
	}
}

func TestOtherTagOfARemovedCommitIsWithheld(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		removedAs        string
		stored, moved    bool // of the removed v1.0.0
		withheld, served string
	}{
		"stored":                  {"app", true, false, "v1.0.1", "v1.0.2"},
		"stored, and moved":       {"app", true, true, "v1.0.1", "v1.0.2"},
		"removed by another name": {"App", true, true, "v1.0.1", "v1.0.2"},
		"never stored":            {"app", false, false, "v1.0.1", "v1.0.2"},
		"never stored, and moved": {"app", false, true, "v1.0.2", "v1.0.1"},
	} {
		t.Run(name, func(t *testing.T) {
			r, removal := newRig(t), removalOf(c.removedAs, "v1.0.0")
			first := r.commit("acme/app", "a.go: package first", "v1.0.0", "v1.0.1")
			r.commit("acme/app", "a.go: package second", "v1.0.2")
			s := r.source(func(config *Config) {
				config.Removals = func(context.Context) ([]artifact.Removal, error) {
					return []artifact.Removal{removal}, nil
				}
				config.Stored = func(_ context.Context, mv module.Version) []byte {
					if !c.stored || mv.String() != "github.com/acme/app@v1.0.0" {
						return nil
					}
					return []byte(`{"Origin":{"Hash":"` + first + `"}}`)
				}
			})
			if c.moved {
				r.git("acme/app", "tag", "--force", "v1.0.0", "v1.0.2")
			}

			if _, err := s.fetch(t, "app", c.withheld); !errors.Is(err, artifact.ErrWithheld) {
				t.Errorf("%s: got %v, want it withheld", c.withheld, err)
			}
			if _, err := s.fetch(t, "app", c.served); err != nil {
				t.Errorf("%s: %v", c.served, err)
			}
		})
	}
}

// If the repository drops a removed commit later, the clone is deleted again without any request.
// Until then the clone stays, and the commit gives no pseudo-version. The version was never stored.
func TestPurgeAfterRemoval(t *testing.T) {
	t.Parallel()
	for _, query := range []string{"v1.1.0", "main"} { // a clone with one commit, and one with history
		r := newRig(t)
		base := r.commit("acme/app", "a.go: package app", "v1.0.0")
		secret := r.commit("acme/app", "a.go: package secret", "v1.1.0")
		pseudo := module.PseudoVersion("", "", r.clock, secret[:12])
		r.commit("acme/app", "b.go: package secret")
		dir, removed := t.TempDir(), []artifact.Removal{removalOf("app", "v1.1.0")}
		s := r.source(func(c *Config) {
			c.Dir, c.RefsTTL, c.FillAfter = dir, time.Nanosecond, time.Nanosecond
			c.Removals = func(context.Context) ([]artifact.Removal, error) { return removed, nil }
		})
		e := NewEraser(dir, s.clones)
		settle := func(when string, want int) {
			t.Helper()
			for range 2 {
				s.clones.fetches.Wait()
				if left, err := e.Erase(t.Context(), removed); left != 0 || err != nil {
					t.Fatalf("Erase = %d, %v", left, err)
				}
			}
			s.clones.fetches.Wait()
			if n := holders(dir, secret); n != want {
				t.Errorf("%s, %s: %d clones have the commit, want %d", query, when, n, want)
			}
		}
		settle("at first", 0)
		if _, err := s.fetch(t, "app", "v1.0.0"); err != nil {
			t.Fatal(err)
		}
		settle("after another version", 0)
		if _, err := s.Query(t.Context(), "github.com/acme/app", query); err != nil {
			t.Fatal(err)
		}
		if query == "main" {
			r.git("acme/app", "tag", "--delete", "v1.1.0")
		}
		if _, err := s.fetch(t, "app", pseudo); !errors.Is(err, artifact.ErrWithheld) {
			t.Errorf("%s: the pseudo-version: %v", query, err)
		}
		settle("before the purge", 1)
		r.git("acme/app", "update-ref", "-d", "refs/tags/v1.1.0")
		r.git("acme/app", "reset", "--quiet", "--hard", base)
		settle("after the purge", 0)
	}
}
