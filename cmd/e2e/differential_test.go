//go:build long

package e2e

import (
	"bytes"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

var (
	differentialFirst = flag.Uint64("differential.first", 1, "the first seed of TestSameAsDirect")
	differentialSeeds = flag.Uint64("differential.seeds", 2, "the number of its seeds")
)

// For each seed, each side runs differentialSteps random go commands. Then a nested module changes
// lifeSteps times, with two commands after each change.
const (
	differentialSteps = 8
	lifeSteps         = 4
)

// intendedDifference lists all intended differences from GOPROXY=direct that the test can meet. It
// returns the one that may apply to a module and a query, or "". Three more need no exception:
//
//   - A moved tag keeps its content. The test moves none.
//   - A project that has pinned a deleted branch or tag still builds. The test begins a new project.
//   - The list of a path that is no module is 404, and not empty. [goClient.run] treats both alike.
func (r *randomRepo) intendedDifference(modulePath, query string) string {
	isModule, isPackage := r.onMain(modulePath)

	switch {
	case slices.Contains(r.deleted[modulePath], query):
		return "a stored version can be downloaded after its tag is deleted"
	case !isModule && !isPackage:
		return "a stored version is @latest if the default branch has neither the module nor such a package"
	}
	return ""
}

// Random go commands have the same result through the mirror as with GOPROXY=direct, while commits and
// tags are pushed, modules are split off and merged back, and branches and tags are deleted.
func TestSameAsDirect(t *testing.T) {
	t.Parallel()
	s, h := harness.NewSite(t), gittest.New(t)
	write := func(name, text string) string {
		name = filepath.Join(s.Dir, name)
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	hosts := []string{"files.example.test", "pages.example.test"}
	config := fmt.Sprintf("private:\n- {match: %s, git: 'file://%s/{path}', read: anyone}\n- {match: %s, read: anyone}\n", hosts[0], h.Dir, hosts[1])
	p, err := harness.StartProcess(s.Bin, s.Dir, filepath.Join(s.Dir, "mirror.log"), append(h.Env(), "HOME="+s.Dir, harness.QuickExit),
		append(s.Flags(), "--config", write("modmirror.yaml", config), "--webhook-secret-file", write("secret", hookSecret)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	// The go command reads pages over https, and repositories from the disk, which is faster.
	write(".gitconfig", fmt.Sprintf("[url \"file://%s/\"]\ninsteadOf = https://%s/\ninsteadOf = https://%s/\n", h.Dir, hosts[0], hosts[1]))
	env := append(h.Env(), "HOME="+s.Dir, "GIT_CONFIG_NOSYSTEM=1", "GIT_ALLOW_PROTOCOL=file", "GOCACHE="+t.TempDir(),
		"GOSUMDB=off", "GOFLAGS=-modcacherw", "GOTOOLCHAIN=local", "GO_TELEMETRY_CHILD=2")
	h.Create("ready", gittest.Commit{Tags: []string{"v1.0.0"}})
	s.WaitStatus(p, "/"+hosts[0]+"/ready/@v/v1.0.0.info", http.StatusOK) // a new node starts its own log first

	for seed := *differentialFirst; seed < *differentialFirst+*differentialSeeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			g := newGitWorld(h, hosts[seed%2], fmt.Sprint("s", seed), rand.New(rand.NewPCG(seed, 0)))
			d := &differential{gitWorld: g, t: t, seed: seed, env: env, mirror: p}

			app := d.newProject()
			for range differentialSteps {
				if g.oneIn(4) {
					d.announce(g.push(), app)
				}
				args, imports := g.command()
				d.compare(app, args, imports)
			}

			life := g.newLife()
			app = d.newProject()
			for range lifeSteps {
				branch, hasDeleted := life.next()
				d.announce(life.repo.root, app)
				if hasDeleted || branch != "" {
					app = d.newProject()
				}

				args, imports := g.commandFor(life.repo, life.path, hasDeleted)
				if branch != "" {
					args = []string{"get", imports + "@" + branch}
				}
				d.compare(app, args, imports)
				d.compare(d.newProject(), strings.Fields(g.pick("get "+life.path, "mod tidy")), life.path)
			}

			if t.Logf("%d commands succeed", d.succeeded); d.succeeded == 0 {
				t.Errorf("both sides only fail, which proves nothing:\n%s", g.story.String())
			}
		})
	}
}

// differential compares the results of go commands for one seed.
type differential struct {
	*gitWorld
	t         *testing.T
	seed      uint64
	env       []string
	mirror    *harness.Process
	succeeded int
}

// twinProjects has the same project for each side.
type twinProjects struct{ direct, mirrored *goClient }

func (d *differential) newProject() *twinProjects {
	d.note("a new project:")
	return &twinProjects{newGoClient(d.t, d.env, "direct"), newGoClient(d.t, d.env, d.mirror.URL)}
}

// announce makes both sides forget what they know of a repository.
func (d *differential) announce(root string, app *twinProjects) {
	announcePush(d.t, d.mirror, root)
	app.direct.cache, app.mirrored.cache = d.t.TempDir(), d.t.TempDir()
}

// compare runs a command on both sides. After an intended difference, it replaces the project.
func (d *differential) compare(app *twinProjects, args []string, imports string) {
	want, why := app.direct.run(args, imports)
	got, whyNot := app.mirrored.run(args, imports)
	d.note("go %s, with an import of %s", strings.Join(args, " "), imports)
	if got == want {
		if strings.HasPrefix(got, "ok") {
			d.succeeded++
		}
		return
	}

	_, query, _ := strings.Cut(args[len(args)-1], "@")
	for _, r := range d.repos {
		for _, modulePath := range r.modules {
			isInvolved := strings.HasPrefix(imports+"/", modulePath+"/") || strings.Contains(got, modulePath+" ")
			if reason := r.intendedDifference(modulePath, query); isInvolved && reason != "" {
				d.t.Logf("go %s differs for %s: %s", strings.Join(args, " "), modulePath, reason)
				*app = *d.newProject()
				return
			}
		}
	}

	d.t.Fatalf("%s\n=== direct:\n%s%s\n=== mirror:\n%s%s\nrepeat: make one PKG=./cmd/e2e TAG=long RUN=TestSameAsDirect "+
		"TEST_FLAGS='-differential.first %d -differential.seeds 1'", d.story.String(), why, want, whyNot, got, d.seed)
}

const hookSecret = "the secret of a webhook in a test"

// announcePush sends the event of a branch, after which the mirror must be up to date at once.
func announcePush(t *testing.T, p *harness.Process, root string) {
	t.Helper()
	event := `{"ref":"refs/heads/main","after":"1","project":{"web_url":"https://` + root + `"}}`
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, p.URL+"/webhook", strings.NewReader(event))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("X-Gitlab-Token", hookSecret)
	resp, err := p.HTTP().Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if text, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
		t.Fatalf("the webhook answers %d %s", resp.StatusCode, text)
	}
}

