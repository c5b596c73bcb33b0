package git

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/upstream/git/gittest"
)

func writeProgram(t *testing.T, name, script string) {
	t.Helper()
	syscall.ForkLock.RLock() // exec fails while a child holds the file open (go.dev/issue/22315)
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(name, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
}

// A go.mod costs memory in proportion to its size, and is read once. Not parallel: it counts allocations.
func TestCostlyGoMod(t *testing.T) {
	const path = "git.example.test/oss/app"
	costly := "module " + path + "\n//" + strings.Repeat("x", 300<<10) + "\nretract (\n" + strings.Repeat("v1.1.0\n", 2000) + ")\n"
	h := gittest.New(t)
	h.Create("oss/app",
		gittest.Commit{Files: map[string]string{"go.mod": "module " + path + strings.Repeat("\n", artifact.MaxMod)}, Tags: []string{"v0.9.0"}},
		gittest.Commit{Files: map[string]string{"go.mod": costly}, Tags: []string{"v1.0.0", "v1.1.0"}})
	s, mv := hosted(t, h, "file://"+h.Dir, SSH{}), module.Version{Path: path, Version: "v1.0.0"}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if _, err := s.Info(t.Context(), module.Version{Path: path, Version: "v0.9.0"}); !artifact.IsAbsent(err) || !strings.Contains(err.Error(), "16 MiB") {
		t.Errorf("a go.mod above the limit: %v", err)
	}
	if b, err := s.GoMod(t.Context(), mv); string(b) != costly {
		t.Errorf("go.mod: %d bytes, %v", len(b), err)
	}
	if _, err := s.questions(t, mv)["zip"](); err != nil {
		t.Error(err)
	}
	s.clones.fetches.Wait()
	s.clones.program = "/none"
	if b, err := s.Latest(t.Context(), path); !strings.Contains(string(b), `"v1.0.0"`) {
		t.Errorf("latest: %s, %v", b, err)
	}
	if runtime.ReadMemStats(&after); after.TotalAlloc-before.TotalAlloc > 15<<20 {
		t.Errorf("%d MiB were allocated", (after.TotalAlloc-before.TotalAlloc)>>20)
	}
}

// Too many branches and tags, or files, get a clear refusal. Refs of pull requests do not count.
func TestInputAboveTheLimit(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	many := releases(1)
	for i := range 200 {
		many[0].Files[fmt.Sprint("f", i)] = ""
		many[0].Tags = append(many[0].Tags, fmt.Sprint("t", i))
	}
	h.Create("oss/tags", many...)
	h.Create("oss/files", many...)
	packed := filepath.Join(h.Dir, "oss/files/packed-refs")
	b, _ := os.ReadFile(packed)
	if err := os.WriteFile(packed, []byte(strings.ReplaceAll(string(b), "refs/tags/t", "refs/pull/")), 0o600); err != nil {
		t.Fatal(err)
	}
	s := hosted(t, h, "file://"+h.Dir, SSH{})
	in := &s.clones.inputs
	in.refs.smallSize, in.refs.maxSize, in.archives.smallSize, in.archives.maxSize = 100, 10_000, 100, 10_000
	if _, err := s.Versions(t.Context(), "git.example.test/oss/tags"); !errors.Is(err, artifact.ErrUnavailable) || !strings.Contains(err.Error(), "exceed the limit") {
		t.Errorf("many tags: %v", err)
	}
	if _, err := s.Zip(t.Context(), module.Version{Path: "git.example.test/oss/files", Version: "v1.0.0"}); !errors.Is(err, artifact.ErrMalformed) || !strings.Contains(err.Error(), "its files exceed the limit") {
		t.Errorf("many files: %v", err)
	}
	if len(in.refs.largeSlots)+len(in.archives.largeSlots) > 0 {
		t.Error("a place for large input stays taken")
	}
}

// Nine small trees that name each other have a billion files. git is stopped early.
func TestTreeBomb(t *testing.T) {
	t.Parallel()
	h := gittest.New(t)
	h.Create("oss/app", releases(1)...)
	entry := "100644 blob " + h.Git("oss/app", nil, "rev-parse", "main:a.go")
	tree := ""
	for range 9 {
		var entries strings.Builder
		for i := range 10 {
			fmt.Fprintf(&entries, "%s\t%d\n", entry, i)
		}
		tree = h.Git("oss/app", strings.NewReader(entries.String()), "mktree")
		entry = "040000 tree " + tree
	}
	commit := h.Git("oss/app", nil, "-c", "user.name=a", "-c", "user.email=a@example.com", "commit-tree", "-m", "many", tree)
	h.Git("oss/app", nil, "tag", "v1.1.0", commit)
	s := hosted(t, h, "file://"+h.Dir, SSH{})
	s.clones.inputs.tree = 100_000
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	_, err := s.Zip(ctx, module.Version{Path: "git.example.test/oss/app", Version: "v1.1.0"})
	if !strings.Contains(fmt.Sprint(err), "the paths of commit") || artifact.IsNoZip(err) {
		t.Error(err)
	}
}

// A large input waits for its turn, and a small one does not.
func TestLargeInputsTakeTurns(t *testing.T) {
	in := newInputLimits().refs
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := in.meter(t.Context()).add(in.smallSize + 1); err != nil {
		t.Fatal(err)
	}
	if second := in.meter(ended); second.add(in.smallSize) != nil || !errors.Is(second.add(1), context.Canceled) {
		t.Error("the second input does not wait exactly when it is large")
	}
}

// The refs of all repositories together have a limit. The most recently used ones stay.
func TestRememberedRefsAreBounded(t *testing.T) {
	t.Parallel()
	s := newRig(t).source()
	var last *repo
	for i := range 10 {
		last = s.clones.repo(s, Place{URL: fmt.Sprint("file:///", i)})
		last.refs.refs = &refs{bytes: maxAllCaches/2 + 1}
		s.clones.cacheGrowth.Add(last.refs.refs.bytes)
		last.release()
	}
	kept := 0
	for _, r := range s.clones.repos {
		if r.refs.refs != nil {
			kept++
		}
	}
	if kept != 2 || last.refs.refs == nil {
		t.Errorf("the refs of %d repositories are kept, want the last 2", kept)
	}
}
