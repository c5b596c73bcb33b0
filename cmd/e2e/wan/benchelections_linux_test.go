//go:build wan && bench

package wan

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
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
	compareElections(t, 5*time.Minute,
		electionCase{name: "5% packet loss", loss: 0.05},
		electionCase{name: "30% packet loss", loss: 0.3},
		electionCase{name: "outages of 0.6 s", outage: 600 * time.Millisecond},
		electionCase{name: "outages of 3 s", outage: 3 * time.Second},
		electionCase{name: "fsyncs of 100 ms", fsyncDelay: 100 * time.Millisecond})
}

func benchElectionsOnBusyCores(t *testing.T) {
	compareElections(t, time.Minute, electionCase{name: "saturated cores", busyLoops: 4 * runtime.NumCPU()})
}

// compareElections runs all cases side by side, each also with the last release that left the
// detection of a failed leader to raft.
func compareElections(t *testing.T, lasts time.Duration, cases ...electionCase) {
	older := harness.Release(t, harness.EighthRelease).Bin

	rows := make([]harness.Row, len(cases))
	var running sync.WaitGroup
	for i, c := range cases {
		rows[i].What = fmt.Sprintf("elections in %v with %s", lasts, c.name)
		running.Go(func() {
			t.Run(c.name, func(t *testing.T) { rows[i].Mirror = c.count(t, newDefaultSite(t, 66), lasts) })
		})
		running.Go(func() {
			t.Run(c.name+", older", func(t *testing.T) {
				s := newDefaultSite(t, 66)
				s.Bin = older
				rows[i].Peer = c.count(t, s, lasts)
			})
		})
	}
	running.Wait()

	harness.WriteTable(os.Stdout, harness.EighthRelease, "modmirror", rows)
}

// count starts the cluster, and returns by how much its term rises. A commit every ten seconds leaves
// the heartbeats alone on the links for most of the time, which is the harder case.
func (c electionCase) count(t *testing.T, site *wanSite, lasts time.Duration) harness.Samples {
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
	return harness.Samples{float64(s.term() - before)}
}