// goClient is a developer's module and module cache.
type goClient struct {
	t          *testing.T
	env        []string
	dir, cache string
}

func newGoClient(t *testing.T, env []string, proxy string) *goClient {
	c := &goClient{t: t, env: append([]string{"GOPROXY=" + proxy}, env...), dir: t.TempDir(), cache: t.TempDir()}
	c.write("go.mod", "module app.example.test\n\ngo 1.16\n") // without pruning, old go.mod files count
	return c
}

func (c *goClient) write(name, text string) {
	if err := os.WriteFile(filepath.Join(c.dir, name), []byte(text), 0o600); err != nil {
		c.t.Fatal(err)
	}
}

// run runs a go command in a program that imports a package. It returns all that must not depend on
// GOPROXY, and the messages, which may.
func (c *goClient) run(args []string, imports string) (result, messages string) {
	c.write("app.go", fmt.Sprintf("package app\n\nimport _ %q\n", imports))
	cmd := exec.CommandContext(c.t.Context(), "go", args...)
	var stderr bytes.Buffer
	cmd.Dir, cmd.Env, cmd.Stderr = c.dir, append([]string{"GOMODCACHE=" + c.cache}, c.env...), &stderr
	out, err := cmd.Output()
	// The list of a path that is no module is empty with direct, and 404 through the mirror.
	emptyList := slices.Contains(args, "-versions") && len(strings.Fields(string(out))) == 1
	if result = "ok\n" + string(out); err != nil || emptyList {
		result = "failed\n"
	}
	for _, name := range []string{"go.mod", "go.sum"} {
		b, _ := os.ReadFile(filepath.Join(c.dir, name)) // there is no go.sum at first
		result += string(b)
	}
	return result, stderr.String()
}
