//go:build long

package e2e

import (
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"filippo.io/age"
	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
)

// A backup has all committed changes, or it needs --allow-stale.
func TestBackupIsCurrentOrRefused(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 3)
	s.StartNodes()
	s.WaitVoters(3)
	lead := s.WaitLeader()
	followers := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *harness.Node) bool { return n == lead })
	behind, dest := followers[0], filepath.Join(s.Dir, "backup")
	if rep := backUp(s.PolicySite.Cluster.Site, dest, s.ArgsFor(behind, "--allow-stale")...); rep.Stale != "" || rep.Fallback != "" {
		t.Errorf("backup of a healthy follower: %+v", rep)
	}

	s.MustStop(behind.Process)
	s.WantStatus(lead.Process, harness.ArtifactPath(s.AddPublic("missed"), artifact.Zip), http.StatusOK)
	wantFailure(s.PolicySite.Cluster.Site, "is stopped, and the other voters", "backup", dest, "--data-dir", behind.Dir)
	s.WantContains(s.MustRun("backup", dest, "--data-dir", behind.Dir, "--allow-stale"), "! this backup may be stale", "has this node's state")

	// The leader cannot reach the address that the node advertises, so it gets no entries.
	moved, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	behind.Via, behind.Peer, behind.Extra = behind.Peer, moved, []string{"--advertise", behind.Peer}
	s.Launch(behind) // it does not become ready
	s.WaitFor("answer of "+behind.Name, func() bool {
		_, err := (&client.Client{Peer: behind.Peer, TokenFile: s.Token}).View(t.Context())
		return err == nil
	}, behind.Output)
	rep := backUp(s.PolicySite.Cluster.Site, dest, s.ArgsFor(behind)...)
	if rep.Stale != "" || rep.Fallback == "" || rep.Manifest.Point.Manifests != 1 {
		t.Errorf("backup of a node that is cut off: %+v, want the catalog of another node", rep)
	}

	lead.Kill()
	followers[1].Kill()
	id, err := age.GenerateHybridIdentity()
	if err != nil {
		t.Fatal(err)
	}
	refused := filepath.Join(s.Dir, "refused")
	var all sync.WaitGroup
	for _, form := range [][]string{{dest}, {refused + ".tar"}, {"-"}, {refused, "--recipient", id.Recipient().String()}} {
		all.Go(func() {
			wantFailure(s.PolicySite.Cluster.Site, "--allow-stale", s.ArgsFor(behind, append([]string{"backup"}, form...)...)...)
		})
	}
	all.Wait()
	if left, _ := filepath.Glob(refused + "*"); len(left) > 0 {
		t.Errorf("refused backups wrote %q", left)
	}
	if rep := backUp(s.PolicySite.Cluster.Site, refused, s.ArgsFor(behind, "--allow-stale")...); rep.Stale == "" || rep.Manifest.Point.Manifests != 0 {
		t.Errorf("backup without a quorum: %+v", rep)
	}

	// A restored directory is a cluster of one node.
	s.MustRun(restoreArgs(s.PolicySite.Cluster.Site, dest, s.Data)...)
	s.MustRun("backup", filepath.Join(s.Dir, "restored.tar"), "--data-dir", s.Data)
}

// restore --check verifies versions that the restored mirror would refuse to a client.
func TestDrillOfRefusedVersions(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 1)
	n := s.Nodes[0]
	n.Extra = []string{"--bootstrap-expect=1", "--require-login", "--no-look-ahead", s.KeyFlag(), s.PrivateFlag()}
	s.StartNodes()
	s.WaitView(n, "the newest feature level", func(v cluster.View) bool { return v.Level.Now == catalog.NewestLevel })
	s.Data = n.Dir
	client := harness.CompanyLogin(n.Process, s.AddReadToken("dev", harness.CompanyHost))
	removed, held := s.AddPublic("removed"), s.AddPublic("held")
	for _, m := range []module.Version{s.AddPublic("denied"), s.AddPublic("malicious"), s.AddPrivate("secret"), removed} {
		s.WantStatus(client, harness.ArtifactPath(m, artifact.Info), http.StatusOK)
		s.WantStatus(client, harness.ArtifactPath(m, artifact.Zip), http.StatusOK)
	}
	s.WantStatus(client, harness.ArtifactPath(held, artifact.Info), http.StatusOK)
	s.MustRun(s.ArgsFor(n, "remove", removed.String(), "--reason", "licence")...)
	advisories := s.Write("osv.json", `[{"id":"MAL-2030-1","affected":[{"package":{"ecosystem":"Go","name":"example.com/malicious"},"versions":["1.0.0"]}]}]`)
	rules := "rules: [{deny: example.com/denied}, {deny: " + harness.CompanyHost + "}, {hold: '*', for: 7d}, {advisories: " + advisories + "}]"
	s.MustRun(s.ArgsFor(n, "policy", "apply", s.Write("policy.yaml", rules))...)
	dest := filepath.Join(s.Dir, "backup")
	s.MustRun(s.ArgsFor(n, "backup", dest)...)
	if err := os.Remove(advisories); err != nil { // the drill may run on another machine
		t.Fatal(err)
	}
	out := s.MustRun("restore", "--check", dest, "--sumdb", s.DB.Key(), "--force-older-head", "--reason=no bucket")
	s.WantContains(out, "of 5 module versions", "the backup is good")
}
