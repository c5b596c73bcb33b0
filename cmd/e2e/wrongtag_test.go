//go:build long

package e2e

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

// waitRefusalByCachedTag waits for a 403 with the removal's reason. Only the guard gives that, and it
// has then cached the tag's commit.
func waitRefusalByCachedTag(s *harness.Company, p *harness.Process, path string) {
	s.T.Helper()
	var status int
	var body string
	s.WaitFor("the refusal of "+path, func() bool {
		status, body = s.Get(p, path)
		return status == http.StatusForbidden && strings.Contains(body, "a secret")
	}, func() string { return fmt.Sprintf("got %d %q", status, body) })
}

func TestWrongTagsAreTakenBackAtAnEdge(t *testing.T) {
	t.Parallel()
	o, h := newBranchOffice(t, "*"), hostWithReleaseBranch(t)
	o.MustStop(o.centre)
	o.centre = o.Start(gitLibConfig(o.Company, h), "--list-ttl=100ms")
	o.connect()
	edge := o.startEdge("--list-ttl=100ms")

	const at = "/" + gitLib + "/@v/"
	tag := func(args ...string) { h.Git("team/lib.git", nil, append([]string{"tag"}, args...)...) }
	waitHighest := func(want string) {
		for _, p := range []*harness.Process{o.centre, edge} {
			var list string
			o.WaitFor("the highest version", func() bool {
				_, list = o.Get(p, at+"list")
				return strings.HasSuffix(list, want+"\n")
			}, func() string { return fmt.Sprintf("got %q, want %s", list, want) })
		}
	}

	o.Subtest("a mistyped version", func(*testing.T) {
		tag("v1.90.0", "main")
		o.WantStatus(edge, at+"v1.90.0.mod", http.StatusOK)
		o.WantStatus(edge, at+"v1.90.0.zip", http.StatusOK)
		waitHighest("v1.90.0")

		tag("--delete", "v1.90.0")
		tag("v1.9.0", "main")
		waitHighest("v1.9.0")
		o.WantStatus(o.centre, at+"v1.9.0.zip", http.StatusOK)
		o.WantResponse(o.centre, "/modules/"+gitLib+"?format=json", http.StatusOK, `"latest": "v1.9.0"`)
		o.WantStatus(edge, at+"v1.90.0.zip", http.StatusOK)
	})

	o.Subtest("a nested module that is merged back", func(*testing.T) {
		const util = "/git.example.test/team/mono/util/"
		h.Create("team/mono.git", gittest.Commit{Tags: []string{"util/v0.1.0"},
			Files: map[string]string{"util/go.mod": "module " + strings.Trim(util, "/"), "util/a.go": ""}})
		for _, file := range []string{"@v/v0.1.0.mod", "@v/v0.1.0.zip", "@v/list"} {
			o.WantStatus(edge, util+file, http.StatusOK)
		}

		h.Git("team/mono.git", strings.NewReader("commit refs/heads/main\ncommitter a <a@example.com> 1800000000 +0000\n"+
			"data 0\nfrom refs/heads/main^0\nD util/go.mod\n"), "fast-import", "--quiet")
		h.Git("team/mono.git", nil, "tag", "--delete", "util/v0.1.0")
		o.WaitStatus(o.centre, util+"@latest", http.StatusNotFound)

		// No client has made the edge ask, so only its briefing can tell it.
		o.WaitStatus(edge, "/cached-only"+util+"@latest", http.StatusNotFound)

		// The edge and its primary each keep the earlier list for --list-ttl.
		var list string
		o.WaitFor("an empty list", func() bool {
			list = o.WantStatus(edge, util+"@v/list", http.StatusOK)
			return list == ""
		}, func() string { return fmt.Sprintf("got %q", list) })
		o.WantStatus(edge, util+"@v/v0.1.0.zip", http.StatusOK)
	})

	o.WantStatus(o.centre, at+"v1.0.0.zip", http.StatusOK)
	o.runAtCentre("remove", gitLib+"@v1.0.0", "--reason", "a secret")
	correct := func(version string) {
		tag(version, "v1.0.0")
		waitRefusalByCachedTag(o.Company, edge, at+version+".zip")
		tag("--force", version, "main")
	}

	o.Subtest("a tag that leaves a removed commit is served", func(*testing.T) {
		correct("v1.9.1")
		o.WaitStatus(edge, at+"v1.9.1.zip", http.StatusOK)
	})
	o.Subtest("a tag that leaves a removed commit is listed", func(*testing.T) {
		correct("v1.9.2")
		waitHighest("v1.9.2")
	})
}

