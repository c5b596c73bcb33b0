//go:build long

package e2e

import (
	"encoding/json"
	mathrand "math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
)

// Commands add a node, give it a vote, take the vote away and remove the node. They print the
// resulting quorum, and refuse a change that would lose it.
func TestMembersChange(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	s.StartNodes()
	if _, err := s.Download(s.Nodes[0].URL, harness.App); err != nil {
		t.Fatal(err)
	}
	s.WaitVoters(3)
	n4 := s.AddNode()
	s.StartNodes(n4)
	for _, n := range s.Nodes {
		s.WaitView(n, "a fourth member that holds everything", func(v cluster.View) bool {
			m, err := client.FindMember(v, "n4")
			return err == nil && !m.Voter && m.Alive && m.Missing == 0 && m.Blobs == v.Seq && v.Seq > 0
		})
	}
	first := s.Nodes[0]
	out, err := s.RunClusterCommand(first, "promote", "n4", "--yes")
	if err != nil || !strings.Contains(out, "4 voters, 4 alive; the quorum is 3: 1 more may fail") || !strings.Contains(out, "even number") {
		t.Fatalf("promote: %v\n%s", err, out)
	}
	s.WaitVoters(4)
	if out, err := s.RunClusterCommand(first, "demote", "n4", "--yes"); err != nil {
		t.Fatalf("demote: %v\n%s", err, out)
	}
	s.WaitVoters(3)
	// The last status of n4 can be from the time before it was ready.
	s.WaitView(first, "view without problems", func(v cluster.View) bool { return len(v.Problems) == 0 })
	if out, err := s.RunClusterCommand(first, "status"); err != nil || !strings.Contains(out, "demoted") {
		t.Errorf("status with a demoted member: %v\n%s", err, out)
	}
	// The outage begins only now, because status fails while a node reports a silent upstream.
	s.Upstream.Down(true)
	if _, err := s.Download(n4.URL, harness.App); err != nil {
		t.Errorf("through the new node, without upstream: %v", err)
	}
	if out, err := s.RunClusterCommand(first, "remove", "n4"); err == nil || !strings.Contains(out, `type "remove" to continue`) || !strings.Contains(out, "nothing was changed") {
		t.Errorf("remove without a yes: %v\n%s", err, out)
	}
	if out, err := s.RunClusterCommand(first, "remove", "n4", "--yes"); err != nil {
		t.Fatalf("remove: %v\n%s", err, out)
	}
	s.WaitView(first, "three members", func(v cluster.View) bool { return len(v.Nodes) == 3 })
	// The node learns it from its Raft log or from its peers' refusals, and the sentences end differently.
	const removed = "was removed from"
	s.WaitFor("n4 to say that it was removed", func() bool { return strings.Contains(n4.Output(), removed) }, n4.Output)
	waitUnready(s, n4, removed)
	if strings.Contains(n4.Output(), "verification failed") {
		t.Errorf("the removed node speaks of artifacts:\n%s", harness.Tail(n4.Output(), 1000))
	}

	s.Nodes[2].Kill() // two of three nodes are left, so none may be removed
	if out, err := s.RunClusterCommand(first, "promote", "n2"); err == nil ||
		!strings.Contains(out, "is already a voter") {
		t.Errorf("promote of a voter: %v\n%s", err, out)
	}
	v := s.WaitView(first, "a dead voter, and a leader", func(v cluster.View) bool {
		return v.Quorum() == cluster.Quorum{Voters: 3, Alive: 2} && v.Leader != "" && v.NameOf(v.Leader) != "n3"
	})
	follower := "n1"
	if v.NameOf(v.Leader) == follower {
		follower = "n2"
	}
	if out, err := s.RunClusterCommand(first, "demote", follower, "--yes"); err == nil || !strings.Contains(out, "would leave no quorum") {
		t.Errorf("demote that ends the quorum: %v\n%s", err, out)
	}
}

