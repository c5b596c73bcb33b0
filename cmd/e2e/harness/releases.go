package harness

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"modmirror/replicate/catalog"
)

// PastRelease is a release whose stored data must keep working.
type PastRelease struct {
	Commit string
	Number string // empty for the two releases before 0.3.0
	Level  int    // its feature level
}

// Releases lists all releases, oldest first. .ci/deep.mk reads the commit in the last row.
var Releases = []PastRelease{
	{"5844b85", "", 4},
	{"2bacdab", "", 7},
	{"3ce9d491", "0.3.0", 11},
	{"7a5baca7", "0.3.0", 12},
	{"646afd58", "0.4.0", 15},
	{"606621c1", "0.5.0", 19},
	{"742db198", "0.6.0", 22},
	{"6d995ac5", "0.7.0", 23},
	{"13c95b1b", "0.8.0", 24},
	{"21f4ddc9", "0.9.0", 24},
	{"91e0178a", "0.9.1", 24},
	{"45506fc3", "0.10.0", 24},
	{"3cb55e4e", "0.11.0", 24},
	{"598d0331", "0.12.0", 24},
	{"66e00743", "0.13.0", 25},
}

// LastRelease is the only release whose program works together with this tree.
var LastRelease = Releases[len(Releases)-1]

// Version returns the version that the release reports.
func (r PastRelease) Version() string {
	if r.Number == "" {
		return r.Commit
	}
	return r.Number + "+" + r.Commit
}

// HasRollbackWindow reports whether an upgrade from the last release opens a rollback window.
func HasRollbackWindow() bool { return LastRelease.Level < catalog.NewestLevel }

// oldBuilds maps a commit to a func() (string, error) that builds it once and returns the path of
// the binary.
var oldBuilds sync.Map

// Build compiles the release, and returns the path of its binary. The source is in the same
// directory.
func (r PastRelease) Build(t *testing.T) string {
	t.Helper()
	commit, err := findCommit(Path(), r.Commit)
	if err != nil {
		t.Fatal(err)
	}

	build, _ := oldBuilds.LoadOrStore(commit, sync.OnceValues(func() (string, error) {
		return buildCommit(commit, r.Version())
	}))
	bin, err := build.(func() (string, error))()
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

// findCommit returns the full hash of a commit of the clone in dir.
func findCommit(dir, name string) (string, error) {
	out, err := gitOutput(dir, "rev-parse", "--verify", name+"^{commit}")
	if err != nil {
		return "", fmt.Errorf("this test builds commit %s, which this checkout lacks; "+
			"run git fetch --unshallow in a shallow clone, or replace a source archive with a clone: %w", name, err)
	}
	return strings.TrimSpace(string(out)), nil
}

func gitOutput(dir string, args ...string) ([]byte, error) {
	cmd := exec.Command("git", append([]string{"-C", dir}, args...)...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("git %s: %w: %s", strings.Join(args, " "), err, stderr.Bytes())
	}
	return out, err
}

func buildCommit(commit, version string) (bin string, err error) {
	tree, err := gitOutput(Path(), "archive", "--format=tar", commit)
	if err != nil {
		return "", err
	}

	dir := filepath.Join(binDir(), commit)
	if err := errors.Join(os.Mkdir(dir, 0o755), untar(tree, dir)); err != nil {
		return "", err
	}

	// These are the flags of .ci/ahead.mk, and for the dependencies those of make build.
	bin = filepath.Join(dir, "modmirror")
	cmd := exec.Command("go", "build", "-trimpath", "-buildvcs=false",
		"-gcflags=all=-dwarf=false", "-gcflags=modmirror/...=-l -dwarf=false",
		"-ldflags", "-w -X main.version="+version, "-o", bin, "./cmd/modmirror")
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("go build of commit %s: %w\n%s", commit, err, out)
	}
	return bin, nil
}

// untar writes the files of an archive below dir.
func untar(archive []byte, dir string) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()

	tr := tar.NewReader(bytes.NewReader(archive))
	for {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if h.Typeflag != tar.TypeReg {
			continue
		}

		b, err := io.ReadAll(tr)
		if err != nil {
			return err
		}
		if err := root.MkdirAll(filepath.Dir(h.Name), 0o750); err != nil {
			return err
		}
		if err := root.WriteFile(h.Name, b, 0o600); err != nil {
			return err
		}
	}
}
