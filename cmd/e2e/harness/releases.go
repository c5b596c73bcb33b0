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

// The commits of past releases, whose clusters, data directories and backups must keep working.
const (
	FirstRelease    = "5844b85"
	SecondRelease   = "2bacdab"  // adds private modules, tokens, the policy and the own checksum database
	ThirdRelease    = "3ce9d491" // adds the bucket, bundles, edges, logins and waivers
	FourthRelease   = "7a5baca7" // adds feature level 12, edge protocol 2 and imports in batches
	FifthRelease    = "646afd58" // adds feature level 15, edge protocol 3, uploads, licence rules and the audit index
	SixthRelease    = "606621c1" // adds feature level 19 and second histories
	SeventhRelease  = "742db198" // adds feature level 22 and the last responses of sources
	EighthRelease   = "6d995ac5" // adds feature level 23, and buckets on Google Cloud and Azure
	NinthRelease    = "13c95b1b" // adds feature level 24 and the rollback window
	TenthRelease    = "21f4ddc9" // adds resumed transfers, and reports of their progress between nodes
	EleventhRelease = "91e0178a" // bounds the memory of heavy loads
	TwelfthRelease  = "45506fc3" // adds the list of slow requests, and traces

	LastRelease = TwelfthRelease
	lastLevel   = 24 // the feature level of LastRelease
)

// ForRollbacks runs a parallel subtest for the last release, and one for a release with a lower
// feature level. hasWindow is true if the upgrade from that release opens a rollback window.
func ForRollbacks(t *testing.T, test func(t *testing.T, commit string, hasWindow bool)) {
	for commit, level := range map[string]int{EighthRelease: 23, LastRelease: lastLevel} {
		t.Run(commit, func(t *testing.T) {
			t.Parallel()
			test(t, commit, level < catalog.NewestLevel)
		})
	}
}

// OldRelease is modmirror as it was at a commit.
type OldRelease struct {
	commit string
	Bin    string
}

// oldBuilds maps a commit to a func() (string, error) that builds it once and returns the path of
// the binary.
var oldBuilds sync.Map

// Release builds modmirror at the given commit.
func Release(t *testing.T, want string) OldRelease {
	t.Helper()
	commit, err := findCommit(Path(), want)
	if err != nil {
		t.Fatal(err)
	}

	build, _ := oldBuilds.LoadOrStore(commit, sync.OnceValues(func() (string, error) { return buildCommit(commit) }))
	bin, err := build.(func() (string, error))()
	if err != nil {
		t.Fatal(err)
	}
	return OldRelease{commit: commit, Bin: bin}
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

func buildCommit(commit string) (bin string, err error) {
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
		"-gcflags=all=-dwarf=false", "-gcflags=modmirror/...=-l -dwarf=false", "-gcflags=std=",
		"-ldflags", "-w -X main.version=old", "-o", bin, "./cmd/modmirror")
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
