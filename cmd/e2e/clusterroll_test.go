//go:build long

package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

func get(b *harness.Balancer, path string) ([]byte, error) {
	var errs []error
	at := int(b.Turn.Add(1))
	for i := range b.Urls {
		body, err := harness.BodyOf(b.Client, b.Urls[(at+i)%len(b.Urls)]+path)
		if err == nil {
			return body, nil
		}
		errs = append(errs, err)
	}
	return nil, errors.Join(errs...)
}

// A rolling restart behind a balancer fails no request, and afterwards all nodes are members as before.
func TestRollingRestart(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	r := rand.New(rand.NewPCG(7, 8))
	var all []module.Version
	for i := range 40 {
		all = append(all, s.AddRandom(r, fmt.Sprintf("example.com/roll%d", i)))
	}
	s.StartNodes()
	s.WaitVoters(3)
	b := s.NewBalancer()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	failed := make(chan error, 1)
	var asked atomic.Int64
	go func() {
		for i := 0; ctx.Err() == nil; i++ {
			m := all[i%len(all)]
			for _, path := range []string{harness.ArtifactPath(m, artifact.Info), harness.ArtifactPath(m, artifact.Mod), lookupPath(m), harness.ArtifactPath(m, artifact.Zip)} {
				if _, err := get(b, path); err != nil {
					failed <- err
					return
				}
				asked.Add(1)
			}
		}
		failed <- nil
	}()
	for _, n := range s.Nodes {
		before := asked.Load()
		if err := n.Stop(time.Minute); err != nil {
			t.Fatal(err)
		}
		s.WaitFor("requests without "+n.Name, func() bool { return asked.Load() > before+20 || len(failed) > 0 }, func() string { return "" })
		s.StartNodes(n)
		s.WaitVoters(3)
	}
	cancel()
	if err := <-failed; err != nil {
		t.Fatal(err)
	}
	t.Logf("%d requests", asked.Load())
	s.WaitInSync()
}

// A leader that is stopped hands over the leadership, so no request waits for an election.
func TestLeaderHandsOver(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	for _, n := range s.Nodes {
		n.Extra = []string{"--log-level", "debug"}
	}
	s.StartNodes()
	s.WaitVoters(3)
	lead, logged := s.WaitLeader(), map[*harness.Node]int{}
	for _, n := range s.Nodes {
		logged[n] = len(n.Output())
	}
	if err := lead.Stop(time.Minute); err != nil {
		t.Fatal(err)
	}
	if out := lead.Output(); harness.HasLine(out, "the leadership was not handed over") {
		t.Errorf("the leadership was not handed over:\n%s", harness.Tail(out, 3000))
	}
	next := s.WaitLeader()
	if out := next.Output()[logged[next]:]; next == lead || harness.HasLine(out, "heartbeat timeout reached") {
		t.Errorf("%s leads, and has not taken over at once:\n%s", next.Name, harness.Tail(out, 3000))
	}
}
