//go:build long

package e2e

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/upstream/git/gittest"
)

var (
	outageFirst = flag.Uint64("outage.first", 1, "the first seed of TestCommandsRepeatInOutage")
	outageSeeds = flag.Uint64("outage.seeds", 2, "the number of its seeds")
)

const (
	// outageCommands is the number of working commands for each seed. More would store so much that
	// they hide each other's faults.
	outageCommands = 10
	outageGitHost  = "git.example.test"
	outageTools    = 3
)

// A random go command that has worked gives the same result without the sources, with an empty module
// cache, on another node, after a restart. The first seed runs without retries, and the others with the
// default --retry-for.
func TestCommandsRepeatInOutage(t *testing.T) {
	t.Parallel()
	for seed := *outageFirst; seed < *outageFirst+*outageSeeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			w := newOutageWorld(t, seed)
			var worked []outageCommand
			for tries := 0; len(worked) < outageCommands; tries++ {
				c := w.command()
				var err error
				if c.want, err = w.run(w.Nodes[0], c); err == nil {
					worked = append(worked, c)
				} else if tries > 10*outageCommands {
					t.Fatalf("too few commands work with the sources: %v", err)
				}
			}

			w.waitUpdatesStored(worked)
			w.restartWithoutSources()
			for _, c := range worked {
				t.Log("go", c.args)
				if got, err := w.run(w.Nodes[1], c); err != nil {
					t.Error(err)
				} else if got != c.want {
					t.Errorf("go %s in the outage:\n%s\nbefore:\n%s", c.args, got, c.want)
				}
			}
		})
	}
}

// outageWorld is a cluster with the public modules and the checkout of a randomProject, and the
// repositories of a gitWorld.
type outageWorld struct {
	*randomProject
	git *gitWorld
}

type outageCommand struct {
	dir, args string
	imports   string // a package for the module in dir to import, if any
	want      string
}

func newOutageWorld(t *testing.T, seed uint64) *outageWorld {
	random, host := rand.New(rand.NewPCG(seed, 0)), gittest.New(t)
	w := &outageWorld{
		randomProject: &randomProject{airGap: airGap{harness.NewCompany(t, 3)}, rand: random, cache: goCache(t)},
		git:           newGitWorld(host, outageGitHost, "team", random),
	}

	w.publish()
	w.create(seed%2 == 0)
	w.write("empty/go.mod", "module corp.test/empty\ngo 1.24.0\n")
	for i := range outageTools {
		w.publishTool(fmt.Sprint("ex.test/t", i), true)
	}
	for _, nested := range []string{"ex.test/t0/v2@v2.0.0", "ex.test/t1/cmd@v0.1.0"} {
		path, _, _ := strings.Cut(nested, "@")
		w.Add(nested + "\n-- go.mod --\nmodule " + path + "\n-- cmd/x/x.go --\npackage main\nfunc main() {}\n")
	}

	// Prefetch would hide what the commands miss.
	config := fmt.Sprintf("private: [{match: %s, git: 'file://%s/{path}', read: anyone}]", outageGitHost, host.Dir)
	for _, n := range w.Nodes {
		n.Extra = []string{"--no-look-ahead", "--config", w.Write("git.yaml", config)}
		if seed > 1 {
			n.Extra = append(n.Extra, "--retry-for", retry.DefaultWindow.String())
		}
	}
	w.Source = []string{"--upstream", w.Upstream.URL(),
		"--sumdb", w.DB.Key() + " " + w.Upstream.URL() + "/sumdb/" + harness.DatabaseName}
	w.StartNodes()
	w.WaitVoters(len(w.Nodes))
	return w
}

// shownUpdate matches a module and its update in the output of "go list -m -u".
var shownUpdate = regexp.MustCompile(`(\S+) v\S+ (?:\(retracted\) )?\[(v\S+)\]`)

// waitUpdatesStored waits until the first node has the go.mod of each update that was shown. It stores
// them in the background, one in ten seconds, and an outage hides those that are still waiting.
func (w *outageWorld) waitUpdatesStored(commands []outageCommand) {
	for _, c := range commands {
		for _, update := range shownUpdate.FindAllStringSubmatch(c.want, -1) {
			path := fmt.Sprintf("/cached-only/%s/@v/%s.mod", update[1], update[2])
			poll.WaitWithin(w.T, 5*time.Minute, path, func() bool {
				status, _ := w.Site.Get(w.Nodes[0].Process, path)
				return status == http.StatusOK
			})
		}
	}
}

