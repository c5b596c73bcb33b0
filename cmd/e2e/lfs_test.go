//go:build long

package e2e

import (
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/upstream/git/gittest"
)

// The project's go.sum has the hash of the file's content, as from Athens, and git has a pointer.
func TestLFSIsNamedAndItsRemediesWork(t *testing.T) {
	t.Parallel()
	mv := module.Version{Path: gitLib, Version: "v1.0.0"}
	resolved := map[string]string{"go.mod": "module " + gitLib + "\n", "a.go": "package lib\n",
		".gitattributes": "*.bin filter=lfs\n", "model.bin": "content"}
	oldZip := mirrortest.Zip(mv, resolved)
	inGit := maps.Clone(resolved)
	inGit["model.bin"] = fmt.Sprintf("version https://git-lfs.github.com/spec/v1\noid sha256:%064d\nsize 7\n", 0)

	start := func(t *testing.T) (g airGap, h *gittest.Host, laptop *harness.CompanyLaptop, url string) {
		g, h = newAirGap(t), gittest.New(t)
		h.Create("team/lib.git", gittest.Commit{Files: inGit, Tags: []string{mv.Version}},
			gittest.Commit{Files: map[string]string{".gitattributes": "", "model.bin": "content"}})
		config := gitLibConfig(g.Company, h)
		g.WantContains(g.wantExit(0, "private", "check", gitLib, config), "Git LFS", "model.bin")

		url = g.Start(config).URL
		laptop = g.Laptop(url, []module.Version{mv}, "GONOSUMDB=git.example.test")
		sum := fmt.Sprintln(mv.Path, mv.Version, mirrortest.ZipSum(oldZip))
		if err := os.WriteFile(filepath.Join(laptop.Home, "app", "go.sum"), []byte(sum), 0o600); err != nil {
			t.Fatal(err)
		}
		return g, h, laptop, url
	}

	t.Run("import before the first fetch", func(t *testing.T) {
		g, _, laptop, _ := start(t)
		g.Vault.AddZip(mv, oldZip, []byte(resolved["go.mod"]), nil)
		g.wantExit(0, "import", g.Vault.URL(), "--go-sum", laptop.Home, "--data-dir", g.Data)

		if err := laptop.Download(); err != nil {
			t.Error(err)
		}
	})

	t.Run("new version after a mismatch", func(t *testing.T) {
		g, h, laptop, url := start(t)
		const advice = "Git LFS pointer for model.bin"
		g.WantContains(g.wantExit(1, "warm", laptop.Home, "--server", url), advice, "tag a new version")
		g.WantContains(g.export(exitFailure, "bundle", laptop.Home, "--with-private", "*"), advice)

		h.Git("team/lib.git", nil, "tag", "v1.0.1", "main")
		report := g.wantExit(0, "private", "check", gitLib, gitLibConfig(g.Company, h))
		if strings.Contains(report, "Git LFS") {
			t.Errorf("private check still warns:\n%s", report)
		}
		poll.WaitFor(t, "the mirror to see the new tag", func() bool {
			status, _ := harness.HTTPStatus(t.Context(), url+"/"+gitLib+"/@v/v1.0.1.info")
			return status == http.StatusOK
		})

		for _, command := range []string{"mod edit -require=" + gitLib + "@v1.0.1", "mod download", "mod tidy"} {
			if err := laptop.Run(command, ""); err != nil {
				t.Error(err)
			}
		}
	})
}
