package harness

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

// MoveSite is a site for testing migration from another module proxy with "modmirror import". Old
// is that proxy, and Store is its storage directory. The public upstream lacks the old proxy's
// modules, so only an import can supply them.
type MoveSite struct {
	*Site
	Old   *mirrortest.Upstream
	Store string
}

// MoveSiteOf wraps s in a MoveSite, and starts an empty proxy to migrate from.
func MoveSiteOf(s *Site) *MoveSite {
	m := &MoveSite{Site: s, Old: mirrortest.New(), Store: filepath.Join(s.Dir, "store")}
	s.T.Cleanup(m.Old.Close)
	return m
}

// Write writes text to the named file, creating its directory if needed. It returns name.
func (s *MoveSite) Write(name, text string) string {
	s.T.Helper()
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte(text), 0o600)); err != nil {
		s.T.Fatal(err)
	}
	return name
}

// File returns the path of an artifact in the old store.
func (s *MoveSite) File(mv module.Version, k artifact.Kind) string {
	names := map[artifact.Kind]string{
		artifact.Info: mv.Version + ".info",
		artifact.Mod:  "go.mod",
		artifact.Zip:  "source.zip",
	}
	return filepath.Join(s.Store, mv.Path, mv.Version, names[k])
}

// ImportCommand returns a modmirror import command for the site's data directory.
func (s *MoveSite) ImportCommand(args ...string) *exec.Cmd {
	return s.Command(s.Bin, append([]string{"import", "--data-dir", s.Data}, args...)...)
}

// Command returns a command with the site's directory and environment.
func (s *MoveSite) Command(name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.T.Context(), name, args...)
	cmd.Dir = s.Dir
	cmd.Env = s.Env()
	return cmd
}

// WantExit runs cmd and returns its output. It fails the test unless the exit code matches and the
// output contains all the given strings.
func (s *MoveSite) WantExit(cmd *exec.Cmd, code int, parts ...string) string {
	s.T.Helper()
	out, err := cmd.CombinedOutput()
	if cmd.ProcessState.ExitCode() != code {
		s.T.Fatalf("%s: %v, want exit code %d\n%s", cmd, err, code, out)
	}

	for _, part := range parts {
		if !strings.Contains(string(out), part) {
			s.T.Errorf("the output of %s lacks %q:\n%s", cmd, part, out)
		}
	}
	return string(out)
}
