//go:build faults

package faults

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk/fault"
	"modmirror/mirror/mirrortest"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// faultSite is a cluster of processes for fault injection, with a ledger of the answers that its
// clients got.
type faultSite struct {
	*harness.Cluster
	harness.Ledger
	members []peer.Member
	r       *rand.Rand

	making sync.Mutex // guards r and made, the number of modules
	made   int
}

// newFaultSite makes a cluster of size nodes, of which the first three are the founders. Each node
// has a control file for its failpoints.
func newFaultSite(t *testing.T, size int, seed uint64) *faultSite {
	t.Helper()
	s := &faultSite{Cluster: harness.NewCluster(t, size), r: rand.New(rand.NewPCG(seed, 0))}
	s.Ledger.Said, s.Ledger.Truth = make(map[string]harness.Digest), make(map[string]map[harness.Digest]bool)
	for _, n := range s.Nodes {
		n.Env = []string{"MODMIRROR_FAULTS=" + s.control(n)}
	}
	s.AddTestModules()
	return s
}

// begin starts the cluster and waits until all its nodes vote.
func (s *faultSite) begin() {
	s.T.Helper()
	s.StartNodes()
	s.WaitVoters(len(s.Nodes))
	for _, m := range s.View(s.Nodes[0]).Nodes {
		s.members = append(s.members, peer.Member{ID: m.ID, Name: m.Name})
	}
}

func (s *faultSite) control(n *harness.Node) string { return filepath.Join(s.Dir, n.Name+".faults") }

// arm sets the failpoint rules of a node. Without rules, it clears them.
func (s *faultSite) arm(n *harness.Node, rules ...string) {
	s.T.Helper()
	tmp := s.control(n) + ".new" // rename, so that the node never reads a partial file
	if err := os.WriteFile(tmp, []byte(strings.Join(rules, "\n")+"\n"), 0o600); err != nil {
		s.T.Fatal(err)
	}
	if err := os.Rename(tmp, s.control(n)); err != nil {
		s.T.Fatal(err)
	}
}

// fresh adds a module to the upstream and the database, with a zip of about size bytes. The module
// belongs to owner; nil means any node.
func (s *faultSite) fresh(owner *harness.Node, size int) module.Version {
	s.T.Helper()
	s.making.Lock()
	defer s.making.Unlock()
	for {
		s.made++
		m := module.Version{Path: fmt.Sprintf("example.com/fault%d", s.made), Version: "v1.0.0"}
		if owner != nil && peer.Owner(m.String(), s.members)[0].Name != owner.Name {
			continue
		}
		var key [32]byte
		for i := range key {
			key[i] = byte(s.r.Uint32())
		}
		data := make([]byte, size)
		_, _ = rand.NewChaCha8(key).Read(data) // never fails
		mod := fmt.Sprintf("module %s\n\ngo 1.21\n", m.Path)
		s.Upstream.AddZip(m, mirrortest.Zip(m, map[string]string{"go.mod": mod, "data.bin": string(data)}), []byte(mod), nil)
		zipSum, modSum := s.Upstream.Sums(m)
		s.DB.Add(m, zipSum, modSum)
		s.DB.Grow(s.r.IntN(40)) // tiles have to be fetched, too
		for _, path := range artifactPaths(m) {
			kind := map[string]artifact.Kind{".info": artifact.Info, ".mod": artifact.Mod, ".zip": artifact.Zip}[filepath.Ext(path)]
			s.Ledger.Add(path, s.Upstream.Artifact(m, kind))
		}
		return m
	}
}

// artifactPaths returns the paths that the go command requests for a version, in its order.
func artifactPaths(m module.Version) []string {
	return []string{harness.ArtifactPath(m, artifact.Info), harness.ArtifactPath(m, artifact.Mod), harness.ArtifactPath(m, artifact.Zip)}
}

