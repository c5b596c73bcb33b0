package e2e

import (
	"math/rand/v2"
	"net/http"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
)

// Without a quorum, the remaining node serves all committed versions. It verifies a new version
// and serves it marked as uncommitted. The version is committed when the quorum is back.
func TestNodeServesWithoutQuorum(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	newZip := zipAt(s.AddRandom(rand.New(rand.NewPCG(3, 4)), "example.com/fresh"))
	s.StartNodes()

	goSum, err := s.Download(s.Nodes[0].URL, harness.App)
	if err != nil {
		t.Fatal(err)
	}
	s.WaitInSync()

	lost, survivor := s.Nodes[:2], s.Nodes[2]
	for _, n := range lost {
		n.Kill()
	}

	s.Subtest("committed versions are served", func(t *testing.T) {
		if got, err := s.Download(survivor.URL, harness.App); err != nil || got != goSum {
			t.Errorf("go mod download: got go.sum %q, %v, want %q", got, err, goSum)
		}
	})

	uncommitted, err := http.Get(survivor.URL + newZip)
	if err != nil {
		t.Fatal(err)
	}
	uncommitted.Body.Close()

	s.Subtest("a new version is served as uncommitted", func(t *testing.T) {
		if got := uncommitted.StatusCode; got != http.StatusOK {
			t.Errorf("GET %s = %d, want 200", newZip, got)
		}

		headers := map[string]string{"Modmirror-Committed": "false", "Cache-Control": "no-store", "ETag": ""}
		for name, want := range headers {
			if got := uncommitted.Header.Get(name); got != want {
				t.Errorf("header %s = %q, want %q", name, got, want)
			}
		}
	})

	s.StartNodes(lost...)
	s.WaitVoters(3)
	s.Upstream.Down(true)

	s.Subtest("the new version is committed when the quorum is back", func(*testing.T) {
		for _, n := range s.Nodes {
			s.WaitFor("committed zip at "+n.Name, func() bool {
				resp, err := http.Get(n.URL + newZip)
				if err != nil {
					return false
				}
				resp.Body.Close()

				isCommitted := resp.Header.Get("Modmirror-Committed") == "" && resp.Header.Get("ETag") != ""
				return resp.StatusCode == http.StatusOK && isCommitted
			}, n.Output)
		}
	})
}

func lookupPath(m module.Version) string {
	return "/sumdb/" + harness.DatabaseName + "/lookup/" + m.Path + "@" + m.Version
}
