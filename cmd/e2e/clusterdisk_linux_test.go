//go:build long

package e2e

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/replicate/cluster"
)

// newMemoryDisk mounts a tmpfs of the given size at dir. It needs root.
func newMemoryDisk(t *testing.T, dir string, mib int) *smallDisk {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("NOT RUN: this test mounts small file systems, which only root can; what it is about is also held by TestDiskStates, TestNoRoom, TestPassingBytes and TestFullLog")
	}
	if err := os.Mkdir(dir, 0o750); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("mount", "-t", "tmpfs", "-o", fmt.Sprintf("size=%dm", mib), "tmpfs", dir).CombinedOutput(); err != nil {
		t.Skipf("NOT RUN: this test must be allowed to mount a tmpfs: %v %s", err, out)
	}
	t.Cleanup(func() { _ = syscall.Unmount(dir, syscall.MNT_DETACH) }) // by then the processes have ended, or the test has failed
	return &smallDisk{t: t, dir: dir}
}

// fullSite is a cluster whose nodes have small disks of their own.
type fullSite struct {
	*harness.Cluster
	disks map[*harness.Node]*smallDisk
	r     *rand.Rand
	count int
}

// newModule adds a module version that no node has fetched yet.
func (s *fullSite) newModule() module.Version {
	s.count++
	return s.AddRandom(s.r, fmt.Sprintf("example.com/full%d", s.count))
}

var allKinds = []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip}

// wantNewCommitted requests a new module from a node, which must serve and commit it.
func (s *fullSite) wantNewCommitted(n *harness.Node) module.Version {
	s.T.Helper()
	m := s.newModule()
	for _, k := range allKinds {
		if got := s.WantResponse(n.Process, harness.ArtifactPath(m, k), 200, ""); k == artifact.Zip && got != string(s.Upstream.Artifact(m, k)) {
			s.T.Errorf("%s %s through %s: %d other bytes", m, k, n.Name, len(got))
		}
	}
	return m
}

// wantStoredServed requests the modules that were stored before.
func (s *fullSite) wantStoredServed(n *harness.Node, m module.Version) {
	s.T.Helper()
	for _, k := range allKinds {
		s.WantResponse(n.Process, harness.ArtifactPath(m, k), 200, "")
	}
	s.WantResponse(n.Process, lookupPath(m), 200, m.Path)
}

// fill leaves a node less disk space than it reserves for its log, and waits until its peers know.
func (s *fullSite) fill(n *harness.Node, free int64) {
	s.T.Helper()
	s.disks[n].fill(free)
	for _, other := range s.Alive() {
		s.WaitView(other, n.Name+" is full", func(v cluster.View) bool {
			m, err := client.FindMember(v, n.Name)
			return err == nil && strings.Contains(m.Writes, "no space: need more than ")
		})
	}
}

func (s *fullSite) drain(n *harness.Node) { s.disks[n].drain() }