// A node that lost its disk can use its name again only after the old member is removed. It then
// joins as a new node, catches up and gets a vote.
func TestWipedNodeIsReplaced(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	s.StartNodes()
	if _, err := s.Download(s.Nodes[0].URL, harness.App); err != nil {
		t.Fatal(err)
	}
	s.WaitVoters(3)
	first, lost := s.Nodes[0], s.Nodes[2]
	lost.Kill()
	if err := os.RemoveAll(lost.Dir); err != nil {
		t.Fatal(err)
	}
	s.Launch(lost)
	s.WaitFor("the wiped node to be refused", func() bool { return strings.Contains(lost.Output(), "belongs to another data directory") }, lost.Output)
	s.WaitView(first, "three members of which one is dead", func(v cluster.View) bool {
		return len(v.Nodes) == 3 && v.Quorum() == cluster.Quorum{Voters: 3, Alive: 2} && v.Leader != "" && v.NameOf(v.Leader) != lost.Name
	})
	if out, err := s.RunClusterCommand(first, "remove", "n3", "--yes"); err != nil {
		t.Fatalf("remove: %v\n%s", err, out)
	}
	lost.Kill()
	s.StartNodes(lost)
	s.WaitVoters(3)
	s.Upstream.Down(true)
	first.Kill()
	if _, err := s.Download(lost.URL, harness.App); err != nil {
		t.Errorf("through the node in place of the lost one: %v", err)
	}
}

// A node that does not belong to the cluster is refused, and both sides say why.
func TestStrangersAreRefused(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	s.StartNodes()
	s.WaitVoters(3)
	stranger := s.AddNode()
	stranger.Token = s.NewToken("other-token")
	s.Launch(stranger)
	s.WaitFor("another token to be refused", func() bool { return strings.Contains(stranger.Output(), "cluster token") }, stranger.Output)
	stranger.Kill()
	if out, err := s.RunClusterCommand(s.Nodes[0], "members"); err != nil || strings.Contains(out, stranger.Name) {
		t.Errorf("members: %v\n%s", err, out)
	}
	s.Token, stranger.Token = stranger.Token, ""
	if out, err := s.RunClusterCommand(s.Nodes[0], "members"); err == nil || !strings.Contains(out, "cluster token") {
		t.Errorf("a command with another token: %v\n%s", err, out)
	}
}

// Two copies of one data directory do not run at the same time, nor does an old image after a later start.
func TestCloneIsRefused(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	s.StartNodes()
	s.WaitVoters(3)
	original := s.Nodes[1]
	clone := cloneOf(s, original)
	s.Launch(clone)
	s.WaitFor("the clone to be refused", func() bool {
		return strings.Contains(clone.Output(), "this node is no longer a member of its cluster")
	}, clone.Output)
	if err := original.Stop(time.Minute); err != nil { // the clone still runs, and must not be taken for the original
		t.Fatal(err)
	}
	s.WaitView(s.Nodes[0], "that the original is away", func(v cluster.View) bool {
		m, err := client.FindMember(v, original.Name)
		return err == nil && !m.Alive
	})
	s.StartNodes(original)
	s.WaitView(original, "place for the original", func(v cluster.View) bool { return v.Quorum() == cluster.Quorum{Voters: 3, Alive: 3} && v.Leader != "" })
	clone.Kill()
	s.WaitVoters(3)
	if _, err := s.Download(original.URL, harness.App); err != nil {
		t.Errorf("through the original: %v", err)
	}
}

// A node is stopped while it waits to join a cluster without a quorum. It resumes the join at its
// next start.
func TestJoinIsResumed(t *testing.T) {
	t.Parallel()
	for name, leaderStays := range map[string]bool{"without a leader": false, "with an entry that the next leader discards": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := harness.NewCluster(t, 3)
			s.AddTestModules()
			s.StartNodes()
			s.WaitVoters(3)
			lead := s.WaitLeader()
			stays := s.Nodes[slices.IndexFunc(s.Nodes, func(n *harness.Node) bool { return (n == lead) == leaderStays })]
			others := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *harness.Node) bool { return n == stays })
			for _, n := range others {
				n.Kill()
			}
			n4 := s.AddNode()
			s.Launch(n4)
			s.WaitFor("n4 to ask in vain", func() bool { return strings.Contains(n4.Output(), "cannot join the cluster yet") }, n4.Output)
			n4.Kill()
			stays.Kill()
			s.StartNodes(others...)
			s.StartNodes(stays, n4)
			s.WaitView(others[0], "a fourth member", func(v cluster.View) bool { return len(v.Nodes) == 4 })
		})
	}
}

