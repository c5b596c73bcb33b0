//go:build long

package e2e

import (
	"net/http"
	"path/filepath"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// A follower that obeys erases what its centre removes, and its operator cannot overrule the centre.
func TestObeyingSiteRefusesOwnRules(t *testing.T) {
	t.Parallel()
	s := harness.PolicySite{Cluster: harness.NewCluster(t, 0)}
	publishVersion(s, "v1.0.0", "")
	const lib, zip = "example.com/lib@v1.0.0", policyLib + "v1.0.0.zip"
	centre := s.Start()
	s.WantStatus(centre, zip, http.StatusOK)
	token := s.Write("edge-token", s.MustRun("token", "add", "spare", "--edge", "--data-dir", s.Data))
	dir := filepath.Join(s.Dir, "spare")
	site, err := harness.StartProcess(s.Bin, s.Dir, dir+".log", s.Env(), []string{"--data-dir", dir, "--drain-delay", "0s",
		"--sumdb", s.DB.Key(), "--follow", centre.URL, "--obey", "--edge-token-file", token})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(site.Kill)
	s.WaitStatus(site, zip, http.StatusOK)
	harness.SomeBlob(t, dir)

	s.MustRun("remove", lib, "--reason", "leak", "--data-dir", s.Data)
	s.WaitStatus(site, zip, http.StatusForbidden)
	s.WaitFor("the erasure at the site", func() bool { return len(harness.StoredBlobs(t, dir)) == 0 }, site.Output)
	wantFailure(s.Cluster.Site, "undo the removal there", "remove", lib, "--undo", "--reason", "mine", "--data-dir", dir)
	wantFailure(s.Cluster.Site, "enforces the policy of its primary mirror",
		"policy", "apply", s.Write("policy.yaml", "rules: []"), "--data-dir", dir)
	bundle := filepath.Join(s.Dir, "rules.tar")
	key := s.Write("exporter.key", s.MustRun("signing-key", "--data-dir", s.Data))
	s.MustRun("export", bundle, "--with-rules", "--data-dir", s.Data)
	wantFailure(s.Cluster.Site, "without --with-rules", "import", bundle, "--exporter-key", key, "--data-dir", dir)
	s.WantContains(s.MustRun("cluster", "audit", "--data-dir", dir), "the centre", lib+": leak")

	s.MustRun("remove", lib, "--undo", "--reason", "false alarm", "--data-dir", s.Data)
	s.WantStatus(centre, zip, http.StatusOK)
	s.WaitStatus(site, zip, http.StatusOK)
}
