//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/upstream/git/gittest"
)

const lfsModule, lfsContent = "git.example.test/acme/model", "weights"

// lfsSite is a mirror whose git host has v1.0.0 and v1.1.0 of lfsModule, with one file in Git LFS.
type lfsSite struct {
	airGap
	host *gittest.Host
}

func lfsFiles(model string) map[string]string {
	return map[string]string{"go.mod": "module " + lfsModule + "\n", "a.go": "package model\n",
		".gitattributes": "*.bin filter=lfs\n", "model.bin": model}
}

func newLFSSite(t *testing.T) lfsSite {
	t.Parallel()
	s := lfsSite{airGap: newAirGap(t), host: gittest.New(t)}
	s.host.Create("acme/model.git", gittest.Commit{Files: lfsFiles(s.host.LFS.Add(lfsContent)), Tags: []string{"v1.0.0"}},
		gittest.Commit{Tags: []string{"v1.1.0"}})
	return s
}

// start starts the mirror, with more keys in the entry.
func (s lfsSite) start(keys string) *harness.Process {
	s.T.Helper()
	config := s.Write("lfs.yaml",
		"private: [{match: git.example.test/*/*, git: 'https://git.example.test/{path}.git', read: anyone"+keys+"}]")
	p, err := harness.StartProcess(s.Bin, s.Dir, s.file("mirror.log"), append(s.Env(), s.host.Env()...),
		append(s.Flags(), "--config", config))
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(p.Kill)
	s.WaitStatus(p, "/readyz?writes", http.StatusOK)
	return p
}

// project returns a laptop whose go.sum expects that text in model.bin.
func (s lfsSite) project(p *harness.Process, version, model string) *harness.CompanyLaptop {
	s.T.Helper()
	mv := module.Version{Path: lfsModule, Version: version}
	laptop := s.Laptop(p.URL, []module.Version{mv}, "GONOSUMDB=git.example.test")

	sum := fmt.Sprintln(mv.Path, mv.Version, mirrortest.ZipSum(mirrortest.Zip(mv, lfsFiles(model))))
	if err := os.WriteFile(filepath.Join(laptop.Home, "app", "go.sum"), []byte(sum), 0o600); err != nil {
		s.T.Fatal(err)
	}
	return laptop
}

func TestLostZipIsRebuiltInItsRecordedLFSForm(t *testing.T) {
	s := newLFSSite(t)
	forms := map[string]string{} // the text of model.bin, by version

	for _, step := range []struct{ keys, newVersion, want string }{
		{newVersion: "v1.0.0", want: lfsContent},
		{keys: ", lfs: pointers", newVersion: "v1.1.0", want: gittest.Pointer(lfsContent)},
		{},
	} {
		if step.newVersion != "" {
			forms[step.newVersion] = step.want
		}

		p := s.start(step.keys)
		for version, model := range forms {
			if err := s.project(p, version, model).Download(); err != nil {
				t.Fatalf("%s with the keys %q: %v", version, step.keys, err)
			}
		}

		s.MustStop(p)
		if err := os.RemoveAll(filepath.Join(s.Data, "blobs")); err != nil {
			t.Fatal(err)
		}
	}
}

func TestTagMovedToTheSameLFSFilesStillResolves(t *testing.T) {
	s := newLFSSite(t)
	s.host.Git("acme/model.git", nil, "tag", "--delete", "v1.1.0")
	p := s.start("")
	s.WantStatus(p, "/"+lfsModule+"/@v/v1.0.0.zip", http.StatusOK)
	s.MustStop(p)

	s.host.Git("acme/model.git", nil, "tag", "--force", "v1.0.0", "main")
	s.WantResponse(s.start(", lfs: pointers"), "/"+lfsModule+"/@v/main.info", http.StatusOK, `"v1.0.0"`)
}

func TestLFSMismatchIsExplainedAndItsRemediesWork(t *testing.T) {
	run := func(t *testing.T, laptop *harness.CompanyLaptop, commands ...string) {
		for _, command := range commands {
			if err := laptop.Run(command, ""); err != nil {
				t.Error(err)
			}
		}
	}

	t.Run("the mirror has the pointer", func(t *testing.T) {
		s := newLFSSite(t)
		p := s.start(", lfs: pointers")
		laptop := s.project(p, "v1.0.0", lfsContent)

		const advice = "Git LFS pointer for model.bin"
		s.WantContains(s.wantExit(1, "warm", laptop.Home, "--server", p.URL), advice, "tag a new version")
		s.WantContains(s.export(exitFailure, "bundle", laptop.Home, "--with-private", "*"), advice)
		s.MustStop(p)

		s.host.Git("acme/model.git", nil, "tag", "v1.2.0", "main")
		run(t, s.project(s.start(""), "v1.2.0", lfsContent), "mod download", "mod tidy")
	})

	t.Run("the mirror has the content", func(t *testing.T) {
		s := newLFSSite(t)
		p := s.start("")
		laptop := s.project(p, "v1.0.0", gittest.Pointer(lfsContent))
		s.WantContains(s.wantExit(1, "warm", laptop.Home, "--server", p.URL), "without git-lfs", "delete the version's lines")

		if err := os.Remove(filepath.Join(laptop.Home, "app", "go.sum")); err != nil {
			t.Fatal(err)
		}
		run(t, laptop, "mod tidy", "mod download")
	})
}
