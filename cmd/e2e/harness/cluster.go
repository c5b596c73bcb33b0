package harness

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/cmd/internal/client"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// Cluster is a cluster of processes on loopback in front of one upstream and its checksum database.
type Cluster struct {
	*Site
	Token  string   // path of the cluster token file
	Source []string // flags that select the upstream and the checksum database
	Client []string // environment of the go command
	Nodes  []*Node
}

// Node is a member of a test cluster. It keeps its addresses across restarts.
type Node struct {
	*Process // the current or last process
	Name     string
	Dir      string // data directory
	Listen   string
	Peer     string
	Via      string // address at which peers reach the node, if that is not Peer
	Token    string // file with a token that differs from the cluster's
	Bin      string // binary to run instead of the site's
	At       place  // the machine that runs the node; nil means the local one
	Extra    []string
	Env      []string // in addition to the cluster's environment
	PID      atomic.Int64
}

// NewCluster creates a cluster with the given number of nodes, without starting them.
func NewCluster(t *testing.T, size int) *Cluster {
	t.Helper()
	s := &Cluster{Site: NewSite(t)}
	s.Source = []string{"--upstream", s.Upstream.URL(), "--sumdb", s.DB.Key()}
	s.Token = s.NewToken("cluster-token")
	for range size {
		s.AddNode()
	}
	return s
}

// NewToken writes a new cluster token to a file, and returns its path.
func (s *Cluster) NewToken(name string) string {
	s.T.Helper()
	file := filepath.Join(s.Dir, name)
	if err := os.WriteFile(file, []byte(peer.NewToken().String()+"\n"), 0o600); err != nil {
		s.T.Fatal(err)
	}
	return file
}

// AddNode allocates a name, a directory and addresses for another node, without starting it.
func (s *Cluster) AddNode() *Node {
	s.T.Helper()
	n := &Node{Name: fmt.Sprintf("n%d", len(s.Nodes)+1)}
	n.Dir = filepath.Join(s.Dir, n.Name)

	var err1, err2 error
	n.Listen, err1 = FreeAddress()
	n.Peer, err2 = FreeAddress()
	if err1 != nil || err2 != nil {
		s.T.Fatal(err1, err2)
	}

	s.Nodes = append(s.Nodes, n)
	return n
}

// join returns the --join list, which is the same for every node.
func (s *Cluster) join() string {
	var all []string
	for _, n := range s.Nodes {
		all = append(all, cmp.Or(n.Via, n.Peer))
	}
	return strings.Join(all, ",")
}

// Args returns the command-line arguments for starting or restarting a node.
func (s *Cluster) Args(n *Node) []string {
	return slices.Concat([]string{"--data-dir", n.Dir, "--node-id", n.Name, "--peer-listen", n.Peer, "--bootstrap-expect", "3", "--join", s.join(),
		"--cluster-token-file", cmp.Or(n.Token, s.Token), "--drain-delay", "0s"}, s.Source, n.Extra)
}

// Launch starts a node and does not wait.
func (s *Cluster) Launch(n *Node) {
	s.T.Helper()
	s.LaunchWith(n, s.Args(n)...)
}

// LaunchWith is like [Cluster.Launch], but uses the given command-line arguments.
func (s *Cluster) LaunchWith(n *Node, args ...string) {
	s.T.Helper()
	p, err := LaunchAt(n.At, cmp.Or(n.Bin, s.Bin), s.Dir, filepath.Join(s.Dir, n.Name+".log"), n.Listen, append(s.Env(), n.Env...), args)
	if err != nil {
		s.T.Fatal(err)
	}

	n.Process = p
	n.PID.Store(int64(p.Cmd.Process.Pid))
	s.T.Cleanup(func() {
		p.Kill()
		if s.T.Failed() {
			s.T.Logf("log of %s:\n%s", n.Name, Tail(p.Output(), 6000))
		}
	})
}

// Tail returns the last n bytes of s.
func Tail(s string, n int) string { return s[max(0, len(s)-n):] }

// Run starts the given nodes, or all nodes if none is given, and waits until they are ready.
func (s *Cluster) Run(nodes ...*Node) {
	s.T.Helper()
	if len(nodes) == 0 {
		nodes = s.Nodes
	}

	for _, n := range nodes {
		s.Launch(n)
	}

	for _, n := range nodes {
		if err := n.WaitReady(60 * time.Second); err != nil {
			s.T.Fatalf("%s: %v", n.Name, err)
		}
	}
}

// Alive returns the nodes that are running.
func (s *Cluster) Alive() (out []*Node) {
	for _, n := range s.Nodes {
		if n.Process == nil {
			continue
		}
		select {
		case <-n.Exited:
		default:
			out = append(out, n)
		}
	}
	return out
}

// Modmirror returns a modmirror command that runs on the node's machine.
func (n *Node) Modmirror(ctx context.Context, s *Cluster, args ...string) *exec.Cmd {
	cmd := commandAt(ctx, n.At, s.Bin, args...)
	cmd.Env = s.Env()
	return cmd
}