// Each node takes a turn, because only one of them keeps the clone. The cached refs lack each new tag.
func TestTagOfARemovedCommitIsTakenBackInACluster(t *testing.T) {
	t.Parallel()
	s, h := harness.NewCompany(t, 3), hostWithReleaseBranch(t)
	s.Source = append(s.Source, gitLibConfig(s, h))
	s.StartNodes()

	const at = "/" + gitLib + "/@v/"
	first := s.Nodes[0]
	s.WaitStatus(first.Process, at+"v1.0.0.zip", http.StatusOK)
	s.WaitInSync()
	s.MustRun("remove", gitLib+"@v1.0.0", "--reason", "a secret", "--peer", first.Peer, "--cluster-token-file", s.Token)
	for _, n := range s.Nodes {
		s.WaitStatus(n.Process, at+"v1.0.0.zip", http.StatusForbidden)
	}

	for i, n := range s.Nodes {
		version := fmt.Sprintf("v1.9.%d", i)
		s.WantStatus(n.Process, at+version+".zip", http.StatusNotFound)

		h.Git("team/lib.git", nil, "tag", version, "v1.0.0")
		s.WantResponse(n.Process, at+version+".zip", http.StatusForbidden, "removed")
		waitRefusalByCachedTag(s, n.Process, at+version+".info")

		h.Git("team/lib.git", nil, "tag", "--force", version, "main")
		s.WaitStatus(n.Process, at+version+".info", http.StatusOK)
		s.WantStatus(n.Process, at+version+".zip", http.StatusOK)
	}
}

func TestOnlyTheGoCommandAtAnEdgeTestsSigning(t *testing.T) {
	t.Parallel()
	o, h := newBranchOffice(t, "*"), hostWithReleaseBranch(t)
	o.MustStop(o.centre)
	o.centre = o.Start(gitLibConfig(o.Company, h), o.KeyFlag())
	o.connect()
	o.WaitTreeSize(o.centre)
	edge := o.startEdge("--list-ttl=100ms")

	const at = "/" + gitLib + "/@v/"
	o.WantStatus(edge, at+"v1.0.0.zip", http.StatusOK)
	for _, path := range []string{at + "list", "/" + gitLib + "/@latest", at + "v1.1.1.info"} {
		o.WantContains(getWithHeader(t, edge.URL+path, "User-Agent", "Renovate/44.0.0", http.StatusOK), "v1.1.1")
	}
	o.WantStatus(o.centre, "/cached-only"+at+"v1.1.1.zip", http.StatusNotFound)

	var body string
	o.WaitFor("the signed record of the newest tag", func() bool {
		getWithHeader(t, edge.URL+at+"list", "User-Agent", "GoCommand/1", http.StatusOK)
		var status int
		status, body = o.Get(o.centre, "/cached-only"+harness.CompanyDB+"/lookup/"+gitLib+"@v1.1.1")
		return status == http.StatusOK
	}, func() string { return body })
}

func TestCurlRecipeKeepsExportIgnoredFiles(t *testing.T) {
	t.Parallel()
	const first = "out=$(mktemp -d)\n"
	_, recipe, _ := strings.Cut(harness.ReadFile(t, harness.Path("docs", "publish.md")), first)
	recipe, _, ok := strings.Cut(recipe, " | zip ")
	if !ok {
		t.Fatal("publish.md has no recipe that packs a zip")
	}

	h := gittest.New(t)
	h.Create("sdk", gittest.Commit{Files: map[string]string{".gitattributes": "*.sql export-ignore", "db/a.sql": ""}})
	h.Git("", nil, "clone", "sdk", "checkout")

	for dir, file := range map[string]string{".": "db/a.sql", "db": "a.sql"} {
		cmd := exec.CommandContext(t.Context(), "sh", "-ec", "touch untracked\n"+first+recipe+")")
		cmd.Dir = filepath.Join(h.Dir, "checkout", dir)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "TMPDIR=" + t.TempDir()}

		out, err := cmd.CombinedOutput()
		want := "sdk.example.com/billing@v1.4.0/" + file
		if err != nil || !strings.Contains(string(out), want) || strings.Contains(string(out), "untracked") {
			t.Errorf("in %s, the recipe packs %q, %v, want %s and no untracked file", dir, out, err, want)
		}
	}
}
