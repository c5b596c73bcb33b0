package repotest

import (
	"io/fs"
	"os"
	"os/exec"
	"path"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// Each link and picture of the manual in a package leads to a file of that package.
func TestLinksOfPackagedManual(t *testing.T) {
	t.Parallel()
	if !strings.Contains(harness.ReadDeploy(t, "package/stage.sh"), "\ndeploy/package/manual.sh \"$doc\"\n") {
		t.Fatal("stage.sh does not run manual.sh")
	}
	dir := t.TempDir()
	cmd := exec.Command("sh", "deploy/package/manual.sh", dir)
	cmd.Dir = harness.Path()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("manual.sh: %v\n%s", err, out)
	}
	packaged, pictures := os.DirFS(dir), 0
	err := fs.WalkDir(packaged, ".", func(page string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(page) != ".md" {
			return err
		}
		text, err := fs.ReadFile(packaged, page)
		for _, m := range pageLink.FindAllStringSubmatch(string(text), -1) {
			file, _, _ := strings.Cut(m[1], "#")
			if _, err := fs.Stat(packaged, path.Join(path.Dir(page), file)); err != nil {
				t.Errorf("%s links to %s, which deploy/package/manual.sh does not copy", page, m[1])
			}
			if path.Ext(file) == ".png" {
				pictures++
			}
		}
		return err
	})
	if err != nil || pictures == 0 {
		t.Errorf("the pages show %d pictures: %v", pictures, err)
	}
}
