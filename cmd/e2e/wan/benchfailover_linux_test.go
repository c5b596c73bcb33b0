//go:build wan && bench

package wan

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/replicate/replicatetest/wannet"
)

// otherBinary, such as the last release, takes turns with this tree.
var otherBinary = os.Getenv("BENCH_COMPARE")

func failoverRounds(t *testing.T) int {
	rounds, err := strconv.Atoi(cmp.Or(os.Getenv("BENCH_ROUNDS"), "20"))
	if err != nil || rounds < 1 {
		t.Fatalf("BENCH_ROUNDS=%q: want a positive number", os.Getenv("BENCH_ROUNDS"))
	}
	return rounds
}

// TestBenchFailover is run by `make bench-failover`, and needs root. Three nodes run in three zones
// with the default timeouts. It measures the time from SIGSTOP of the leader to the next commit, beside
// etcd on the same links. The cases run side by side, because they mostly wait.
func TestBenchFailover(t *testing.T) {
	fmt.Printf("\n%s, %s.\n\n", time.Now().UTC().Format(time.DateOnly), harness.MachineName())

	cases := []struct {
		name string
		trip time.Duration
	}{{"LAN", 0}, {"80ms", 80 * time.Millisecond}}
	noSlower := harness.Aim{Text: "≤ etcd", Met: func(_, ratio float64) bool { return ratio <= 1 }}
	slowest := func(s harness.Samples) harness.Samples { return harness.Samples{slices.Max(s)} }

	rows := make([][]harness.Row, len(cases))
	var running sync.WaitGroup
	for i, c := range cases {
		running.Go(func() {
			t.Run(c.name, func(t *testing.T) {
				etcd, mod, zip, other := failovers(t, c.trip)
				t.Logf("\netcd   %.2f\ngo.mod %.2f\nzip    %.2f", etcd, mod, zip)

				rows[i] = []harness.Row{
					{What: c.name + ": a go.mod or key, s", Peer: etcd, Mirror: mod, Aim: noSlower},
					{What: c.name + ": the slowest, s", Peer: slowest(etcd), Mirror: slowest(mod), Aim: noSlower},
					{What: c.name + ": a zip, s", Mirror: zip, Aim: atMost(3 + 12.5*c.trip.Seconds())},
				}
				if len(other) > 0 {
					what := fmt.Sprintf("%s: a go.mod, s (peer: %s)", c.name, filepath.Base(otherBinary))
					rows[i] = append(rows[i], harness.Row{What: what, Peer: other, Mirror: mod})
				}
			})
		})
	}
	running.Wait()

	harness.WriteTable(os.Stdout, "etcd", "modmirror", slices.Concat(rows...))
}

// failovers starts etcd and modmirror, and freezes their leaders in turns, so that both meet the same
// load. It returns the seconds of each failover, and those of otherBinary for a go.mod.
func failovers(t *testing.T, roundTrip time.Duration) (etcd, mod, zip, other harness.Samples) {
	start := func(bin string) *wanSite {
		s := newDefaultSite(t, 65)
		s.Bin = cmp.Or(bin, s.Bin)
		s.between(wannet.Policy{Delay: roundTrip / 2})
		s.begin()
		return s
	}

	s := start("")
	members, stopEtcd := s.startEtcd(t)
	defer stopEtcd()

	var otherSite *wanSite
	if otherBinary != "" {
		otherSite = start(otherBinary)
	}

	for range failoverRounds(t) {
		etcd = append(etcd, s.etcdFailover(t, members))
		modTime, zipTime := s.failover(t)
		mod, zip = append(mod, modTime), append(zip, zipTime)

		if otherSite != nil {
			modTime, _ = otherSite.failover(t)
			other = append(other, modTime)
		}
	}
	return etcd, mod, zip, other
}

// failover freezes the leader. It returns the seconds until a follower has committed a go.mod and a
// zip, which it was asked for right after the freeze.
func (s *wanSite) failover(t *testing.T) (mod, zip float64) {
	for _, n := range s.Nodes { // all have caught up, and a cluster in use has open connections
		if err := s.commit(n, artifact.Zip); err != nil {
			t.Fatal(err)
		}
	}
	lead, _ := s.waitLeader(s.Nodes)
	follower := s.others(s.zoneOf[lead])[rand.N(2)]

	thaw := freeze(t, lead.Cmd.Process)
	defer thaw()

	begin := time.Now()
	var clients sync.WaitGroup
	for kind, seconds := range map[artifact.Kind]*float64{artifact.Mod: &mod, artifact.Zip: &zip} {
		clients.Go(func() {
			if err := s.commit(follower, kind); err != nil {
				t.Error(err)
			}
			*seconds = time.Since(begin).Seconds()
		})
	}
	clients.Wait()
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

// freeze stops a child process at a random time between two heartbeats, and waits until it has
// stopped.
func freeze(t *testing.T, p *os.Process) (thaw func()) {
	t.Helper()
	send := func(signal os.Signal) {
		if err := p.Signal(signal); err != nil {
			t.Fatal(err)
		}
	}

	time.Sleep(200*time.Millisecond + rand.N(300*time.Millisecond))

	// On a busy machine, the process can commit another entry before all its threads have stopped.
	send(syscall.SIGSTOP)
	if _, err := syscall.Wait4(p.Pid, nil, syscall.WUNTRACED, nil); err != nil {
		t.Fatal(err)
	}
	return func() { send(syscall.SIGCONT) }
}

func atMost(x float64) harness.Aim {
	return harness.Aim{Text: "≤ " + harness.Number(x), Met: func(value, _ float64) bool { return value <= x }}
}
