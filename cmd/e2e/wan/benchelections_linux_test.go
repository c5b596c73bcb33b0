//go:build wan && bench

package wan

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/base/task"
	"modmirror/replicate/replicatetest/wannet"
)

// electionCase is a fault under which elections are counted, with zones 80 ms apart.
type electionCase struct {
	name       string
	loss       float64       // the share of lost packets
	outage     time.Duration // how long the leader's zone is partitioned, every ten seconds
	fsyncDelay time.Duration
	busyLoops  int // the number of processes that only use CPU time
}

func benchElectionsUnderFaults(t *testing.T) {
	compareElections(t, 5*time.Minute, 1,
		electionCase{name: "5% packet loss", loss: 0.05},
		electionCase{name: "outages of 0.6 s", outage: 600 * time.Millisecond},
		electionCase{name: "outages of 3 s", outage: 3 * time.Second},
		electionCase{name: "fsyncs of 100 ms", fsyncDelay: 100 * time.Millisecond})
}

// Here the counts differ much from run to run, so each release gets several clusters.
func benchElectionsUnderHeavyLoss(t *testing.T) {
	compareElections(t, 5*time.Minute, 7, electionCase{name: "30% packet loss", loss: 0.3})
}

func benchElectionsOnBusyCores(t *testing.T) {
	compareElections(t, time.Minute, 1, electionCase{name: "saturated cores", busyLoops: 4 * runtime.NumCPU()})
}

// compareElections runs all cases side by side, each also with the last release.
func compareElections(t *testing.T, lasts time.Duration, clusters int, cases ...electionCase) {
	older := harness.LastRelease.Build(t)
	var running sync.WaitGroup

	// The samples are filled when the clusters end. An empty bin stands for this release.
	start := func(c electionCase, bin string) (elections, leaderless harness.Samples) {
		elections, leaderless = make(harness.Samples, clusters), make(harness.Samples, clusters)
		for i := range clusters {
			running.Go(func() {
				t.Run(c.name, func(t *testing.T) {
					s := newDefaultSite(t, uint64(66+i))
					s.Bin = cmp.Or(bin, s.Bin)
					elections[i], leaderless[i] = c.count(t, s, lasts)
					t.Logf("%s: %v elections, %v s without a leader", s.Bin, elections[i], leaderless[i])
				})
			})
		}
		return elections, leaderless
	}

	var rows []harness.Row
	for _, c := range cases {
		elections := harness.Row{What: fmt.Sprintf("elections in %v with %s", lasts, c.name)}
		leaderless := harness.Row{What: "seconds without a leader"}
		elections.Peer, leaderless.Peer = start(c, older)
		elections.Mirror, leaderless.Mirror = start(c, "")
		rows = append(rows, elections, leaderless)
	}
	running.Wait()

	harness.WriteTable(os.Stdout, harness.LastRelease.Commit, "modmirror", rows)
}

// count starts the cluster, and returns by how much its term rises, and the seconds without a leader.
// A commit every ten seconds leaves the heartbeats alone on the links for most of the time, which is
// the harder case.
func (c electionCase) count(t *testing.T, site *wanSite, lasts time.Duration) (elections, leaderless float64) {
	s := &wanRun{wanSite: site}
	if c.fsyncDelay > 0 {
		s.Bin = harness.WithSlowDisk(t, s.Bin, c.fsyncDelay)
	}
	s.begin()
	before := s.term()

	var load sync.WaitGroup
	defer load.Wait()
	ctx, stop := context.WithTimeout(t.Context(), lasts)
	defer stop()
	load.Go(func() { s.keepWriting(ctx, s.Nodes[0], 10*time.Second) })
	sampled := make(chan float64, 1)
	load.Go(func() { sampled <- s.secondsWithoutLeader(ctx) })
	for range c.busyLoops {
		// The loop also ends if this process dies.
		load.Go(func() { _ = exec.CommandContext(ctx, "sh", "-c", "while kill -0 $PPID; do :; done").Run() })
	}

	link := farAway
	link.Loss = c.loss
	s.between(link)
	s.pass(lasts, func(int) {
		if c.outage == 0 || ctx.Err() != nil {
			return
		}

		lead, _ := s.waitLeader(s.Nodes)
		for _, zone := range s.otherZones(s.zoneOf[lead]) {
			s.net.Both(s.zoneOf[lead], zone, wannet.Policy{Block: true})
		}
		time.Sleep(c.outage)
		s.between(link)
	})
	return float64(s.term() - before), <-sampled
}

// secondsWithoutLeader looks for a leader once a second, until ctx is done.
func (s *wanSite) secondsWithoutLeader(ctx context.Context) (seconds float64) {
	leads := func(n *harness.Node) bool {
		st, err := s.nodeStatus(n)
		return err == nil && st.Node.Role == "leader"
	}
	for task.Sleep(ctx, time.Second) {
		if !slices.ContainsFunc(s.Nodes, leads) {
			seconds++
		}
	}
	return seconds
}
