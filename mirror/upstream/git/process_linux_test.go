package git

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// git ends when the mirror is killed in the middle of a fetch. The next mirror can use the directory.
func TestKilledMirror(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	if dir := os.Getenv("TEST_CLONES"); dir != "" { // this process is the mirror
		r.dir = os.Getenv("TEST_REPOSITORIES")
		s := r.source(func(c *Config) { c.Dir = dir })
		alive := os.Getenv("TEST_FIFO")
		s.onFetch(t, "", `: > "$GIT_DIR/shallow.lock"; exec sleep 90 > `+alive)
		t.Fatal(s.fetch(t, "app", "v1.0.0"))
	}
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	dir, name := t.TempDir(), fifo(t)
	mirror := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestKilledMirror$")
	mirror.Env = append(os.Environ(), "TEST_CLONES="+dir, "TEST_REPOSITORIES="+r.dir, "TEST_FIFO="+name, "TMPDIR="+t.TempDir())
	if err := mirror.Start(); err != nil {
		t.Fatal(err)
	}
	alive, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	defer alive.Close()
	if err := errors.Join(mirror.Process.Kill(), alive.SetDeadline(time.Now().Add(time.Minute))); err != nil {
		t.Fatal(err)
	}
	_ = mirror.Wait() // it was killed
	if _, err := io.ReadAll(alive); err != nil {
		t.Errorf("git outlives the mirror: %v", err)
	}
	if _, err := r.source(func(c *Config) { c.Dir = dir }).fetch(t, "app", "v1.0.0"); err != nil {
		t.Error(err)
	}
}

// A host can send any number of refs, and git keeps all of them before it prints one.
func TestMemoryOfLsRemote(t *testing.T) {
	t.Parallel()
	s := newRig(t).source()
	s.clones.program = filepath.Join(t.TempDir(), "git")
	writeProgram(t, s.clones.program, fmt.Sprintf("#!/bin/sh\nuntil [ $(ulimit -d) = %d ]; do :; done\necho limited >&2; exit 1\n", maxRefsProcess>>10))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if _, err := s.Versions(ctx, "github.com/acme/app"); !strings.Contains(fmt.Sprint(err), "limited") {
		t.Errorf("the process has no limit: %v", err)
	}
}
