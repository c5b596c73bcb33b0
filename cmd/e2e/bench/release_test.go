//go:build bench && linux

package bench

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

// These parts have no baseline but BENCH_COMPARE. They show whether a release is slower than the last.
// All sources are on loopback, so that no delay hides a difference.

const (
	listedModules        = 500
	exportedVersions     = 2000
	exportedRepositories = 20
	lfsFiles             = 1000
)

// lists measures `go list -m -u all` in a project whose dependencies each have two newer versions.
// The client's cache is always empty. The mirror's is cold at first, and warm for the second run.
func (b *bench) lists(t *testing.T) {
	s := harness.NewSite(t)
	goMod, goSum := emptyMod, ""
	for i := range listedModules {
		path := fmt.Sprintf("example.com/org%d/m%d", i/10, i)
		for _, version := range []string{"v1.0.0", "v1.1.0", "v1.2.0"} {
			s.Add(fmt.Sprintf("%s@%s\n-- go.mod --\nmodule %[1]s\n\ngo 1.26\n-- a.go --\npackage a\n", path, version))
		}

		_, sum := s.Upstream.Sums(module.Version{Path: path, Version: "v1.0.0"})
		goMod += fmt.Sprintf("require %s v1.0.0\n", path)
		goSum += fmt.Sprintf("%s v1.0.0/go.mod %s\n", path, sum)
	}

	list := func(p *harness.Process) float64 {
		dir := t.TempDir()
		writeFiles(t, dir, map[string]string{"go.mod": goMod, "go.sum": goSum})
		cmd := exec.CommandContext(b.ctx, "go", "list", "-m", "-u", "all")
		cmd.Dir = dir
		cmd.Env = append(emptyClient(dir, p.URL), "GOSUMDB="+s.DB.Key(), "GOMAXPROCS=4", harness.NoInternet)

		took, out := timeCommand(t, cmd)
		if updates := strings.Count(out, "[v1.2.0]"); updates != listedModules {
			t.Fatalf("go list shows %d updates, want %d:\n%s", updates, listedModules, lastLines(out, 8))
		}
		return took
	}

	type run struct{ cold, warm, cpu float64 }
	runs := inTurns(b.rounds, b.binaries, func(bin string) (r run) {
		p := startEmpty(s, bin, nil)
		defer s.MustStop(p)

		r.cold = list(p)
		r.warm = list(p)
		r.cpu = milliseconds(cpuOf(t, []int{p.Cmd.Process.Pid}))
		return r
	})

	what := fmt.Sprintf("go list -m -u all of %d modules, ", listedModules)
	b.addBinaries(what+"cold, ms", pickEach(runs, func(r run) float64 { return r.cold }))
	b.addBinaries(what+"warm, ms", pickEach(runs, func(r run) float64 { return r.warm }))
	b.addBinaries(what+"CPU ms of the node", pickEach(runs, func(r run) float64 { return r.cpu }))
}

// export measures a bundle of public versions, and of private ones whose tags the node checks.
func (b *bench) export(t *testing.T) {
	s, host := harness.NewSite(t), gittest.New(t)
	stockUsual(t, s.Data, s.DB, exportedVersions)

	var private []string
	for i := range exportedRepositories {
		repo := fmt.Sprint("acme/lib", i)
		files := map[string]string{"go.mod": "module git.example.test/" + repo + "\n", "a.go": "package a\n"}
		host.Create(repo+".git", gittest.Commit{Files: files, Tags: []string{"v1.0.0"}})
		private = append(private, "git.example.test/"+repo)
	}

	var mirrors []harness.Site
	for _, bin := range b.binaries {
		mirror := *s
		mirror.Bin, mirror.Data = bin, filepath.Join(t.TempDir(), "data")
		report(t, os.CopyFS(mirror.Data, os.DirFS(s.Data)))

		p := startNode(&mirror, host)
		for _, path := range private {
			getVersion(s, p, path)
		}
		mirrors = append(mirrors, mirror)
	}

	export := func(mirror harness.Site) float64 {
		cmd := exec.CommandContext(b.ctx, mirror.Bin, "export", "bundle.tar", "--all", "--with-private", "*", "--data-dir", mirror.Data)
		cmd.Dir, cmd.Env = t.TempDir(), s.Env()
		defer os.RemoveAll(cmd.Dir)

		took, _ := timeCommand(t, cmd)
		return took
	}
	inTurns(1, mirrors, export) // creates the signing key
	runs := inTurns(b.rounds, mirrors, export)

	what := fmt.Sprintf("export of %d public versions and %d from git, ms", exportedVersions, exportedRepositories)
	b.addBinaries(what, pickEach(runs, func(took float64) float64 { return took }))
}

// lfs measures the first download of a private module whose files, of 10 KB each, are in Git LFS.
func (b *bench) lfs(t *testing.T) {
	const path = "git.example.test/acme/model"
	s, host := harness.NewSite(t), gittest.New(t)

	files := map[string]string{"go.mod": "module " + path + "\n", ".gitattributes": "*.bin filter=lfs\n"}
	content := make([]byte, 10_000)
	for i := range lfsFiles {
		rand.Read(content)
		files[fmt.Sprintf("data/%d.bin", i)] = host.LFS.Add(string(content))
	}
	host.Create("acme/model.git", gittest.Commit{Files: files, Tags: []string{"v1.0.0"}})

	runs := inTurns(b.rounds, b.binaries, func(bin string) time.Duration {
		p := startEmpty(s, bin, host)
		defer s.MustStop(p)

		begin := time.Now()
		if size := getVersion(s, p, path); size < lfsFiles*len(content) {
			t.Fatalf("the zip has only %d bytes, so it lacks the content of its LFS files", size)
		}
		return time.Since(begin)
	})
	b.addBinaries(fmt.Sprintf("a private version with %d LFS files, ms", lfsFiles), pickEach(runs, milliseconds))
}

// startEmpty is startNode for a binary, with a new data directory.
func startEmpty(s *harness.Site, bin string, host *gittest.Host) *harness.Process {
	s.Bin, s.Data = bin, filepath.Join(s.T.TempDir(), "data")
	return startNode(s, host)
}

// startNode starts the site's mirror, and waits until it can commit. If host is not nil, it has the
// private modules.
func startNode(s *harness.Site, host *gittest.Host) *harness.Process {
	env, flags := s.Env(), s.Flags()
	if host != nil {
		const config = "private: [{match: git.example.test/*/*, git: 'https://git.example.test/{path}.git', read: anyone}]"
		env, flags = append(env, host.Env()...), append(flags, "--config", tempFile(s.T, config))
	}

	p, err := harness.StartProcess(s.Bin, s.Dir, s.Data+".log", env, flags)
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(p.Kill)
	s.WaitStatus(p, "/readyz?writes", http.StatusOK)
	return p
}

// getVersion requests the files of v1.0.0 in the order of the go command, and returns the zip's size.
func getVersion(s *harness.Site, p *harness.Process, path string) int {
	prefix := "/" + path + "/@v/v1.0.0"
	s.WantStatus(p, prefix+".info", http.StatusOK)
	s.WantStatus(p, prefix+".mod", http.StatusOK)
	return len(s.WantStatus(p, prefix+".zip", http.StatusOK))
}

// timeCommand returns the milliseconds that cmd takes, and its output.
func timeCommand(t *testing.T, cmd *exec.Cmd) (float64, string) {
	t.Helper()
	begin := time.Now()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, lastLines(string(out), 8))
	}
	return milliseconds(time.Since(begin)), string(out)
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1e3 }
