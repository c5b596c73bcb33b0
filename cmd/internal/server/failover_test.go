//go:build long

package server

import (
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/replicate"
)

// withTrip gives the nodes the default timeouts, a private source, and a round-trip time.
func withTrip(trip time.Duration) func(*simNode) {
	return func(n *simNode) {
		n.sim.net.setTrip(trip)
		n.sim.retryFor = retry.DefaultWindow
		servePrivate(n)
	}
}

// The times are simulated, so the machine's load does not change them. raft's timers are random,
// so the limit is on the median.
func TestFailoverTime(t *testing.T) {
	const rounds = 15

	for trip, limit := range map[time.Duration]time.Duration{
		200 * time.Microsecond: 3 * time.Second,
		80 * time.Millisecond:  4 * time.Second,
		200 * time.Millisecond: 6 * time.Second,
	} {
		t.Run(trip.String(), func(t *testing.T) {
			inZones(t, 1, withTrip(trip), func(z *zones) {
				times := map[string][]time.Duration{}
				for round := range rounds {
					for what, took := range z.freezeLeader(round) {
						times[what] = append(times[what], took)
					}
				}

				for what, all := range times {
					slices.Sort(all)
					z.t.Logf("%s: median %v, from %v to %v", what, all[rounds/2], all[0], all[rounds-1])
					if all[rounds/2] > limit {
						z.t.Errorf("%s is committed after %v, want a median of at most %v", what, all, limit)
					}
				}
			})
		})
	}
}

// freezeLeader drops all packets of the leader, and returns how long a follower then needs to commit
// each kind of file. The frozen leader is the node that should fetch the zips.
func (z *zones) freezeLeader(round int) map[string]time.Duration {
	leader := z.lead().node
	follower := z.nodes[(leader.number+1)%3]
	paths := map[string]string{
		"a go.mod":      harness.ArtifactPath(z.add(fmt.Sprint("mod", round, "-"), 1, 1000)[0], artifact.Mod),
		"a public zip":  harness.ArtifactPath(z.addOwnedBy(leader, fmt.Sprint("example.com/zip", round)), artifact.Zip),
		"a private zip": harness.ArtifactPath(z.addOwnedBy(leader, fmt.Sprint("corp.example/zip", round)), artifact.Zip),
	}

	z.cutOff(leader.zone)
	begin := time.Now()
	var mu sync.Mutex // guards times
	var clients sync.WaitGroup
	times := map[string]time.Duration{}
	for what, path := range paths {
		clients.Go(func() {
			if a, _ := follower.serving().ask(path); a.status != http.StatusOK || a.header.Get("Modmirror-Committed") != "" {
				z.t.Errorf("%s: status %d %s, header %v; want 200, committed", what, a.status, a.reason(), a.header)
			}

			mu.Lock()
			defer mu.Unlock()
			times[what] = time.Since(begin)
		})
	}
	clients.Wait()

	z.net.heal()
	z.noticed(leader.zone, true)
	z.awaitAll()
	return times
}

// addOwnedBy publishes a module whose path starts with prefix, and that n fetches for the cluster.
func (z *zones) addOwnedBy(n *simNode, prefix string) module.Version {
	for i := 0; ; i++ {
		m := module.Version{Path: fmt.Sprint(prefix, "-", i), Version: "v1.0.0"}
		if len(n.serving().n.cluster.Owners.Of(m.String()).Ahead) == 0 {
			z.source.publish(m, nil, 1000, false)
			return m
		}
	}
}

// losePackets makes all links between nodes lose a fraction of their traffic.
func (s *sim) losePackets(part float64) {
	for _, from := range s.nodes {
		for _, to := range s.nodes {
			s.net.setLoss(from.ip, to.ip, part)
		}
	}
}

func TestLittlePacketLossKeepsTheLeader(t *testing.T) {
	inZones(t, 1, withTrip(80*time.Millisecond), func(z *zones) {
		term := func() uint64 {
			st, err := z.nodes[0].serving().n.replica.Status(z.t.Context())
			if err != nil {
				z.t.Error(err)
			}
			return st.Term
		}
		before := term()

		z.losePackets(0.05)
		time.Sleep(10 * time.Minute)
		if got := term() - before; got > 1 {
			z.t.Errorf("got %d elections in ten minutes, want at most 1", got)
		}
	})
}

// With the default timeouts, these faults may cause elections, but fail no build.
func TestBadLinksFailNoBuild(t *testing.T) {
	const lasts = 2 * time.Minute

	simulate(t, seedWithOwnSumDB, func(s *sim) {
		s.net.setTrip(80 * time.Millisecond)
		p := startForPartitions(s, replicate.ProfileAuto)
		defer p.end()

		p.during("30% packet loss", lasts, p.nodes, func() {
			p.losePackets(0.3)
			p.sleep(lasts)
			p.net.heal()
		})
		p.awaitWhole(simSettle)

		flapping := p.lead().node
		others := []string{p.nodes[(flapping.number+1)%3].ip, p.nodes[(flapping.number+2)%3].ip}
		p.during("a flapping link", lasts, p.nodes, func() {
			for end := time.Now().Add(lasts); time.Now().Before(end); {
				for _, w := range apart(flapping.ip, others...) {
					p.net.setCut(w.from, w.to, true)
				}
				p.sleep(time.Duration(1+p.rng.IntN(10)) * time.Second)
				p.net.heal()
				p.sleep(time.Duration(1+p.rng.IntN(10)) * time.Second)
			}
		})
	})
}