// Command runs a subcommand of modmirror cluster against a node.
func (s *Cluster) Command(n *Node, args ...string) (string, error) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()
	cmd := n.Modmirror(ctx, s, slices.Concat([]string{"cluster"}, args, []string{"--peer", n.Peer, "--cluster-token-file", s.Token})...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// View asks a node for its view of the cluster. Tests poll it, so it starts no process if the test
// can reach the node directly.
func (s *Cluster) View(n *Node) cluster.View {
	s.T.Helper()
	if n.At != nil {
		return s.ViewByCommand(n)
	}

	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()
	v, err := (&client.Client{Peer: n.Peer, TokenFile: s.Token}).View(ctx)
	if err != nil {
		s.T.Fatalf("the view of %s: %v", n.Name, err)
	}
	return v
}

// ViewByCommand is like [Cluster.View], but always runs "modmirror cluster status".
func (s *Cluster) ViewByCommand(n *Node) (v cluster.View) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()

	cmd := n.Modmirror(ctx, s, "cluster", "status", "--json", "--peer", n.Peer, "--cluster-token-file", s.Token)
	out, err := cmd.Output() // the command exits with 1 if there are problems
	if jerr := json.Unmarshal(out, &v); jerr != nil {
		s.T.Fatalf("cluster status of %s: %v, %v\n%s", n.Name, err, jerr, out)
	}
	return v
}

// Sees waits until a node's view of the cluster satisfies ok.
func (s *Cluster) Sees(n *Node, what string, ok func(cluster.View) bool) cluster.View {
	s.T.Helper()
	var v cluster.View
	s.Await(what, func() bool { v = s.View(n); return ok(v) }, func() string { b, _ := json.MarshalIndent(v, "", " "); return string(b) })
	return v
}

// Await waits up to a minute for cond to return true. On timeout, it fails the test and prints the
// result of last().
func (s *Cluster) Await(what string, cond func() bool, last func() string) {
	s.T.Helper()
	s.Within(time.Minute, what, cond, last)
}

// Within is like [Cluster.Await], but with a custom timeout.
func (s *Cluster) Within(limit time.Duration, what string, cond func() bool, last func() string) {
	s.T.Helper()
	if !Poll(limit, cond) {
		s.T.Fatalf("no %s within %v\n%s", what, limit, last())
	}
}

// Voters waits until every running node sees a leader and the given number of voters, all alive.
func (s *Cluster) Voters(want int) {
	s.T.Helper()
	for _, n := range s.Alive() {
		s.Sees(n, fmt.Sprintf("%d voters seen by %s", want, n.Name), func(v cluster.View) bool {
			return v.Quorum() == cluster.Quorum{Voters: want, Alive: want} && v.Leader != ""
		})
	}
}

// Leader returns the current leader. Nodes may briefly report a leader that has been stopped, so it
// waits until the reported one is running.
func (s *Cluster) Leader() *Node {
	s.T.Helper()
	v := s.Sees(s.Alive()[0], "leader", func(v cluster.View) bool {
		return v.Leader != "" && slices.ContainsFunc(s.Alive(), func(n *Node) bool { return n.Name == v.NameOf(v.Leader) })
	})
	return s.named(v.NameOf(v.Leader))
}

func (s *Cluster) named(name string) *Node {
	s.T.Helper()
	for _, n := range s.Nodes {
		if n.Name == name {
			return n
		}
	}
	s.T.Fatalf("no node %q", name)
	return nil
}

// AllSame waits until all running nodes have the same catalog and all its blobs.
func (s *Cluster) AllSame() {
	s.T.Helper()
	s.Agree(s.Alive()[0])
}

// AwaitTiles waits until n has fetched the checksum database tiles that it skipped during an
// outage, which fsck would report as missing. The timeout is long because the node's retry delay
// grows to over a minute.
func (s *Cluster) AwaitTiles(n *Node) {
	s.T.Helper()
	behind := regexp.MustCompile(`(?m)^modmirror_sumdb_tiles_behind\S* [^0].*`)
	var metrics []byte
	var err error

	s.Within(3*time.Minute, "tiles on "+n.Name, func() bool {
		metrics, err = BodyOf(n.HTTP(), n.URL+"/metrics")
		return err == nil && !behind.Match(metrics)
	}, func() string { return fmt.Sprintf("%s, %v", behind.Find(metrics), err) })
}

// Agree waits until n reports that all nodes have the same content.
func (s *Cluster) Agree(n *Node) {
	s.T.Helper()
	s.Sees(n, "agreement", func(v cluster.View) bool {
		for _, m := range v.Nodes {
			if !m.Alive || m.Seq != v.Nodes[0].Seq || m.Blobs != m.Seq || m.Missing != 0 {
				return false
			}
		}

		// A test may have turned the upstream off. Nodes report that only after some seconds.
		unexpected := func(p string) bool { return !strings.Contains(p, "its upstream is silent") }
		return len(v.Nodes) > 0 && !slices.ContainsFunc(v.Problems, unexpected)
	})
}
