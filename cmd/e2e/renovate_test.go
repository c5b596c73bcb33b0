//go:build long

package e2e

import (
	"net/http"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/upstream/git/gittest"
)

const gitLib = "git.example.test/team/lib"

// gitLibConfig returns the flag for a mirror that reads gitLib from the repository team/lib.git.
func gitLibConfig(s *harness.Company, h *gittest.Host) string {
	return "--config=" + s.Write("git.yaml",
		"private: [{match: git.example.test/*/*, git: 'file://"+h.Dir+"/{path}.git', read: anyone}]")
}

// hostWithReleaseBranch returns a host of gitLib whose highest tag is not on the default branch.
func hostWithReleaseBranch(t *testing.T) *gittest.Host {
	h := gittest.New(t)
	h.Create("team/lib.git",
		gittest.Commit{Files: map[string]string{"go.mod": "module " + gitLib + "\n"}, Tags: []string{"v1.0.0"}},
		gittest.Commit{Tags: []string{"v1.1.0"}},
		gittest.Commit{Tags: []string{"v1.1.1"}})
	h.Git("team/lib.git", nil, "update-ref", "refs/heads/main", "v1.1.0") // the fix is not on main
	return h
}

func TestRenovateSeesAllTagsAndStoresNoZip(t *testing.T) {
	t.Parallel()
	o, h := newBranchOffice(t, "*"), hostWithReleaseBranch(t)

	o.MustStop(o.centre)
	o.centre = o.Start(gitLibConfig(o.Company, h))
	o.connect()
	o.runAtCentre("policy", "apply", o.Write("policy.yaml", "rules: [{deny: "+gitLib+", versions: v1.0.0}]"))

	for agent, p := range map[string]*harness.Process{"Renovate/43.0.0": o.centre, "RenovateBot/39.0.0": o.startEdge()} {
		get := func(file string, status int) string {
			return getWithHeader(t, p.URL+"/"+gitLib+file, "User-Agent", agent, status)
		}
		o.WantContains(get("/@v/list", http.StatusOK), "v1.1.0\nv1.1.1\n")
		o.WantContains(get("/@latest", http.StatusOK), `"v1.1.1"`)
		o.WantContains(get("/@v/v1.1.0.info", http.StatusOK), "2023-11-14T22:13:21Z")
		get("/@v/v1.0.0.info", http.StatusForbidden)

		if blobs := harness.StoredBlobs(t, o.Data); len(blobs) > 0 {
			t.Fatalf("after %s, the centre stores %v; want nothing", agent, blobs)
		}
	}

	// The go command still gets the default branch, and pins what it requests.
	o.WantResponse(o.centre, "/"+gitLib+"/@latest", http.StatusOK, `"v1.1.0"`)
	o.WantStatus(o.centre, "/"+gitLib+"/@v/v1.1.0.info", http.StatusOK)
	o.WantStatus(o.centre, "/cached-only/"+gitLib+"/@v/v1.1.0.zip", http.StatusOK)
}

// Only one node has the repository's clone, so the other two must ask it.
func TestRenovateOnEveryNode(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	s.Source = append(s.Source, gitLibConfig(s, hostWithReleaseBranch(t)))
	s.StartNodes()
	s.WaitVoters(3)

	for _, n := range s.Nodes {
		for file, want := range map[string]string{"/@latest": `"v1.1.1"`, "/@v/v1.1.0.info": "2023-11-14T22:13:21Z"} {
			s.WantContains(getWithHeader(t, n.URL+"/"+gitLib+file, "User-Agent", "Renovate/43.0.0", http.StatusOK),
				want)
		}
	}
	for _, n := range s.Nodes {
		if blobs := harness.StoredBlobs(t, n.Dir); len(blobs) > 0 {
			t.Errorf("%s stores %v; want nothing", n.Name, blobs)
		}
	}
}
