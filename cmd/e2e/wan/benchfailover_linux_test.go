//go:build wan && bench

package wan

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"sync"
	"syscall"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/replicate/replicatetest/wannet"
)

const (
	failoverRounds = 5
	lossTime       = 10 * time.Minute
)

// TestBenchFailover is run by `make bench-failover`, and needs root. Three nodes run in three zones
// with the default timeouts. The part "freeze" measures the time from SIGSTOP of the leader to the
// next commit, beside etcd on the same links. The part "loss" counts needless elections.
func TestBenchFailover(t *testing.T) {
	var rows []harness.Row
	t.Run("freeze", func(t *testing.T) {
		for _, link := range []struct {
			name string
			trip time.Duration
			aim  harness.Aim
		}{
			{"LAN", 0, atMost(3)},
			{"80ms", 80 * time.Millisecond, atMost(4)},
			{"200ms", 200 * time.Millisecond, atMost(6)},
		} {
			t.Run(link.name, func(t *testing.T) {
				s := newDefaultSite(t, 65)
				s.between(wannet.Policy{Delay: link.trip / 2})
				etcd := s.etcdFailovers(t)
				mod, zip := s.failovers(t)

				what := link.name + ": from freezing the leader to the commit of "
				rows = append(rows,
					harness.Row{What: what + "a go.mod or key, s", Peer: etcd, Mirror: mod, Aim: link.aim},
					harness.Row{What: what + "a zip, s", Mirror: zip, Aim: link.aim})
			})
		}
	})
	t.Run("loss", func(t *testing.T) {
		rows = append(rows, harness.Row{
			What:   "80ms: elections in ten minutes with 5% packet loss",
			Mirror: harness.Samples{electionsUnderLoss(t)},
			Aim:    atMost(1),
		})
	})

	fmt.Printf("\n%s, %s.\n\n", time.Now().UTC().Format(time.DateOnly), harness.MachineName())
	harness.WriteTable(os.Stdout, "etcd", "modmirror", rows)
}

// failovers starts the cluster and freezes its leader several times. It returns the seconds until a
// follower has committed a go.mod and a zip, which it was asked for right after the freeze.
func (s *wanSite) failovers(t *testing.T) (mod, zip harness.Samples) {
	s.begin()
	for range failoverRounds {
		lead, _ := s.waitLeader(s.Nodes)
		follower := s.others(s.zoneOf[lead])[0]
		if err := s.commit(follower, artifact.Zip); err != nil { // a cluster in use has open connections
			t.Fatal(err)
		}

		thaw := freeze(t, lead.Cmd.Process)
		begin := time.Now()
		var clients sync.WaitGroup
		for kind, times := range map[artifact.Kind]*harness.Samples{artifact.Mod: &mod, artifact.Zip: &zip} {
			clients.Go(func() {
				if err := s.commit(follower, kind); err != nil {
					t.Error(err)
				}
				*times = append(*times, time.Since(begin).Seconds())
			})
		}
		clients.Wait()

		thaw()
		s.waitSameCatalog(time.Minute)
	}
	return mod, zip
}

// commit requests a file of a new version from a node, until the response says that it is committed.
func (s *wanSite) commit(n *harness.Node, kind artifact.Kind) error {
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()

	m, _ := s.fresh(1000)
	for {
		a, err := getVia(ctx, n.HTTP(), n.URL+harness.ArtifactPath(m, kind))
		if err != nil || a.Code != http.StatusOK {
			return fmt.Errorf("%v of %v at %s: %d %.200q, %v", kind, m, n.Name, a.Code, a.Body, err)
		}
		if a.Committed {
			return nil
		}
		task.Sleep(ctx, 100*time.Millisecond)
	}
}

// freeze stops a child process, and waits until it has stopped.
func freeze(t *testing.T, p *os.Process) (thaw func()) {
	t.Helper()
	send := func(signal os.Signal) {
		if err := p.Signal(signal); err != nil {
			t.Fatal(err)
		}
	}

	// On a busy machine, the process can commit another entry before all its threads have stopped.
	send(syscall.SIGSTOP)
	if _, err := syscall.Wait4(p.Pid, nil, syscall.WUNTRACED, nil); err != nil {
		t.Fatal(err)
	}
	return func() { send(syscall.SIGCONT) }
}

// electionsUnderLoss returns by how much the term rises. A commit every ten seconds leaves the
// heartbeats alone on the links for most of the time, which is the harder case.
func electionsUnderLoss(t *testing.T) float64 {
	s := &wanRun{wanSite: newDefaultSite(t, 66)}
	s.begin()
	before := s.term()

	lossy := farAway
	lossy.Loss = 0.05
	s.between(lossy)
	s.pass(lossTime, func(i int) {
		if err := s.commit(s.Nodes[i%len(s.Nodes)], artifact.Mod); err != nil {
			t.Error(err)
		}
	})
	return float64(s.term() - before)
}
