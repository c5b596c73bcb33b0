package harness

import (
	"bytes"
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// TryRun runs a modmirror command in the site's directory.
func (s *Site) TryRun(args ...string) (stdout, stderr string, err error) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), 2*time.Minute)
	defer cancel()

	cmd := exec.CommandContext(ctx, s.Bin, args...)
	cmd.Env = s.Env()
	cmd.Dir = s.Dir
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs

	err = cmd.Run()
	return out.String(), errs.String(), err
}

// MustRun runs a modmirror command that must succeed, and returns its standard output.
func (s *Site) MustRun(args ...string) string {
	s.T.Helper()
	out, errs, err := s.TryRun(args...)
	if err != nil {
		s.T.Fatalf("modmirror %q: %v\n%s%s", args, err, out, errs)
	}
	return out
}

// RunOffline runs a modmirror command that needs no running node, and returns all its output.
func (s *Site) RunOffline(args ...string) (string, error) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()

	cmd := exec.CommandContext(ctx, s.Bin, args...)
	cmd.Env = s.Env()
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// PolicySite is a cluster with helpers for tests of operator commands.
type PolicySite struct{ *Cluster }

// Write writes a file in the site's directory, and returns its path.
func (s PolicySite) Write(name, text string) string {
	s.T.Helper()
	file := filepath.Join(s.Dir, name)
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		s.T.Fatal(err)
	}
	return file
}

// ArgsFor appends the flags that direct a command to n.
func (s PolicySite) ArgsFor(n *Node, args ...string) []string {
	return append(args, "--peer", n.Peer, "--cluster-token-file", s.Token)
}

// WantContains fails the test unless out contains every string in parts.
func (s PolicySite) WantContains(out string, parts ...string) {
	s.T.Helper()
	for _, part := range parts {
		if !strings.Contains(out, part) {
			s.T.Errorf("want %q in:\n%s", part, out)
		}
	}
}

// RunWithExitCode runs a modmirror command, and returns all its output and its exit code.
func (s *Site) RunWithExitCode(args ...string) (string, int) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()

	cmd := exec.CommandContext(ctx, s.Bin, args...)
	cmd.Env = s.Env()
	out, err := cmd.CombinedOutput()
	var exitErr *exec.ExitError
	if err != nil && !errors.As(err, &exitErr) {
		s.T.Fatalf("%q: %v", args, err)
	}
	return string(out), cmd.ProcessState.ExitCode()
}