// waitLeader returns the current leader and the other nodes, as the nodes report them.
func (s *faultSite) waitLeader() (lead *harness.Node, others []*harness.Node) {
	s.T.Helper()
	s.WaitFor("leader", func() bool {
		lead, others = nil, nil
		for _, n := range s.Alive() {
			if st, err := s.status(n); err == nil && st.Node.Role == "leader" && st.Node.Leader == st.Node.ID {
				lead = n
			} else {
				others = append(others, n)
			}
		}
		return lead != nil
	}, func() string { return "" })
	return lead, others
}

// status returns the current status of a node.
func (s *faultSite) status(n *harness.Node) (st api.Status, err error) {
	ctx, cancel := context.WithTimeout(s.T.Context(), 5*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.Listen+"/status", nil)
	if err != nil {
		return st, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return st, err
	}
	defer resp.Body.Close()
	return st, json.NewDecoder(resp.Body).Decode(&st)
}

// waitSettled waits until all nodes run, see each other, and have the same catalog root and all
// blobs. No files of interrupted work may be left.
func (s *faultSite) waitSettled() {
	s.T.Helper()
	var last string
	s.WaitFor("agreement of all nodes", func() bool {
		last = ""
		var first api.Status
		for i, n := range s.Nodes {
			st, err := s.status(n)
			if err != nil {
				last = fmt.Sprintf("%s: %v", n.Name, err)
				return false
			}
			if i == 0 {
				first = st
			}
			if st.Node.Seq != first.Node.Seq || st.Node.Root != first.Node.Root || st.Node.Diverged != "" || st.Node.Leader == "" || st.Ready != "ok" || st.Writes != "ok" {
				last = fmt.Sprintf("%s: %d:%v, leader %s, ready %s, writes %s, %s; %s: %d:%v", n.Name, st.Node.Seq, st.Node.Root, st.Node.Leader, st.Ready, st.Writes,
					st.Node.Diverged, s.Nodes[0].Name, first.Node.Seq, first.Node.Root)
				return false
			}
		}
		for _, n := range s.Nodes {
			v := s.View(n)
			if m, err := client.FindMember(v, n.Name); err != nil || m.Blobs != m.Seq || m.Missing != 0 || len(v.Problems) > 0 {
				last = fmt.Sprintf("%s: %+v, %v, %q", n.Name, m, err, v.Problems)
				return false
			}
			if left := leftovers(n.Dir); len(left) > 0 {
				last = fmt.Sprintf("left over at %s: %v", n.Name, left)
				return false
			}
		}
		return true
	}, func() string { return last })
}

// leftovers returns the temporary files in a data directory. An idle node has none.
func leftovers(dir string) (left []string) {
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return nil // a temporary file may vanish during the walk
		}
		at, _ := filepath.Rel(dir, path)
		if strings.HasPrefix(at, "tmp/") || strings.Contains(at, ".tmp") {
			left = append(left, at)
		}
		return nil
	})
	return left
}

// waitKilledAt waits until a node has logged the failpoint p and killed itself.
func (s *faultSite) waitKilledAt(n *harness.Node, p fault.Name, logged int) {
	s.T.Helper()
	select {
	case <-n.Exited:
	case <-time.After(30 * time.Second):
		s.T.Fatalf("%s does not come to %s", n.Name, p)
	}
	ws := n.Cmd.ProcessState.Sys().(syscall.WaitStatus)
	said := n.Output()[logged:]
	if !ws.Signaled() || ws.Signal() != syscall.SIGKILL || !strings.Contains(said, fmt.Sprintf("fault: %s hit ", p)) {
		s.T.Fatalf("%s ended with %v, not at %s", n.Name, n.Cmd.ProcessState, p)
	}
}

// ask sends a request to a node, and records the answer in the ledger. It returns an error for a
// missing or truncated answer.
func (s *faultSite) ask(n *harness.Node, path string) (a harness.Said, err error) {
	a, err = s.get200(n, path, 30*time.Second)
	if err == nil {
		s.Check(path, n.Name, a)
	}
	return a, err
}

