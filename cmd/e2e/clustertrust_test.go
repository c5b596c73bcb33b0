//go:build long

package e2e

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// certificateFlags returns the flags that give a node its certificate.
func certificateFlags(a *harness.Authority, name string) []string {
	at := func(file string) string { return filepath.Join(a.Dir, file) }
	return []string{"--peer-ca", at("ca.pem"), "--peer-cert", at(name + ".pem"), "--peer-key", at(name + ".key")}
}

// Nodes with the operator's certificates form a cluster. A node with an expired certificate is
// refused, and both sides say so. It is admitted without a restart once its file has a new one.
// Other authorities and cluster tokens are refused.
func TestCertificatesOfOperator(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 4)
	s.AddTestModules()
	ca := harness.NewAuthority(t, t.TempDir())
	ca.Issue("a", time.Now().Add(time.Hour))
	ca.Issue("b", time.Now().Add(-time.Hour))
	first, expired, foreign, token := s.Nodes[0], s.Nodes[1], s.Nodes[2], s.Nodes[3]
	s.LaunchWith(first, ownArgs(s, first, certificateFlags(ca, "a"), "")...)
	if err := first.WaitReady(30 * time.Second); err != nil {
		t.Fatal(err)
	}
	other := harness.NewAuthority(t, t.TempDir())
	other.Issue("c", time.Now().Add(time.Hour))
	s.LaunchWith(expired, ownArgs(s, expired, certificateFlags(ca, "b"), first.Peer)...)
	s.LaunchWith(foreign, ownArgs(s, foreign, certificateFlags(other, "c"), first.Peer)...)
	s.LaunchWith(token, ownArgs(s, token, []string{"--cluster-token-file", s.Token}, first.Peer)...)
	waitUnready(s, expired, "is valid from")
	waitUnready(s, foreign, "authorit")
	waitUnready(s, token, "the cluster token")
	for _, class := range []string{"class=expired-certificate", "class=foreign-certificate", "class=wrong-token"} {
		s.WaitFor("the first node to log "+class, func() bool { return strings.Contains(first.Output(), class) }, first.Output)
	}
	if n := strings.Count(first.Output(), "class=expired-certificate"); n > 3 {
		t.Errorf("the first node says %d times that a certificate has expired", n)
	}
	ca.Issue("b", time.Now().Add(time.Hour))
	if err := expired.WaitReady(60 * time.Second); err != nil {
		t.Errorf("with a new certificate: %v", err)
	}
	if _, err := s.Download(expired.URL, harness.App); err != nil {
		t.Errorf("through the node with the new certificate: %v", err)
	}
}

// A refused node gives the reason at /readyz and in its log, and so does the other side.
func TestRefusedNodesSayWhy(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	s.StartNodes()
	s.WaitVoters(3)
	stranger := s.AddNode()
	stranger.Token = s.NewToken("other-token")
	s.Launch(stranger)
	waitUnready(s, stranger, "do not have the same token")
	s.WaitFor("a node to log the wrong token", func() bool {
		return strings.Contains(s.Nodes[0].Output(), "class=wrong-token")
	}, s.Nodes[0].Output)
	stranger.Kill()

	twin := s.AddNode()
	twin.Name = "n2"
	s.Launch(twin)
	waitUnready(s, twin, "the name n2 belongs to another data directory")
	twin.Kill()

	clone := cloneOf(s, s.Nodes[1])
	s.Launch(clone)
	waitUnready(s, clone, "runs right now")
	s.WaitFor("the clone to log it", func() bool {
		return harness.HasLine(clone.Output(), "the other nodes refuse this node", "runs right now")
	}, clone.Output)
	s.WaitFor("a node to log the clone", func() bool { return strings.Contains(s.Nodes[0].Output(), "class=same-id-twice") }, s.Nodes[0].Output)
	clone.Kill()

	alone := s.AddNode()
	s.LaunchWith(alone, ownArgs(s, alone, []string{"--cluster-token-file", s.Token}, "")...) // founds its own cluster
	if err := alone.WaitReady(30 * time.Second); err != nil {
		t.Fatal(err)
	}
	if err := alone.Stop(time.Minute); err != nil {
		t.Fatal(err)
	}
	s.LaunchWith(alone, ownArgs(s, alone, []string{"--cluster-token-file", s.Token}, s.Nodes[0].Peer)...)
	s.WaitFor("a node with another cluster to say so", func() bool {
		return harness.HasLine(alone.Output(), "does not belong to this node's cluster", "belongs to cluster")
	}, alone.Output)
	s.WaitFor("a node to log the foreign cluster", func() bool { return strings.Contains(s.Nodes[0].Output(), "class=foreign-cluster") }, s.Nodes[0].Output)
	alone.Kill()

	// Another token is no sign of another cluster, as during a change of the token.
	s.LaunchWith(alone, ownArgs(s, alone, []string{"--cluster-token-file", stranger.Token}, s.Nodes[0].Peer)...)
	s.WaitFor("a node with another token to say so", func() bool {
		return harness.HasLine(alone.Output(), "a node in --join", "the same token")
	}, alone.Output)
	if harness.HasLine(alone.Output(), "data directory away", "the same token") {
		t.Errorf("another token leads to advice that discards data:\n%s", alone.Output())
	}
	alone.Kill()
	s.WaitVoters(3)
}

// The cluster token is changed node by node, as docs/cluster.md says. Each node serves its stored
// modules as soon as it is ready.
func TestChangeOfTheClusterToken(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	s.StartNodes()
	s.WaitVoters(3)
	if _, err := s.Download(s.Nodes[0].URL, harness.App); err != nil {
		t.Fatal(err)
	}
	s.WaitInSync()
	token := s.NewToken("next-token")
	for _, n := range s.Nodes {
		if err := n.Stop(time.Minute); err != nil {
			t.Fatal(err)
		}
		n.Token = token
		s.StartNodes(n)
		if _, err := s.Download(n.URL, harness.App); err != nil {
			t.Errorf("through %s: %v", n.Name, err)
		}
	}
	s.Token = token
	s.WaitVoters(3)
	if _, err := s.Download(s.Nodes[0].URL, strings.Replace(harness.App, "v1.0.0", "v1.1.0", 1)); err != nil {
		t.Error(err)
	}
	s.WaitInSync()
}
