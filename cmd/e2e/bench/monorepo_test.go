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
		var direct, mirror, cluster gitCost
		measure := func(proxy string, cost *gitCost) {
			cost.seconds = append(cost.seconds, b.downloadMonorepo(t, h, proxy, c.version).Seconds())
			cost.listings = append(cost.listings, float64(traffic.Listings.Swap(0)))
			cost.commands = append(cost.commands, float64(traffic.Commands.Swap(0)))
		}

		for round := range b.rounds {
			p, err := harness.StartProcess(b.bin, b.work, filepath.Join(b.work, "modmirror.log"), h.Env(),
				append(mirrorArgs(t.TempDir(), "file://"+b.work), "--config", config))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(p.Kill)

			measure("direct", &direct)
			measure(p.URL, &mirror)
			report(t, p.Stop(30*time.Second))

			edge, stop := b.startEdgeOfCluster(t, fmt.Sprint("monorepo-", c.version, "-", round), h, config)
			measure(edge, &cluster)
			stop()
		}

		what := "git, 40 modules of a monorepo, " + c.name + ", s (peer: GOPROXY=direct)"
		b.add(harness.Row{What: what, Peer: direct.seconds, Mirror: mirror.seconds, Aim: ratioAtMost(1.5)})
		b.add(harness.Row{What: "the same, listings of the refs", Peer: direct.listings, Mirror: mirror.listings})
		b.add(harness.Row{What: "the same, all git commands", Peer: direct.commands, Mirror: mirror.commands})

		what = "the same through an edge of three nodes (peer: one node), "
		b.add(harness.Row{What: what + "s", Peer: mirror.seconds, Mirror: cluster.seconds})
		b.add(harness.Row{What: what + "listings", Peer: mirror.listings, Mirror: cluster.listings, Aim: ratioAtMost(1)})
	}
}

// gitCost has one sample for each run of a job.
type gitCost struct{ seconds, listings, commands harness.Samples }

// startEdgeOfCluster starts three nodes that can reach the git host, and an edge of the first one.
func (b *bench) startEdgeOfCluster(t *testing.T, name string, h *gittest.Host, config string) (url string, stop func()) {
	s := b.newCluster(t, name, "file://"+b.work)
	for _, n := range s.Nodes {
		n.Env = append(n.Env, h.Env()...)
		n.Extra = append(n.Extra, "--config", config)
	}
	s.StartNodes()
	s.WaitVoters(3)

	first := s.Nodes[0]
	token := s.MustRun("token", "add", "site", "--edge", "--read", "*", "--data-dir", first.Dir)
	e := &edgeBench{bench: b, token: filepath.Join(s.Dir, "edge-token")}
	report(t, os.WriteFile(e.token, []byte(token), 0o600))
	edge, stopEdge, _ := e.startEdge(t, first.URL)

	return edge.url, func() {
		stopEdge()
		report(t, endAll(s))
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
