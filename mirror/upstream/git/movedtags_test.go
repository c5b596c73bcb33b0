package git

import (
	"archive/zip"
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// A tag that moves between the info, the go.mod and the zip of a version does not mix two commits, even if the clone is lost meanwhile.
func TestOneCommitForAVersion(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	first := r.commit("acme/app", "go.mod: module github.com/acme/app", "v1.0.0")
	s := r.source(func(c *Config) { c.RefsTTL = time.Nanosecond })
	ctx, mv := t.Context(), module.Version{Path: "github.com/acme/app", Version: "v1.0.0"}
	files := s.Open(mv)
	gomod, err := files.GoMod(ctx)
	if err != nil {
		t.Fatal(err)
	}
	r.commit("acme/app", "go.mod: module github.com/acme/app // moved")
	r.git("acme/app", "tag", "--force", "v1.0.0")
	if b, err := files.Info(ctx); !strings.Contains(string(b), first) {
		t.Errorf("info: %s, %v; want commit %s", b, err, first)
	}
	for range 2 {
		f, err := files.Zip(ctx)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		size, _ := f.Seek(0, io.SeekEnd)
		z, err := zip.NewReader(f, size)
		if err != nil {
			t.Fatal(err)
		}
		if b, err := fs.ReadFile(z, mv.String()+"/go.mod"); !bytes.Equal(b, gomod) {
			t.Errorf("the zip has the go.mod %q, %v; want %q", b, err, gomod)
		}
		s.loseClone(t)
	}
	r.git("acme/app", "checkout", "--quiet", "--orphan", "other")
	r.commit("acme/app", "a.go: package app")
	r.git("acme/app", "tag", "--force", "v1.0.0")
	r.git("acme/app", "branch", "-D", "main")
	if _, err := files.Zip(ctx); !errors.Is(err, artifact.ErrUnavailable) {
		t.Errorf("the zip of a commit that is gone: %v", err)
	}
}

// only returns the only repository that s has used.
func (s *Source) only() *repo {
	s.clones.mu.Lock()
	defer s.clones.mu.Unlock()
	return slices.Collect(maps.Values(s.clones.repos))[0]
}

func (s *Source) loseClone(t *testing.T) {
	t.Helper()
	if err := os.RemoveAll(s.only().dir); err != nil {
		t.Fatal(err)
	}
}

// A tag that is deleted and made again has moved, also across restarts and without a clone. A tag like v1 is no version, and may move.
func TestTagMadeAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	first := r.commit("acme/app", "a.go: package app", "v1.0.0", "v1.1.0", "v1.2.0", "v1")
	var moved []string
	dir := t.TempDir()
	look := func() {
		s := r.source(func(c *Config) {
			c.Dir, c.Moved = dir, func(_, tag, old, new string) { moved = append(moved, tag, old, new) }
		})
		if _, err := s.Versions(t.Context(), "github.com/acme/app"); err != nil {
			t.Fatal(err)
		}
		s.loseClone(t)
	}
	look()
	r.git("acme/app", "tag", "--delete", "v1.0.0", "v1.1.0", "v1")
	look()
	r.git("acme/app", "tag", "v1.1.0")
	second := r.commit("acme/app", "b.go: package app", "v1.0.0", "v1")
	look()
	look()
	if want := []string{"v1.0.0", first, second}; !slices.Equal(moved, want) {
		t.Errorf("moved: %q, want %q", moved, want)
	}
}

// A node that never saw the old commit finds it in the stored info, and reports the move once.
func TestMovedBeforeFirstSeen(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	tags := []string{"sub/v3.0.0", "v1.0.0", "v2.0.0"}
	first := r.commit("acme/app", "sub/go.mod: module github.com/acme/app/sub/v3", append(tags, "v1.1.0")...)
	owner, stored := r.source(), map[module.Version][]byte{}
	for version, dir := range map[string]string{"v3.0.0": "/sub/v3", "v1.0.0": "", "v1.1.0": "", "v2.0.0+incompatible": ""} {
		mv := module.Version{Path: "github.com/acme/app" + dir, Version: version}
		b, err := owner.Info(t.Context(), mv)
		if err != nil {
			t.Fatal(err)
		}
		stored[mv] = b
	}
	r.git("acme/app", append([]string{"tag", "--delete"}, tags...)...)
	second := r.commit("acme/app", "a.go: package app", tags...)
	var moved []string
	dir := t.TempDir()
	for range 2 {
		s := r.source(func(c *Config) {
			c.Dir, c.Stored = dir, func(_ context.Context, mv module.Version) []byte { return stored[mv] }
			c.Moved = func(_, tag, old, new string) {
				if moved = append(moved, tag); old != first || new != second {
					t.Errorf("%s moved from %s to %s", tag, old, new)
				}
			}
		})
		if _, err := s.Versions(t.Context(), "github.com/acme/app"); err != nil {
			t.Fatal(err)
		}
	}
	if slices.Sort(moved); !slices.Equal(moved, tags) {
		t.Errorf("moved: %q, want %q", moved, tags)
	}
}

