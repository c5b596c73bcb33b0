package raftadapter

import (
	"flag"
	"math"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

var electionSeeds = flag.Uint64("election-seeds", 1, "runs of each case of TestWatchingTheLeaderAddsNoElections")

// electionFaults are the faults of a cluster whose voters are 80 ms apart.
type electionFaults struct {
	loss   float64       // the share of packets that TCP must send again
	fsync  time.Duration // the mean time of an fsync
	outage time.Duration // the longest partition of the leader; each write is followed by one
}

// count returns the elections during 20 writes, ten seconds apart. The seed fixes the outages, but
// not raft's random timers, which also decide which packet gets which delay.
func (f electionFaults) count(t *testing.T, seed uint64, older string) (elections float64) {
	outages := rand.New(rand.NewPCG(seed, 1))
	delays := rand.New(rand.NewPCG(seed, 2))
	var mu sync.Mutex // guards delays

	config := votersConfig{ids: "abc", older: older, trip: wanTrip}
	config.packetDelay = func() (total time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		for pause := wanTrip + 200*time.Millisecond; delays.Float64() < f.loss && total < RPCTimeout; pause *= 2 {
			total += pause
		}
		return total
	}
	config.diskDelay = func() time.Duration {
		mu.Lock()
		defer mu.Unlock()
		return time.Duration(delays.ExpFloat64() * float64(f.fsync))
	}

	synctest.Test(t, func(t *testing.T) {
		c := newVoters(t, config)
		for range 20 {
			c.write()
			if f.outage > 0 {
				leader, _ := c.waitLeader(c.ids)
				c.cut(leader, c.ids)
				time.AfterFunc(time.Duration(outages.Int64N(int64(f.outage))), c.network.Heal)
			}
			time.Sleep(10 * time.Second)
		}
		elections = float64(c.elections())
	})
	return elections
}

func TestWatchingTheLeaderAddsNoElections(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	for name, faults := range map[string]electionFaults{
		"5% packet loss":              {loss: 0.05},
		"30% packet loss":             {loss: 0.3},
		"slow disks":                  {fsync: 300 * time.Millisecond},
		"short outages":               {outage: 1500 * time.Millisecond},
		"long outages and slow disks": {outage: 5 * time.Second, fsync: 300 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			var without, with float64
			for seed := range *electionSeeds {
				without += faults.count(t, seed, "abc")
				with += faults.count(t, seed, "")
			}
			t.Logf("%v elections with WatchLeader, %v without", with, without)

			// The counts are random, so allow four standard deviations of their difference.
			if limit := without + 4*math.Sqrt(with+without); with > limit {
				t.Errorf("got %v elections, want at most %.0f", with, limit)
			}
		})
	}
}
