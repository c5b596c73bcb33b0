//go:build long

package e2e

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// A client whose fetches hang holds up no other one, also if other nodes fetch for both.
func TestGreedyClient(t *testing.T) {
	t.Parallel()
	const fetches = 4
	s := harness.NewCluster(t, 3)
	for _, n := range s.Nodes {
		n.Extra = []string{"--max-fetches", fmt.Sprint(fetches)}
	}
	s.StartNodes()
	s.WaitVoters(3)
	// A node owns no fetches while its last status is from the time of the election.
	s.WaitInSyncAt(s.Nodes[0])
	ask := func(ip, path string) error { // 127.0.0.0/8 is this machine; only Linux has all of it
		dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(ip)}}
		client := &http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}, Timeout: 30 * time.Second}
		resp, err := client.Get(s.Nodes[0].URL + path)
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if b, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != 200 {
			return fmt.Errorf("%s: %s %s, %v", path, resp.Status, b, err)
		}
		return nil
	}
	r := rand.New(rand.NewPCG(21, 22))
	var greedy sync.WaitGroup
	defer greedy.Wait()
	defer s.Upstream.Release()
	for i := range 40 {
		m := s.AddRandom(r, fmt.Sprintf("example.com/slow%d", i))
		s.Upstream.Stall(m, artifact.Mod, 1)
		greedy.Go(func() { _ = ask("127.0.0.2", harness.ArtifactPath(m, artifact.Mod)) }) // it may have no answer
	}
	hanging := func() (n int) {
		for _, r := range s.Upstream.Requests() {
			if strings.HasPrefix(r.Path, "/example.com/slow") {
				n++
			}
		}
		return n
	}
	s.WaitFor("nodes that have all their places taken", func() bool { return hanging() >= fetches*len(s.Nodes) }, func() string { return fmt.Sprint(hanging()) })
	for i := range 9 { // each node fetches some of them
		if err := ask("127.0.0.3", harness.ArtifactPath(s.AddRandom(r, fmt.Sprintf("example.com/other%d", i)), artifact.Mod)); err != nil {
			t.Errorf("another client: %v", err)
		}
	}
}