// The disks of a follower, of the leader and of all nodes fill up and are freed again. No process
// is restarted.
func TestFullDisksOfCluster(t *testing.T) {
	t.Parallel()
	s := &fullSite{Cluster: harness.NewCluster(t, 3), disks: map[*harness.Node]*smallDisk{}, r: rand.New(rand.NewPCG(33, 0))}
	for _, n := range s.Nodes {
		s.disks[n] = newMemoryDisk(t, n.Dir, 256)
		n.Extra = []string{"--not-found-ttl", "1ms", "--list-ttl", "1ms"}
	}
	s.StartNodes()
	s.WaitVoters(3)
	stored := s.wantNewCommitted(s.Nodes[0])
	s.WaitInSync()
	const some = 2 << 20 // less than the 5 MB that a 256 MiB disk reserves for log and catalog

	// A follower is full. Its peers fetch for it, and it stores no new zip.
	lead := s.WaitLeader()
	full := s.Nodes[0]
	if full == lead {
		full = s.Nodes[1]
	}
	s.fill(full, some)
	s.WantResponse(full.Process, "/readyz?writes", 503, "no space")
	s.WantResponse(full.Process, "/readyz", 200, "")
	s.WantResponse(full.Process, "/metrics", 200, "modmirror_disk_full 1")
	for _, n := range s.Nodes {
		m := s.wantNewCommitted(n)
		s.wantStoredServed(full, m)
		s.wantStoredServed(full, stored)
		if c, err := os.ReadDir(shardsOf(full)); err != nil || len(c) > 1 {
			t.Errorf("%s keeps blobs in %d directories: %v", full.Name, len(c), err)
		}
	}
	if now := s.WaitLeader(); now != lead {
		t.Errorf("%s leads, not %s any more, whose disk is not full", now.Name, lead.Name)
	}
	s.drain(full)
	s.WaitInSync()

	// The leader is full. Another node takes over and stays the leader.
	lead = s.WaitLeader()
	s.fill(lead, some)
	s.WaitView(lead, "another leader", func(v cluster.View) bool { return v.Leader != "" && v.NameOf(v.Leader) != lead.Name })
	waitLogContains(t, lead.Process, "hands the leadership over")
	for _, n := range s.Nodes {
		s.wantStoredServed(lead, s.wantNewCommitted(n))
	}
	if s.WaitLeader() == lead {
		t.Errorf("%s leads again, with a full disk", lead.Name)
	}
	s.drain(lead)
	s.WaitInSync()

	// All disks are full to the last byte.
	for _, n := range s.Nodes {
		s.fill(n, 0)
	}
	refused := s.newModule()
	for _, n := range s.Nodes {
		s.wantStoredServed(n, stored)
		for _, k := range allKinds {
			s.WantResponse(n.Process, harness.ArtifactPath(refused, k), 503, "no space: need more than ")
		}
		s.WantResponse(n.Process, "/readyz", 200, "")
	}
	s.drain(s.Nodes[0]) // only one node has disk space, which is no quorum
	s.WaitStatus(s.Nodes[0].Process, harness.ArtifactPath(stored, artifact.Zip), 200)
	for _, n := range s.Nodes[1:] {
		s.drain(n)
	}
	for _, n := range s.Nodes {
		for _, k := range allKinds {
			s.WaitStatus(n.Process, harness.ArtifactPath(refused, k), 200)
		}
		s.WaitStatus(n.Process, "/readyz?writes", 200)
	}
	s.wantNewCommitted(s.Nodes[2])
	s.WaitInSync()
	for _, n := range s.Nodes {
		if log := n.Output(); strings.Contains(log, "panic") || strings.Contains(log, "goroutine ") || strings.Contains(log, "the disk failed") {
			t.Errorf("log of %s:\n%s", n.Name, harness.Tail(log, 4000))
		}
	}
	for _, n := range slices.Clone(s.Nodes) {
		s.MustStop(n.Process)
	}
}

// A node whose disk is completely full cannot update its catalog. It still answers lookups of
// versions that its peers fetch.
func TestLookupsOfFullNode(t *testing.T) {
	t.Parallel()
	s := &fullSite{Cluster: harness.NewCluster(t, 3), disks: map[*harness.Node]*smallDisk{}, r: rand.New(rand.NewPCG(33, 1))}
	for _, n := range s.Nodes {
		n.Extra = append(n.Extra, "--raft-profile", "wan") // a busy machine can disconnect the two writable nodes for a second
	}
	full := s.Nodes[2]
	s.disks[full] = newMemoryDisk(t, full.Dir, 64)
	s.StartNodes()
	s.WaitVoters(3)
	s.wantNewCommitted(s.Nodes[0])
	s.WaitInSync()
	s.disks[full].fill(0)
	for i := 0; !strings.Contains(full.Output(), "no space left on device") || i < 3; i++ {
		s.DB.Grow(300) // so that the lookup needs new tiles
		m := s.wantNewCommitted(s.Nodes[i%2])
		s.WantResponse(full.Process, lookupPath(m), 200, m.Path)
		if i == 200 {
			t.Fatal("the catalog finds room again and again")
		}
	}
}

// shardsOf returns the root of a node's blob directories.
func shardsOf(n *harness.Node) string { return n.Dir + "/blobs/sha256" }