// A founding node resumes too, if it was stopped before it heard from the first leader.
func TestFoundingIsResumed(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	s.StartNodes()
	s.WaitVoters(3)
	first := s.WaitLeader()
	for _, n := range s.Nodes {
		n.Kill()
	}
	for _, n := range s.Nodes {
		if n != first {
			forgetAll(t, n.Dir)
		}
	}
	s.StartNodes()
	s.WaitVoters(3)
}

// forgetAll resets a data directory to its state before a leader's first message: an empty log.
func forgetAll(t *testing.T, dir string) {
	t.Helper()
	file := filepath.Join(dir, "node.json")
	b, err := os.ReadFile(file)
	id := map[string]any{}
	if err == nil {
		err = json.Unmarshal(b, &id)
	}
	if err != nil {
		t.Fatal(err)
	}
	id["state"] = "new"
	delete(id, "cluster")
	if b, err = json.Marshal(id); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"raft", "catalog.db"} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(file, b, 0o600); err != nil {
		t.Fatal(err)
	}
	n, err := replicate.Open(t.Context(), replicate.Config{Dir: dir, Join: true})
	if err != nil {
		t.Fatal(err)
	}
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
}

// While a voter is still pulling a blob, the removal of another voter is refused with that reason.
func TestRemovalWaitsForBlobs(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	data := make([]byte, 3<<20) // larger than the burst of a rate limit
	_, _ = mathrand.NewChaCha8([32]byte{7}).Read(data)
	m := module.Version{Path: "example.com/large", Version: "v1.0.0"}
	mod := "module example.com/large\n"
	s.Upstream.AddZip(m, mirrortest.Zip(m, map[string]string{"go.mod": mod, "data.bin": string(data)}), []byte(mod), nil)
	zipSum, modSum := s.Upstream.Sums(m)
	s.DB.Add(m, zipSum, modSum)
	s.StartNodes()
	s.WaitVoters(3)
	lead := s.WaitLeader()
	var slow, victim *harness.Node
	for _, n := range s.Nodes {
		if n != lead {
			slow, victim = n, slow
		}
	}
	slow.Kill()
	if _, err := harness.BodyOf(http.DefaultClient, lead.URL+harness.ArtifactPath(m, artifact.Zip)); err != nil {
		t.Fatal(err)
	}
	slow.Extra = []string{"--pull-limit", "1"}
	s.StartNodes(slow)
	s.WaitView(lead, "a blob missing at "+slow.Name, func(v cluster.View) bool {
		m, err := client.FindMember(v, slow.Name)
		return err == nil && m.Alive && m.Missing == 1 && v.Leader != ""
	})
	var out string
	var err error
	// Until raft's next heartbeat reaches the restarted voter, the refusal is for its silence.
	s.WaitFor("heartbeat to "+slow.Name, func() bool {
		out, err = s.RunClusterCommand(lead, "remove", victim.Name, "--yes")
		return err == nil || !strings.Contains(out, "must respond")
	}, func() string { return out })
	if err == nil || !strings.Contains(out, "wait until it has caught up") {
		t.Errorf("remove while a voter that remains lacks a blob: %v\n%s", err, out)
	}
	if q := s.View(lead).Quorum(); q != (cluster.Quorum{Voters: 3, Alive: 3}) {
		t.Errorf("after that: %v", q)
	}
}

// cloneOf adds a node, not started, with a copy of the data of a running one. It stops the original
// for the copy, whose files would change meanwhile.
func cloneOf(s *harness.Cluster, original *harness.Node) *harness.Node {
	t := s.T
	t.Helper()
	if err := original.Stop(time.Minute); err != nil {
		t.Fatal(err)
	}
	clone := s.AddNode()
	if err := os.CopyFS(clone.Dir, os.DirFS(original.Dir)); err != nil {
		t.Fatal(err)
	}
	s.StartNodes(original)
	s.WaitVoters(3)
	id, err := os.ReadFile(filepath.Join(original.Dir, "node.json")) // a copy from the current boot, so its next start is the later one
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(clone.Dir, "node.json"), id, 0o600); err != nil {
		t.Fatal(err)
	}
	clone.Name = original.Name // the clone claims the original's identity
	return clone
}
