package server

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest/memdir"
)

// Simulation of whole clusters. testdata/simulation.md lists the faults and the invariants.
//
// A seed chooses a cluster, four simulated minutes of faults, and the requests of clients. The nodes
// are those of `modmirror serve`, with parsed flags and TLS. They run in one bubble of
// testing/synctest, whose clock advances when all goroutines wait.
//
//   - sim_net_test.go, sim_disk_test.go, sim_source_test.go: the network, the disks, and the upstream
//     with its checksum database.
//   - sim_cluster_test.go: machines, and the processes on them.
//   - sim_fault_test.go: the faults, and the repair at the end.
//   - sim_client_test.go, sim_check_test.go: the clients, and the invariants of replication.
//   - sim_own_test.go, sim_auditor_test.go: the own checksum database (I13).
//   - sim_rules_test.go: tokens, the policy and removals (I14).
//   - sim_health_test.go: the health that nodes report (I15).
//   - sim_outage_test.go: requests and commands that must work in an outage (I16).
//   - sim_bucket_test.go: a faulty bucket, and the backup in it (I17).
//   - sim_hiccup_test.go, sim_passing_test.go: short faults, in a run of their own (I18).
//   - sim_uploads_test.go: publishers who race (I19).
//   - sim_watchdog_test.go: fails a run that is stuck.
//
// The seed does not fix the order in which goroutines run, so the trace of a failed run is kept.
var (
	simSeeds = flag.Int("sim.seeds", 1, "how many seeds TestSimulation runs")
	simFirst = flag.Uint64("sim.first", 1, "the first of these seeds")
	simKeep  = flag.Bool("sim.keep", false, "keep the trace of each seed, also of those that pass")
)

// simulateSeeds runs a scenario for each seed of the flags.
func simulateSeeds(t *testing.T, scenario func(*sim)) {
	for i := range *simSeeds {
		seed := *simFirst + uint64(i)
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			simulate(t, seed, scenario)
		})
	}
}

// simulate runs one seed.
func simulate(t *testing.T, seed uint64, scenario func(*sim)) {
	begin := time.Now()
	dir := memdir.New(t)
	simBubble(t, dir, func(t *testing.T, trace *simTrace) {
		s, err := newSim(seed, dir, trace)
		if err != nil {
			t.Fatal(err)
		}
		if s.check.verifier, err = note.NewVerifier(s.source.main.Key()); err != nil {
			t.Fatal(err)
		}
		endless := time.AfterFunc(2*time.Hour, func() { // a deadlock of channels lets the clock run on
			debug.SetTraceback("all")
			panic(fmt.Sprintf("seed %d has not ended after two simulated hours", seed))
		})
		scenario(s)
		endless.Stop()
		c := s.check
		c.mu.Lock()
		broken, counts := c.broken, c.counts
		c.mu.Unlock()
		if len(broken) == 0 && !*simKeep {
			t.Logf("%v simulated: %v", time.Since(trace.begin).Round(time.Second), counts)
			return
		}
		file, err := trace.save(seed)
		if err != nil {
			t.Error(err)
		}
		if len(broken) == 0 {
			t.Logf("%v simulated, %v; trace: %s", time.Since(trace.begin).Round(time.Second), counts, file)
			return
		}
		t.Errorf("seed %d: %s\n\nlast of the trace:\n%s\n\nall of it: %s\nagain: make sim SEED=%d",
			seed, strings.Join(broken, "\n"), trace.tail(60), file, seed)
	})
	t.Logf("took %v", time.Since(begin).Round(time.Millisecond))
}

