//go:build clients && linux

package clients

import (
	"fmt"
	"maps"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

// The forge's repository has a second module, so that the denied library fails no go get.
var appFiles = map[string]string{
	"go.mod": "module app\n\ngo 1.21\n\ntoolchain go1.21.1\n\nrequire (\n\t" +
		privateLib + " v1.0.0\n\t" + publicLib + " v1.0.0\n\t" + pinnedLib + " " + pinnedVersion + "\n)\n",
	"go.sum":     "\n",
	"app.go":     fmt.Sprintf("package app\n\nimport _ %q\nimport _ %q\n", privateLib, publicLib),
	"old/go.mod": "module old\n\nrequire " + deniedLib + " v1.0.0\n",
}

// proposals maps the title of each expected pull request to a part of its go.sum.
var proposals = map[string]string{
	"Update module " + privateLib + " to v1.9.0": privateLib + " v1.9.0 h1:",
	"Update module " + publicLib + " to v1.1.0":  publicLib + " v1.1.0 h1:",
	"Update go toolchain directive to v1.21.2":   "",
}

func TestRenovateRecipe(t *testing.T) {
	inCompany(t, func(c *company) {
		c.announceOnGitHub()
		c.git.Create("team/app.git", gittest.Commit{Files: appFiles})
		f := startForge(t, filepath.Join(c.git.Dir, "team/app.git"))

		opened := c.Subtest("it proposes what the mirror serves", func(t *testing.T) {
			log := c.wantProposals(f, 0)

			for title, branch := range f.openPulls() {
				c.WantContains(c.git.Git("team/app.git", nil, "show", branch+":go.sum"), proposals[title])
			}
			if len(c.outside.requestsWith("pinned/commits")) == 0 {
				t.Errorf("Renovate has not seen the commit that the cooldown refuses:\n%s", log)
			}
		})
		if !opened {
			return
		}

		c.Subtest("the upstream is down", func(t *testing.T) {
			c.Upstream.Down(true)
			defer c.Upstream.Down(false)
			c.wantProposals(f, 0)
		})

		c.Subtest("the token is rejected", func(t *testing.T) {
			c.MustRun("token", "revoke", "ci", "--data-dir", c.Data)
			c.WantContains(c.wantProposals(f, 1), "401 (Unauthorized)")
		})

		c.Subtest("the mirror is down", func(t *testing.T) {
			c.mirror.Kill()
			c.WantContains(c.wantProposals(f, 1), "ECONNREFUSED")
		})
	})
}

// announceOnGitHub publishes an old release of Go, and a release and a commit in their cooldown.
func (c *company) announceOnGitHub() {
	const history = "raw.githubusercontent.com/golang/website/HEAD/internal/history/release.go"
	c.outside.hosts.HandleFunc(history, func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintln(w, "var Releases = []*Release{")
		for patch, days := range []int{90, 60, 30, 7} {
			date := time.Now().UTC().AddDate(0, 0, -days).Format("2006, 1, 2")
			fmt.Fprintf(w, "\t{\n\t\tDate: Date{%s}, Version: Version{1, 21, %d},\n\t},\n", date, patch)
		}
		fmt.Fprintln(w, "}")
	})

	const commits = "api.github.com/repos/acme/pinned/commits"
	c.outside.hosts.HandleFunc(commits, func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `[{"sha": %q}]`, strings.Repeat("b", 40))
	})
}

// renovateJob returns the manual's job, on a new runner.
func (c *company) renovateJob(f *forge) *exec.Cmd {
	m := c.newMachine("MIRROR_TOKEN="+c.token, "LOG_LEVEL=debug", "LOG_FORMAT=json",
		"NODE_COMPILE_CACHE="+filepath.Join(c.Dir, "node"))
	m.write("config.js", fmt.Sprintf(`module.exports = {platform: "gitea", endpoint: %q, token: "forge-token",
		repositories: ["team/app"], onboarding: false, requireConfig: "optional", prHourlyLimit: 0};`, f.url))

	return m.shell(recipeIn(c.T, "scanners-and-bots.md", "module.exports"))
}

// wantProposals runs the manual's job on a new runner, and returns its log. Afterwards, exactly the
// pull requests of proposals must be open.
func (c *company) wantProposals(f *forge, exitCode int) string {
	c.T.Helper()
	job := c.renovateJob(f)
	log, err := job.CombinedOutput()

	got, want := slices.Sorted(maps.Keys(f.openPulls())), slices.Sorted(maps.Keys(proposals))
	hasFinished := strings.Contains(string(log), "Repository finished")
	if !hasFinished || job.ProcessState.ExitCode() != exitCode || !slices.Equal(got, want) {
		c.T.Fatalf("got %v and the pull requests %q, want exit code %d and %q\n%s", err, got, exitCode, want, log)
	}
	return string(log)
}

// The update of one vulnerable module needs the zip of the other, which is refused. So only a pull
// request with both fixes gets a go.sum.
func TestRenovateFixesTwoVulnerableModules(t *testing.T) {
	inCompany(t, func(c *company) {
		c.announceOnGitHub()
		c.refuseFirstVersions(privateLib, publicLib)

		for _, tt := range []struct {
			name, config         string
			wantPulls, wantFixed int
		}{
			{"separate", "{}", 2, 0},
			{"grouped", recipeIn(t, "scanners-and-bots.md", "groupName"), 1, 1},
		} {
			c.Subtest(tt.name, func(t *testing.T) {
				repo := "team/" + tt.name + ".git"
				c.git.Create(repo, gittest.Commit{Files: map[string]string{
					"go.mod": fmt.Sprintf("module app\n\ngo 1.21\n\nrequire (\n\t%s v1.0.0\n\t%s v1.0.0\n)\n",
						privateLib, publicLib),
					"go.sum":        "\n",
					"app.go":        appFiles["app.go"],
					"renovate.json": tt.config,
				}})
				f := startForge(t, filepath.Join(c.git.Dir, repo))

				log, err := c.renovateJob(f).CombinedOutput()

				pulls, fixed := f.openPulls(), 0
				for _, branch := range pulls {
					if strings.Contains(c.git.Git(repo, nil, "show", branch+":go.sum"), " h1:") {
						fixed++
					}
				}
				if err != nil || len(pulls) != tt.wantPulls || fixed != tt.wantFixed {
					t.Errorf("got %v and the pull requests %q, %d with a go.sum; want %d, %d with a go.sum\n%s",
						err, pulls, fixed, tt.wantPulls, tt.wantFixed, log)
				}
			})
		}
	})
}

// refuseFirstVersions applies the recommended policy, with an advisory that v1.1.0 of each module fixes.
func (c *company) refuseFirstVersions(paths ...string) {
	var advisories []string
	for i, path := range paths {
		advisories = append(advisories, fmt.Sprintf(`{"id": "TEST-%d", "modified": "2026-01-01T00:00:00Z",
			"affected": [{"package": {"ecosystem": "Go", "name": %q},
			"ranges": [{"type": "SEMVER", "events": [{"introduced": "0"}, {"fixed": "1.1.0"}]}]}]}`, i, path))
	}
	feed := c.Write("feed.json", "["+strings.Join(advisories, ",")+"]")
	policy := fmt.Sprintf("rules: [{advisories: %s, refuse: fixable}]", feed)
	c.MustRun("policy", "apply", c.Write("policy.yaml", policy), "--data-dir", c.Data)

	for _, path := range paths {
		c.WaitStatus(harness.CompanyLogin(c.mirror, c.token), "/"+path+"/@v/v1.0.0.zip", http.StatusForbidden)
	}
}