// fakeCatalog has the .info files of the stored versions.
type fakeCatalog map[module.Version][]byte

func useCatalog(s *Source) fakeCatalog {
	c := fakeCatalog{}
	s.clones.config.Stored = func(_ context.Context, mv module.Version) []byte { return c[mv] }
	s.clones.config.Recorded = func(_ context.Context, path string) (versions []string, _ error) {
		for mv := range c {
			if mv.Path == path {
				versions = append(versions, mv.Version)
			}
		}
		return versions, nil
	}
	return c
}

func (c fakeCatalog) store(t *testing.T, s *Source, mv module.Version) {
	t.Helper()
	info, err := s.Info(t.Context(), mv)
	if err != nil {
		t.Fatal(err)
	}
	c[mv] = info
}

func TestOnlyTheTagOfAStoredVersionRaisesTheAlarm(t *testing.T) {
	t.Parallel()
	tags := []string{"v1.0.0-corrected", "v1.0.0-imported", "v1.0.0-late", "v1.0.0-peer", "v1.0.0-stored"}
	at := func(name string) module.Version {
		return module.Version{Path: "github.com/acme/app", Version: "v1.0.0-" + name}
	}

	r := newRig(t)
	r.commit("acme/app", "a.go: package app", tags...)
	var moved []string
	s := r.source(func(c *Config) { c.Moved = func(_, tag, _, _ string) { moved = append(moved, tag) } })

	catalog, uncommitted := useCatalog(s), fakeCatalog{}
	catalog.store(t, s, at("stored"))
	catalog[at("imported")] = nil
	uncommitted.store(t, s, at("late"))

	r.git("acme/app", append([]string{"tag", "--delete"}, tags...)...)
	r.commit("acme/app", "b.go: package app", tags...)
	catalog.store(t, r.source(), at("peer"))
	catalog.store(t, s, at("corrected"))
	maps.Copy(catalog, uncommitted)

	for range 2 {
		if _, _, err := s.only().refs.since(t.Context(), time.Now()); err != nil {
			t.Fatal(err)
		}
	}
	slices.Sort(moved)
	if want := []string{"v1.0.0-imported", "v1.0.0-late", "v1.0.0-stored"}; !slices.Equal(moved, want) {
		t.Errorf("moved: %q, want %q", moved, want)
	}
}

func TestQueryHashesOnlyTheCommitOfAMovedTag(t *testing.T) {
	t.Parallel()
	const path = "github.com/acme/app/sub"
	r := newRig(t)
	r.commit("acme/app", "sub/go.mod: module "+path, "sub/v1.0.0")
	mv := module.Version{Path: path, Version: "v1.0.0"}
	stored, err := r.source().Info(t.Context(), mv)
	if err != nil {
		t.Fatal(err)
	}
	f, err := r.source().Zip(t.Context(), mv)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	zipped, _ := io.ReadAll(f)
	storedSum := mirrortest.ZipSum(zipped)

	for _, tt := range []struct {
		name, change, query string
		isRight             func(sum string) bool
		archives            int
	}{
		{"an unmoved tag", "", "main", func(sum string) bool { return sum == "" }, 0},
		{"a change outside the module", "a.go: package app", "main", func(sum string) bool { return sum == storedSum }, 1},
		{"a fix", "sub/a.go: package sub", "main", func(sum string) bool { return sum != "" && sum != storedSum }, 1},
		{"an exact version", "", "v1.0.0", func(sum string) bool { return sum == "" }, 0},
		{"an invalid file name", "sub/a?.go: package sub", "main", func(sum string) bool { return sum == artifact.NoZipSum }, 1},
	} {
		if tt.change != "" {
			r.commit("acme/app", tt.change)
			r.git("acme/app", "tag", "--force", "sub/v1.0.0")
		}
		s := r.source(func(c *Config) { c.Stored = func(context.Context, module.Version) []byte { return stored } })
		log := t.TempDir() + "/commands"
		s.clones.program = wrapGit(t, `echo "$*" >>`+log)

		for range 2 {
			b, err := s.Query(t.Context(), path, tt.query)
			if sum := originOfInfo(t, b, err).Sum; !tt.isRight(sum) {
				t.Errorf("%s: got the h1 %q; the stored one is %q", tt.name, sum, storedSum)
			}
		}
		commands, _ := os.ReadFile(log)
		if got := bytes.Count(commands, []byte(" archive ")); got != tt.archives {
			t.Errorf("%s: two queries made %d archives, want %d", tt.name, got, tt.archives)
		}
	}
}