// run is the simulation.
func (s *sim) run() {
	if s.seed%3 == 0 { // clients that wait send fewer requests, so most seeds do without
		s.retryFor = retry.DefaultWindow
	}
	s.trace.add("sim", "seed %d: %d voters and %d replicas, without a quorum: %s, short log: %v", s.seed, s.voters, len(s.nodes)-s.voters, s.loss, s.short)
	s.addModules()
	s.publish(s.rng, simProbed.Path, simProbed.Version)
	own := newSimOwn(s)
	for _, n := range s.nodes {
		n.private = privateOf(fmt.Sprintf(`[{match: corp.example, read: anyone, upstream: %[1]q}, {match: %[2]s, upstream: %[1]q}, %[3]s]`,
			"http://"+simUpstream, simSecret, simUploadEntry))
		n.extra = []string{"--list-ttl", simListTTL.String()}
	}
	stop := make(chan struct{})
	if s.seed%3 == 2 {
		s.useBucket()
		s.useCaches()
		s.clients.Go(func() { s.bucket.misbehave(stop) })
	}
	for _, n := range s.nodes {
		n.start()
	}
	for i := range 4 {
		s.clients.Go(func() { s.client(i+1, stop) })
	}
	uploads := &simUploads{sim: s}
	for _, actor := range []func(chan struct{}){s.ticker, s.rules.run, s.rules.probeAll, s.watchHealth, s.stepClock, uploads.run} {
		s.clients.Go(func() { actor(stop) })
	}
	databases := map[string]string{simDatabase: s.source.main.Key()}
	if own != nil {
		databases[own.name] = own.gosumdb
		s.clients.Go(func() { own.audit(stop) })
	}
	s.steps(s.faults, s.settle)
	close(stop)
	s.clients.Wait()
	if own != nil {
		own.private = append(own.private, uploads.tried...)
	}
	s.steps(
		func() { s.awaitWhole(simSettle) }, // again, to include the last client requests
		s.rules.ensureReader, s.behindOnRules, s.rules.checkHealed,
		own.checkHealed, // first, because lists leave out versions while no head is signed
		func() { s.awaitWhole(simSettle) },
		s.check.tick, s.check.everywhere, s.check.linear, s.bucket.checkHealed, uploads.checkHealed,
		func() { s.outage(databases) },
	)
	s.end()
}

// steps runs each step, until an invariant is violated.
func (s *sim) steps(steps ...func()) {
	for _, step := range steps {
		if !s.broken() {
			step()
		}
	}
}

// inBackground runs f beside the test. Before any node stops, end cancels f and waits for it.
func (s *sim) inBackground(f func(ctx context.Context)) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { f(ctx) })

	s.background = append(s.background, func() {
		cancel()
		running.Wait()
	})
}

// end stops everything, so that nothing is left in the bubble.
func (s *sim) end() {
	for _, stop := range s.background {
		stop()
	}

	for _, n := range s.nodes {
		n.stop()
	}
	s.lives.Wait()
	s.source.http.Close()
	s.source.host.Die(true)
	for _, n := range s.nodes {
		if n.back != nil {
			n.back()
		}
	}
	time.Sleep(time.Minute) // a closed server does not wait for its handlers, which may wait for a slow disk
}

func (s *sim) broken() bool {
	select {
	case <-s.check.stop:
		return true
	default:
		return false
	}
}

// addModules publishes the initial modules.
func (s *sim) addModules() {
	for i := range 8 + s.rng.IntN(6) {
		s.publish(s.rng, simModule(i), "v1.0.0")
	}
}

// simModule returns the path of the module with this number. Every fourth one is private.
func simModule(i int) string {
	if i%4 == 3 {
		return fmt.Sprintf("%s/m%d", simSecret, i)
	}
	return fmt.Sprintf("example.com/m%d", i)
}

// publish makes a new version of a module.
func (s *sim) publish(rng *rand.Rand, path, version string) {
	var requires []module.Version
	all := s.source.versions()
	for range rng.IntN(3) {
		if len(all) > 0 {
			requires = append(requires, all[rng.IntN(len(all))])
		}
	}
	s.source.publish(module.Version{Path: path, Version: version}, requires, 1<<(6+rng.IntN(12)), rng.IntN(8) == 0)
}

// sleep waits, and returns early if an invariant is violated.
func (s *sim) sleep(d time.Duration) { s.pause(d, nil) }

// pause waits for d. It returns false at once if stop is closed, or an invariant is violated.
func (s *sim) pause(d time.Duration, stop chan struct{}) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-stop:
	case <-s.check.stop:
	}
	return false
}

// ticker periodically checks all catalogs, and publishes new versions.
func (s *sim) ticker(stop chan struct{}) {
	rng := rand.New(rand.NewPCG(s.seed, 99))
	tick := time.NewTicker(2 * time.Second)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			s.check.tick()
			s.noteLeader()
			if rng.IntN(2) == 0 {
				s.publish(rng, simModule(rng.IntN(12)), fmt.Sprintf("v1.%d.0", len(s.source.versions())))
			}
		case <-stop:
			return
		}
	}
}
