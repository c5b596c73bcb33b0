//go:build real

package real

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
)

// recommendedPolicy has the advisories rule and the cooldown of docs/policy.md.
const recommendedPolicy = `rules:
  - {advisories: %q, refuse: fixable}
  - {hold: "*", for: 7d, fixes: exempt}
`

// policyProjects are old enough to have vulnerable dependencies. The fifth project is modmirror.
var policyProjects = []string{
	"github.com/gin-gonic/gin@v1.9.1",
	"github.com/go-git/go-git/v5@v5.11.0",
	"github.com/labstack/echo/v4@v4.11.1",
	"github.com/prometheus/client_golang@v1.17.0",
}

// heldBack has the modules that a project cannot upgrade even without a mirror. raft-boltdb imports
// a package that the newest go-metrics lacks, and the newest raft requires that go-metrics.
var heldBack = map[string]string{
	"modmirror": "github.com/hashicorp/go-metrics@patch github.com/hashicorp/raft@patch",
}

// Under the recommended policy, each project works again after following the advice of its refusals.
// It can then upgrade all its dependencies without a refusal. A subtest that fails names a project
// without a way out.
func TestRealProjectsUnderRecommendedPolicy(t *testing.T) {
	bin, feed := os.Getenv("MODMIRROR_REAL_BINARY"), os.Getenv("MODMIRROR_REAL_VULNDB")
	if bin == "" || feed == "" {
		t.Fatal("MODMIRROR_REAL_BINARY or MODMIRROR_REAL_VULNDB is not set: run this test by `make real`")
	}

	dir := t.TempDir()
	data := []string{"--data-dir", filepath.Join(dir, "data")}
	node, err := harness.StartProcess(bin, dir, filepath.Join(dir, "mirror.log"), os.Environ(), data)
	if err != nil {
		t.Fatal(err)
	}
	defer node.Kill()

	// As the manual says, the mirror is warm before it gets the cooldown.
	before := goClient{proxy: node.URL, gopath: t.TempDir()}
	projects := []project{newProject(t, "modmirror", harness.Path("."))}
	for _, name := range policyProjects {
		projects = append(projects, newProject(t, name, before.download(t, name)))
	}
	for _, p := range projects {
		if out, err := before.run(p, "mod tidy"); err != nil {
			t.Fatalf("%s without a policy: %v\n%s", p.name, err, out)
		}
	}

	apply := exec.Command(bin, append([]string{"policy", "apply", "-"}, data...)...)
	apply.Stdin = strings.NewReader(fmt.Sprintf(recommendedPolicy, feed))
	if out, err := apply.CombinedOutput(); err != nil {
		t.Fatalf("policy apply: %v\n%s", err, out)
	}
	poll.WaitFor(t, "the refusal of a vulnerable zip", func() bool {
		return strings.Contains(bodyOf(t, node.URL+"/golang.org/x/net/@v/v0.10.0.zip"), "refused by the rule: advisory")
	})

	after := goClient{proxy: node.URL, gopath: t.TempDir()}
	for _, p := range projects {
		t.Run(p.name, func(t *testing.T) {
			steps := after.followAdvice(t, p)
			t.Logf("works after %d commands", steps)
			if steps == 0 && slices.Contains(policyProjects, p.name) {
				t.Error("the policy has refused nothing, want refusals of vulnerable dependencies")
			}

			upgrade := "get -u ./... " + heldBack[p.name]
			if failure := after.firstFailure(p, []string{upgrade, "list -deps ./..."}); failure != "" {
				t.Errorf("the upgrade fails: %s", failure)
			}
		})
	}
}

// project is a source tree, and a copy of its go.mod that the go command may change.
type project struct{ name, dir, goMod string }

func newProject(t *testing.T, name, dir string) project {
	copies := t.TempDir()
	for _, file := range []string{"go.mod", "go.sum"} {
		text, err := os.ReadFile(filepath.Join(dir, file))
		if err == nil {
			err = os.WriteFile(filepath.Join(copies, file), text, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return project{name: name, dir: dir, goMod: filepath.Join(copies, "go.mod")}
}

// goClient is the go command with a module cache of its own.
type goClient struct{ proxy, gopath string }

func (c goClient) run(p project, args string) (string, error) {
	cmd := exec.Command("go", strings.Fields(args)...)
	cmd.Dir = p.dir
	cmd.Env = append(os.Environ(), "GOPROXY="+c.proxy, "GOPATH="+c.gopath, "GOMODCACHE=", "GOENV=off", "GOWORK=off",
		"GOFLAGS=-modcacherw -buildvcs=false -modfile="+p.goMod, "GOSUMDB=sum.golang.org", "GONOSUMDB=", "GOPRIVATE=",
		"GOTOOLCHAIN=local")
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// download returns a directory with the source of a version.
func (c goClient) download(t *testing.T, version string) string {
	dir := t.TempDir()
	var found struct{ Dir string }
	out, err := c.run(project{dir: dir}, "mod download -json "+version)
	if err == nil {
		err = json.Unmarshal([]byte(out), &found)
	}
	if err == nil {
		err = os.CopyFS(dir, os.DirFS(found.Dir))
	}
	if err != nil {
		t.Fatalf("download %s: %v\n%s", version, err, out)
	}
	return dir
}

var (
	refusedPath   = regexp.MustCompile(`reading http://[^/]+(/\S+): 403 Forbidden`)
	newestAllowed = regexp.MustCompile(`newest allowed version: (v\S+)`)
	excludeAdvice = regexp.MustCompile(`go (mod edit -exclude=\S+)`)
)

// followAdvice changes the project until all commands pass in a row. It returns the number of go
// commands that it needed for the changes.
func (c goClient) followAdvice(t *testing.T, p project) (steps int) {
	const maxRounds = 20
	upgrades := map[string]bool{} // they add up, because "go get" can meet further refusals
	var failure string

	for range maxRounds {
		commands := []string{"mod tidy", "list -m all", "list -deps ./..."}
		if len(upgrades) > 0 {
			commands = slices.Insert(commands, 0, "get "+strings.Join(slices.Sorted(maps.Keys(upgrades)), " "))
			t.Log("go", commands[0])
			steps++
		}
		if failure = c.firstFailure(p, commands); failure == "" {
			return steps
		}

		refused := map[string]bool{}
		for _, match := range refusedPath.FindAllStringSubmatch(failure, -1) {
			refused[match[1]] = true
		}
		if len(refused) == 0 {
			break
		}

		for path := range refused {
			req, _ := artifact.ParseRequest(path)
			text := bodyOf(t, c.proxy+path)
			t.Logf("%s: %.200q", path, text)

			if advice := excludeAdvice.FindStringSubmatch(text); advice != nil {
				t.Log("go", advice[1], c.firstFailure(p, advice[1:]))
				steps++
			} else if advice := newestAllowed.FindStringSubmatch(text); advice != nil {
				upgrades[req.Module.Path+"@"+advice[1]] = true
			}
		}
	}

	t.Fatalf("%s has no way out: %s", p.name, failure)
	return steps
}

// firstFailure returns the output of the first command that fails, or "".
func (c goClient) firstFailure(p project, commands []string) string {
	for _, args := range commands {
		if out, err := c.run(p, args); err != nil {
			return fmt.Sprintf("go %s: %v\n%s", args, err, out)
		}
	}
	return ""
}

func bodyOf(t *testing.T, url string) string {
	resp, err := http.Get(url)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}
