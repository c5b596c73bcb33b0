package harness

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// root is the top directory of the repository. It is determined at startup, because tests may
// change the working directory.
var root = func() string {
	dir, _ := os.Getwd()
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		// Looking for go.mod would not work, because nested modules such as cmd/e2e/browser/signin
		// have their own.
		if _, err := os.Stat(filepath.Join(dir, "cmd", "modmirror")); err == nil {
			break
		}
	}
	return dir
}()

// Path returns the absolute path of a file in the repository.
func Path(elem ...string) string { return filepath.Join(root, filepath.Join(elem...)) }

// DeployDir is the directory of deployment files, such as the systemd unit.
var DeployDir = Path("deploy")

// ReadDeploy returns a file below [DeployDir].
func ReadDeploy(t *testing.T, path string) string {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(DeployDir, path))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// UnitValue returns a setting of the systemd unit.
func UnitValue(t *testing.T, key string) string {
	t.Helper()
	m := regexp.MustCompile(`(?m)^` + key + `=(.*)$`).FindStringSubmatch(ReadDeploy(t, "systemd/modmirror.service"))
	if m == nil {
		t.Fatalf("the unit has no %s", key)
	}
	return m[1]
}

// ReadDoc returns a page of the manual.
func ReadDoc(t *testing.T, name string) string {
	t.Helper()
	b, err := os.ReadFile(Path("docs", name))
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}

// These expressions find commands and flags in the manual.
var (
	CodeFence = regexp.MustCompile("(?ms)^ *```[a-z]*\n(.*?)^ *```$")
	CodeSpan  = regexp.MustCompile("`([^`\n]+(?:\n[^`\n]+)?)`")
	// ShownCommand matches a modmirror command line, but not the word "modmirror" within a
	// sentence.
	ShownCommand = regexp.MustCompile(`(?:^|[/(]|\|\s|\s\s)modmirror ([a-z][^|;&#)]*)`)
	ShownFlag    = regexp.MustCompile(`(?:^|\s)--([a-z][a-z-]*)`)
)

// ProductSource returns the concatenated contents of the repository's Go files, excluding _test.go
// files.
func ProductSource(t *testing.T) string {
	t.Helper()
	var all strings.Builder
	for _, dir := range []string{Path("cmd"), Path("mirror"), Path("replicate"), Path("sumdb")} {
		if err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			isSource := strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go")
			if err != nil || d.IsDir() || !isSource {
				return err
			}

			b, err := os.ReadFile(path)
			all.Write(b)
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	return all.String()
}