func (s *faultSite) get200(n *harness.Node, path string, limit time.Duration) (a harness.Said, err error) {
	ctx, cancel := context.WithTimeout(s.T.Context(), limit)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.Listen+path, nil)
	if err != nil {
		return a, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return a, err
	}
	defer resp.Body.Close()
	a.Body, err = io.ReadAll(resp.Body)
	a.Code, a.Committed = resp.StatusCode, resp.Header.Get("Modmirror-Committed") == ""
	return a, err
}

// wholeOrAbsent checks that a node stores each artifact of a version completely or not at all.
func (s *faultSite) wholeOrAbsent(n *harness.Node, m module.Version) {
	s.T.Helper()
	for _, path := range artifactPaths(m) {
		a, err := s.get200(n, "/cached-only"+path, 30*time.Second)
		switch {
		case err != nil:
			s.T.Errorf("%s of %s: %v", path, n.Name, err)
		case a.Code == http.StatusOK:
			s.Check(path, n.Name, a)
		case a.Code != http.StatusNotFound:
			s.T.Errorf("%s of %s: %d %s", path, n.Name, a.Code, a.Body)
		}
	}
}

// waitServedByAll waits until every node serves the bytes of a version, marked as committed.
func (s *faultSite) waitServedByAll(m module.Version) {
	s.T.Helper()
	for _, path := range artifactPaths(m) {
		for _, n := range s.Nodes {
			var last harness.Said
			s.WaitFor(path+" of "+n.Name, func() bool {
				a, err := s.ask(n, path)
				last = a
				return err == nil && a.Code == http.StatusOK && a.Committed
			}, func() string { return fmt.Sprintf("%d %.300s", last.Code, last.Body) })
		}
	}
}

// kept checks that all nodes serve every earlier answer without the upstream, and that no
// forbidden event happened.
func (s *faultSite) kept() {
	s.T.Helper()
	s.Upstream.Down(true)
	defer s.Upstream.Down(false)
	for _, path := range s.Order {
		for _, n := range s.Nodes {
			a, err := s.get200(n, path, 30*time.Second)
			if err != nil || a.Code != http.StatusOK || !a.Committed || sha256.Sum256(a.Body) != s.Said[path] {
				s.T.Errorf("%s of %s was answered before: now %d, %d bytes, committed %t, %v", path, n.Name, a.Code, len(a.Body), a.Committed, err)
			}
		}
	}
	for _, text := range s.Wrong {
		s.T.Error(text)
	}
}

// stopAndFsck shuts all nodes down cleanly, and runs fsck on their data directories. That includes
// the bytes of every blob in the catalog.
func (s *faultSite) stopAndFsck() {
	s.T.Helper()
	for _, n := range s.Nodes { // a node outside the majority of a commit copies its tiles afterwards, and fsck wants them
		seq, c := s.View(n).Seq, &client.Client{Peer: n.Peer, TokenFile: s.Token}
		var st cluster.Status
		var err error
		s.WaitFor("tiles on "+n.Name, func() bool {
			st, err = api.Get[api.None, cluster.Status]("/v1/status", api.ClusterToken).Call(s.T.Context(), c, api.None{})
			return err == nil && st.Proves >= seq
		}, func() string { return fmt.Sprintf("it proves %d of %d leaves, %v", st.Proves, seq, err) })
		s.WaitTiles(n)
	}
	for _, n := range s.Nodes {
		if err := n.Stop(time.Minute); err != nil {
			s.T.Errorf("%s does not end in order: %v", n.Name, err)
			continue
		}
		cmd := exec.CommandContext(s.T.Context(), s.Bin, "fsck", "--data-dir", n.Dir)
		cmd.Env = s.Env()
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "all is well") {
			s.T.Errorf("fsck of %s: %v\n%s", n.Name, err, out)
		}
	}
}
