//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/upstream/git/gittest"
)

func TestPrivateCheckReportsMovedTag(t *testing.T) {
	t.Parallel()
	g, h := newAirGap(t), hostWithReleaseBranch(t)
	config := gitLibConfig(g.Company, h)
	check := func() string { return g.wantExit(0, "private", "check", gitLib, config, "--data-dir", g.Data) }

	g.WantStatus(g.Start(config), "/"+gitLib+"/@v/v1.0.0.info", http.StatusOK)
	g.WantContains(check(), "no conflict with")

	h.Git("team/lib.git", nil, "tag", "--force", "v1.0.0", "v1.1.0")
	g.WantContains(check(), "v1.0.0 was moved from", "require that one")
}

func TestPrivateCheckFailsIfLatestVersionHasNoValidZip(t *testing.T) {
	t.Parallel()
	g, h := newAirGap(t), gittest.New(t)
	files := map[string]string{"go.mod": "module " + gitLib + "\n", "a.txt": "a", "A.txt": "A"}
	h.Create("team/lib.git", gittest.Commit{Files: files, Tags: []string{"v1.0.0"}})

	report := g.wantExit(1, "private", "check", gitLib, gitLibConfig(g.Company, h))
	g.WantContains(report, "A.txt", "clients cannot get "+gitLib+"@v1.0.0")
}

func TestPrivateCheckFailsIfNodeDoesNotListStoredVersions(t *testing.T) {
	t.Parallel()
	g, h := newAirGap(t), hostWithReleaseBranch(t)
	config := gitLibConfig(g.Company, h)
	g.Start(config)

	// The node keeps running, but the command cannot call it without this file.
	if err := os.Remove(filepath.Join(g.Data, "cluster-token")); err != nil {
		t.Fatal(err)
	}

	report := g.wantExit(1, "private", "check", gitLib, config, "--data-dir", g.Data)
	g.WantContains(report, "with a tag", "cannot be compared with the stored versions")
}

func TestPrivateCheckWorksBeforeClusterIsFormed(t *testing.T) {
	t.Parallel()
	g, h := newAirGap(t), hostWithReleaseBranch(t)
	config, node := gitLibConfig(g.Company, h), g.AddNode()
	g.AddNode()
	g.AddNode()
	node.Extra = []string{config}
	g.Launch(node)

	check := []string{"private", "check", gitLib, config, "--data-dir", node.Dir}
	poll.WaitFor(t, "the node to look for the other nodes", func() bool {
		report, _ := g.RunWithExitCode(check...)
		return strings.Contains(report, "has no cluster yet")
	})
	g.WantContains(g.wantExit(0, check...), "not compared", "clients can get the module")
}

func TestPrivateCheckSaysWhetherOldProxyHasModule(t *testing.T) {
	t.Parallel()
	g, h := newAirGap(t), hostWithReleaseBranch(t)
	config := g.Write("old.yaml", fmt.Sprintf(
		"private: [{match: git.example.test/*/*, git: 'file://%s/{path}.git', old-proxy: {url: %q}}]", h.Dir, g.Vault.URL()))
	check := func(code int) string { return g.wantExit(code, "private", "check", gitLib, "--config", config) }

	g.WantContains(check(0), "the old proxy lists no version", "not compared")

	g.Vault.Add(harness.CompanyArchive(gitLib))
	g.WantContains(check(0), "the old proxy has the module, with 1 version")

	// The old proxy does not hide the loss of the repository.
	if err := os.Rename(filepath.Join(h.Dir, "team/lib.git"), filepath.Join(h.Dir, "team/other.git")); err != nil {
		t.Fatal(err)
	}
	report := check(1)
	g.WantContains(report, "the old proxy has the module", "cannot be read from git", "no such repository")
	if strings.Contains(report, "clients can get the module") {
		t.Errorf("the check gives an all-clear without the repository:\n%s", report)
	}
}
