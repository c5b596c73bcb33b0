package harness

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"modmirror/cmd/internal/client"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/cluster"
)

// View asks a node for its view of the cluster. It queries a local node directly instead of running
// a command, because tests call View in a loop and starting a process is slow.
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

	cmd := n.Command(ctx, s, "cluster", "status", "--json", "--peer", n.Peer, "--cluster-token-file", s.Token)
	out, err := cmd.Output() // the command exits with 1 if there are problems
	if jsonErr := json.Unmarshal(out, &v); jsonErr != nil {
		s.T.Fatalf("cluster status of %s: %v, %v\n%s", n.Name, err, jsonErr, out)
	}
	return v
}

// WaitView waits until a node's view of the cluster satisfies ok.
func (s *Cluster) WaitView(n *Node, what string, ok func(cluster.View) bool) cluster.View {
	s.T.Helper()
	var v cluster.View
	satisfied := func() bool {
		v = s.View(n)
		return ok(v)
	}
	describe := func() string {
		b, _ := json.MarshalIndent(v, "", " ")
		return string(b)
	}

	s.WaitFor(what, satisfied, describe)
	return v
}

// WaitFor waits up to a minute for cond to return true. On timeout, it fails the test and prints
// the result of describe().
func (s *Cluster) WaitFor(what string, cond func() bool, describe func() string) {
	s.T.Helper()
	poll.WaitFor(s.T, what, cond, describe)
}

// WaitWithin is like [Cluster.WaitFor], but with a custom timeout.
func (s *Cluster) WaitWithin(limit time.Duration, what string, cond func() bool, describe func() string) {
	s.T.Helper()
	poll.WaitWithin(s.T, limit, what, cond, describe)
}

// WaitVoters waits until every running node sees a leader and the given number of voters, all
// alive.
func (s *Cluster) WaitVoters(want int) {
	s.T.Helper()
	for _, n := range s.Alive() {
		s.WaitView(n, fmt.Sprintf("%d voters seen by %s", want, n.Name), func(v cluster.View) bool {
			return v.Quorum() == cluster.Quorum{Voters: want, Alive: want} && v.Leader != ""
		})
	}
}

// WaitLeader returns the current leader. Nodes may briefly report a leader that has been stopped,
// so it waits until the reported one is running.
func (s *Cluster) WaitLeader() *Node {
	s.T.Helper()
	v := s.WaitView(s.Alive()[0], "leader", func(v cluster.View) bool {
		isLeader := func(n *Node) bool { return n.Name == v.NameOf(v.Leader) }
		return v.Leader != "" && slices.ContainsFunc(s.Alive(), isLeader)
	})
	return s.nodeByName(v.NameOf(v.Leader))
}

func (s *Cluster) nodeByName(name string) *Node {
	s.T.Helper()
	for _, n := range s.Nodes {
		if n.Name == name {
			return n
		}
	}
	s.T.Fatalf("no node %q", name)
	return nil
}

// WaitInSync waits until all running nodes have the same catalog and all its blobs.
func (s *Cluster) WaitInSync() {
	s.T.Helper()
	s.WaitInSyncAt(s.Alive()[0])
}

// WaitTiles waits until n has fetched the checksum database tiles that it skipped during an
// outage, which fsck would report as missing. The timeout is long because the node's retry delay
// grows to over a minute.
func (s *Cluster) WaitTiles(n *Node) {
	s.T.Helper()
	behind := regexp.MustCompile(`(?m)^modmirror_sumdb_tiles_behind\S* [^0].*`)
	var metrics []byte
	var err error

	s.WaitWithin(3*time.Minute, "tiles on "+n.Name, func() bool {
		metrics, err = BodyOf(n.HTTP(), n.URL+"/metrics")
		return err == nil && !behind.Match(metrics)
	}, func() string { return fmt.Sprintf("%s, %v", behind.Find(metrics), err) })
}

// WaitInSyncAt waits until n reports that all nodes have the same content.
func (s *Cluster) WaitInSyncAt(n *Node) {
	s.T.Helper()
	s.WaitView(n, "agreement", func(v cluster.View) bool {
		for _, m := range v.Nodes {
			hasAllBlobs := m.Blobs == m.Seq && m.Missing == 0
			if !m.Alive || m.Seq != v.Nodes[0].Seq || !hasAllBlobs {
				return false
			}
		}

		// Ignore reports of an unreachable upstream, because a test may have stopped it on purpose.
		// Such a report appears only after some seconds, so checking it would make tests flaky.
		// Nodes of older releases call that upstream silent.
		unexpected := func(p string) bool {
			return !strings.Contains(p, "upstream is unreachable") && !strings.Contains(p, "upstream is silent")
		}
		return len(v.Nodes) > 0 && !slices.ContainsFunc(v.Problems, unexpected)
	})
}
