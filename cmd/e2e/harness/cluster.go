package harness

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/replicate/peer"
)

// Cluster is a test cluster of modmirror processes that listen on loopback addresses. They share
// one upstream and one checksum database.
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
	Dir      string   // data directory
	Listen   string   // address for clients
	Peer     string   // address for other nodes and operator commands
	Via      string   // address at which peers reach the node, if that is not Peer
	Token    string   // file with a token that differs from the cluster's
	Bin      string   // binary to run instead of Site.Bin
	At       machine  // the machine that runs the node; nil means the local one
	Extra    []string // additional flags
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

	var listenErr, peerErr error
	n.Listen, listenErr = FreeAddress()
	n.Peer, peerErr = FreeAddress()
	if listenErr != nil || peerErr != nil {
		s.T.Fatal(listenErr, peerErr)
	}

	s.Nodes = append(s.Nodes, n)
	return n
}

// joinList returns the --join list, which is the same for every node.
func (s *Cluster) joinList() string {
	var all []string
	for _, n := range s.Nodes {
		all = append(all, cmp.Or(n.Via, n.Peer))
	}
	return strings.Join(all, ",")
}

// Args returns the command-line arguments for starting or restarting a node.
func (s *Cluster) Args(n *Node) []string {
	args := []string{
		"--data-dir", n.Dir,
		"--node-id", n.Name,
		"--peer-listen", n.Peer,
		"--bootstrap-expect", "3",
		"--join", s.joinList(),
		"--cluster-token-file", cmp.Or(n.Token, s.Token),
		"--drain-delay", "0s",
	}
	return slices.Concat(args, s.Source, n.Extra)
}

// Launch starts a node without waiting for it to become ready.
func (s *Cluster) Launch(n *Node) {
	s.T.Helper()
	s.LaunchWith(n, s.Args(n)...)
}

// LaunchWith is like [Cluster.Launch], but uses the given command-line arguments.
func (s *Cluster) LaunchWith(n *Node, args ...string) {
	s.T.Helper()
	logFile := filepath.Join(s.Dir, n.Name+".log")
	p, err := LaunchAt(n.At, cmp.Or(n.Bin, s.Bin), s.Dir, logFile, n.Listen, append(s.Env(), n.Env...), args)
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

// StartNodes starts the given nodes, or all nodes if none is given, and waits until they are ready.
func (s *Cluster) StartNodes(nodes ...*Node) {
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

// Command returns a modmirror command that runs on the node's machine.
func (n *Node) Command(ctx context.Context, s *Cluster, args ...string) *exec.Cmd {
	cmd := commandAt(ctx, n.At, s.Bin, args...)
	cmd.Env = s.Env()
	return cmd
}

// RunClusterCommand runs a subcommand of modmirror cluster against a node.
func (s *Cluster) RunClusterCommand(n *Node, args ...string) (string, error) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()

	nodeFlags := []string{"--peer", n.Peer, "--cluster-token-file", s.Token}
	cmd := n.Command(ctx, s, slices.Concat([]string{"cluster"}, args, nodeFlags)...)
	out, err := cmd.CombinedOutput()
	return string(out), err
}