func (w *outageWorld) restartWithoutSources() {
	w.WaitInSync()
	w.Upstream.Down(true)
	if err := os.RemoveAll(w.git.host.Dir); err != nil {
		w.T.Fatal(err)
	}

	for _, n := range w.Nodes {
		w.MustStop(n.Process)
	}
	w.StartNodes(w.Nodes[1:]...)
}

// command returns a command with any form of query (go.dev/ref/mod#version-queries).
func (w *outageWorld) command() outageCommand {
	query := "@" + w.pick("latest", "upgrade", "patch", "none", "v1", "v1.1", "v2", "<v1.2.0", "<=v1.1.0", ">v1.0.0",
		">=v1.1", "v1.1.0", "v2.0.0", toolCommit, "abcdef0", "0123456", "main", "main")
	tool := w.pick("ex.test/t0", "ex.test/t1", "ex.test/t2", "ex.test/t0/v2")
	library := fmt.Sprint("ex.test/l", w.rand.IntN(randomLibraries))

	switch w.rand.IntN(3) {
	case 0:
		return outageCommand{dir: w.pick("src/a", "src/b"), args: w.pick("get -u ./...", "get -u=patch -t ./...",
			"get -u tool", "get "+library+query, "get "+library+"/cmd/x"+query, "mod tidy", "mod download", "mod graph",
			"list -m all", "list -m -u all", "list -m -u -retracted all", "list -deps -test ./...", "work sync")}
	case 1:
		return outageCommand{dir: "empty", args: w.pick("install -n -a "+tool+w.pick("/cmd/x", "/cmd/...", "/..."),
			"get -tool "+tool+"/cmd/x", "get "+tool+w.pick("", "/lib", "/..."), "mod download -json "+tool,
			"list -m "+tool) + query}
	}

	args, imports := w.git.command()
	if w.git.oneIn(4) {
		args = []string{"get", imports + query}
	}
	return outageCommand{dir: "empty", args: strings.Join(args, " "), imports: imports}
}

// run runs a command in a copy of the checkout, and returns its output and the module's files.
func (w *outageWorld) run(n *harness.Node, c outageCommand) (result string, _ error) {
	root := w.T.TempDir()
	for _, dir := range []string{"src", "local", "outside", "empty"} {
		err := os.CopyFS(filepath.Join(root, dir), os.DirFS(w.file(dir)))
		if err != nil && !os.IsNotExist(err) { // only a workspace has "outside"
			w.T.Fatal(err)
		}
	}

	dir := filepath.Join(root, c.dir)
	if c.imports != "" {
		code := fmt.Appendf(nil, "package a\nimport _ %q\n", c.imports)
		if err := os.WriteFile(filepath.Join(dir, "a.go"), code, 0o600); err != nil {
			w.T.Fatal(err)
		}
	}

	var stderr strings.Builder
	cmd := exec.CommandContext(w.T.Context(), "go", strings.Fields(c.args)...)
	cmd.Dir, cmd.Stderr = dir, &stderr
	cmd.Env = append(w.Site.Env(), "GOPROXY="+n.URL, "GOSUMDB="+w.DB.Key(), "GONOSUMDB="+outageGitHost, "GOENV=off",
		"GOPATH="+filepath.Join(root, "go"), "GOCACHE="+w.cache, "GOFLAGS=-modcacherw", "GOTOOLCHAIN=local", "CGO_ENABLED=0")
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("go %s: %v\n%.2000s", c.args, err, &stderr)
	}

	result = strings.ReplaceAll(string(out), root, "")
	if strings.HasPrefix(c.args, "install") {
		built := builtVersion.FindAllString(stderr.String(), -1)
		result = fmt.Sprintln(slices.Compact(slices.Sorted(slices.Values(built))))
	}
	for _, name := range []string{"go.mod", "go.sum"} {
		b, _ := os.ReadFile(filepath.Join(dir, name)) // there may be no go.sum
		result += string(b)
	}
	return result, nil
}
