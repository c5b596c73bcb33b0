//go:build bench && linux

package bench

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

const monorepoModules = 40

// monorepo measures a job that needs 40 new versions of one repository, whose host takes 1 s for
// each git command. The baseline is the same job with GOPROXY=direct.
func (b *bench) monorepo(t *testing.T) {
	h := gittest.New(t)
	h.Create("oss/app", monorepoHistory()...)
	traffic := h.Watch("oss/app", time.Second)

	config := filepath.Join(b.work, "monorepo.yaml")
	report(t, os.WriteFile(config, []byte("private:\n- {match: git.example.test, read: anyone}\n"), 0o600))

	for _, c := range []struct{ name, version string }{{"one release commit", "v1.1.0"}, {"old tags", "v1.0.0"}} {
		var direct, mirror struct{ seconds, listings, commands harness.Samples }
		measure := func(proxy string, seconds, listings, commands *harness.Samples) {
			*seconds = append(*seconds, b.downloadMonorepo(t, h, proxy, c.version).Seconds())
			*listings = append(*listings, float64(traffic.Listings.Swap(0)))
			*commands = append(*commands, float64(traffic.Commands.Swap(0)))
		}

		for range b.rounds {
			p, err := harness.StartProcess(b.bin, b.work, filepath.Join(b.work, "modmirror.log"), h.Env(),
				append(mirrorArgs(t.TempDir(), "file://"+b.work), "--config", config))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(p.Kill)

			measure("direct", &direct.seconds, &direct.listings, &direct.commands)
			measure(p.URL, &mirror.seconds, &mirror.listings, &mirror.commands)
			report(t, p.Stop(30*time.Second))
		}

		what := "git, 40 modules of a monorepo, " + c.name + ", s (peer: GOPROXY=direct)"
		b.add(harness.Row{What: what, Peer: direct.seconds, Mirror: mirror.seconds, Aim: ratioAtMost(1.5)})
		b.add(harness.Row{What: "the same, listings of the refs", Peer: direct.listings, Mirror: mirror.listings})
		b.add(harness.Row{What: "the same, all git commands", Peer: direct.commands, Mirror: mirror.commands})
	}
}

// monorepoHistory gives each module a commit of its own for v1.0.0, and a common one for v1.1.0.
func monorepoHistory() (commits []gittest.Commit) {
	var release gittest.Commit
	for i := range monorepoModules {
		dir := fmt.Sprint("m", i)
		files := map[string]string{dir + "/go.mod": "module " + gitModule + "/" + dir + "\ngo 1.21\n"}
		commits = append(commits, gittest.Commit{Files: files, Tags: []string{dir + "/v1.0.0"}})
		release.Tags = append(release.Tags, dir+"/v1.1.0")
	}
	return append(commits, release)
}

// downloadMonorepo times go mod download as on four cores, with an empty module cache.
func (b *bench) downloadMonorepo(t *testing.T, h *gittest.Host, proxy, version string) time.Duration {
	home, gomod := t.TempDir(), []byte("module job\ngo 1.21\n")
	for i := range monorepoModules {
		gomod = fmt.Appendf(gomod, "require %s/m%d %s\n", gitModule, i, version)
	}
	report(t, os.WriteFile(filepath.Join(home, "go.mod"), gomod, 0o600))

	cmd := exec.CommandContext(b.ctx, "go", "mod", "download")
	cmd.Dir = home
	cmd.Env = append(h.Env(), "HOME="+home, "GOPROXY="+proxy, "GOSUMDB=off", "GOFLAGS=-modcacherw", "GOMAXPROCS=4",
		"GOTOOLCHAIN=local", "GIT_CONFIG_NOSYSTEM=1", "GO_TELEMETRY_CHILD=2")

	begin := time.Now()
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", cmd, err, out)
	}
	return time.Since(begin)
}
