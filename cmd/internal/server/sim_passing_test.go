//go:build long

package server

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/units"
	"modmirror/replicate"
)

// TestSimulationOfPassingFaults checks I18: a fault that passes within half a minute fails no build,
// and a longer one costs little. The faults come one after the other, so that each is short.
func TestSimulationOfPassingFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	simulateSeeds(t, func(s *sim) {
		voters := 3
		if s.seed%5 == 0 {
			voters = 1
		}
		newSimPassing(s, voters).run()
	})
}

func TestSimulationOfPartitions(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	simulateSeeds(t, func(s *sim) {
		profile := []string{replicate.ProfileLAN, replicate.ProfileWAN}[s.rng.IntN(2)]
		var shapes []partitionShape
		for _, i := range s.rng.Perm(len(partitionShapes))[:3] {
			shapes = append(shapes, partitionShapes[i])
		}
		outlastPartitions(s, profile, shapes...)
	})
}

func (p *simPassing) run() {
	defer p.end()
	defer close(p.spoiler.ended)
	p.trace.add("sim", "seed %d: %d voters, without a quorum: %s", p.seed, p.voters, p.loss)
	for _, n := range p.nodes {
		n.start()
	}

	episodes := []func(){p.singleFailures}
	for _, how := range simHiccups {
		episodes = append(episodes, func() { p.shortOutage(how) })
	}
	if p.voters > 1 {
		episodes = append(episodes, func() { p.loseVoters(1) }, func() { p.loseVoters(2) })
	}
	p.rng.Shuffle(len(episodes), func(i, j int) { episodes[i], episodes[j] = episodes[j], episodes[i] })

	whole := func() { p.awaitWhole(simSettle) }
	p.steps(whole, p.rules.ensureReader, p.storeOne)
	for _, episode := range append(episodes, p.longOutage) {
		p.steps(whole, func() { p.sleep(simCalm) }, episode)
	}
}

// singleFailures spoils a quarter of the answers. "go get MODULE@latest" must still get the newest
// version, although the cluster holds an older one.
func (p *simPassing) singleFailures() {
	const newer = "v1.1.0"
	var paths []string
	for range 8 {
		paths = append(paths, p.newVersion().Path)
	}

	p.trace.add("sim", "FAULT: single answers fail")
	p.spoiler.spoilSingle(true)
	p.eachModule(paths, func(l *simLife, path string) {
		if err := p.download(l, module.Version{Path: path, Version: "v1.0.0"}); err != nil {
			p.check.violated("I18: single failures fail a build through %s: %v", l.name, err)
		}
	})

	for _, path := range paths {
		p.publish(p.rng, path, newer)
	}
	p.sleep(simPassingTTL + time.Second)

	p.eachModule(paths, func(l *simLife, path string) {
		if err := p.upgrade(l, module.Version{Path: path, Version: newer}); err != nil {
			p.check.violated("I18: single failures fail go get %s@latest through %s: %v", path, l.name, err)
		}
		p.check.count("upgrades")
	})

	p.spoiler.spoilSingle(false)
	p.sleep(15 * time.Second) // a stalled body of the look-ahead fails only then
}

// upgrade downloads m, which must be in the list before and after that.
func (p *simPassing) upgrade(l *simLife, m module.Version) error {
	path := "/" + m.Path + "/@v/list"
	isListed := func() error {
		list, _, err := p.get(l, path)
		if err == nil && !slices.Contains(strings.Fields(string(list)), m.Version) {
			return fmt.Errorf("the list is %q", list)
		}
		return err
	}

	if err := isListed(); err != nil && !p.spoiler.hasStalled(path) { // then the older list stands in
		return err
	}
	if err := p.download(l, m); err != nil {
		return err
	}
	return isListed()
}

// anyOutage returns an outage of the upstream, the database, or both.
func (p *simPassing) anyOutage(how simHiccup, lasts time.Duration) (o simOutage, name string) {
	of := p.rng.IntN(3)
	looksSlow := how == simStalledHeader && lasts > simShortFault // while the host answers others, it is not down
	if how == simRefused || how == simLateTile || looksSlow {
		of = 2
	}

	o = simOutage{how: how, upstream: of != 0, database: of != 1, end: time.Now().Add(lasts)}
	return o, fmt.Sprintf("%q of %s", how, []string{"the database", "the upstream", "both sources"}[of])
}

// shortTime returns the longest time in every second call.
func (p *simPassing) shortTime(longest time.Duration) time.Duration {
	return min(time.Second+time.Duration(p.rng.Int64N(int64(2*longest))), longest).Round(time.Millisecond)
}

func (p *simPassing) shortOutage(how simHiccup) {
	lasts := p.shortTime(simShortFault)
	o, name := p.anyOutage(how, lasts)
	p.during(name, lasts, p.nodes, func() { p.failPolitely(o, name) })
}

// failPolitely runs an outage. A node may send a few requests until it knows of that, and then about
// one a second to each source. After a Retry-After, it may send no more.
func (p *simPassing) failPolitely(o simOutage, name string) {
	perNode := 30
	switch seconds := int(time.Until(o.end) / time.Second); o.how {
	case simLimitedFor:
	case simLateTile: // the database answers, so only the pauses of each client limit these
		const quickAttempts, tilesPerAttempt = 13, 6 // until the pauses have grown to seconds
		perNode += simBuilds * (quickAttempts*tilesPerAttempt + 3*seconds)
	default:
		perNode += 4 * seconds // three sources, and net/http itself repeats a request after a reset
	}

	if got, limit := p.spoiler.fail(o), perNode*len(p.nodes); got > limit {
		p.check.violated("I18: during %s, the source got %d requests, want at most %d", name, got, limit)
	}
}

// loseVoters crashes the leader, or with it the quorum. They return in time for an election within
// half a minute.
func (p *simPassing) loseVoters(count int) {
	leader := p.lead().node
	others := slices.DeleteFunc(slices.Clone(p.nodes), func(n *simNode) bool { return n == leader })
	lost, left := append([]*simNode{leader}, others[:count-1]...), others[count-1:]
	if count > 1 && p.rng.IntN(2) == 0 {
		lost, left = others, []*simNode{leader}
	}

	lasts, power := p.shortTime(simShortFault-8*time.Second), p.rng.IntN(2) == 0
	p.during("the loss of "+units.Count(count, "voter"), lasts, left, func() {
		for _, n := range lost {
			p.crash(n, power)
		}
		p.sleep(lasts)
		for _, n := range lost {
			n.start()
		}
	})
}

// longOutage checks that requests for new versions end, and soon end at once.
func (p *simPassing) longOutage() {
	how := simHiccups[p.seed%uint64(len(simHiccups))]
	laterWait := 6 * time.Second
	if how == simStalledBody { // it shows late, at each node that tries, and behind a shared lookup
		laterWait += time.Duration(len(p.nodes)+1) * 15 * time.Second
	}
	firstWait := retry.DefaultWindow + 20*time.Second + laterWait
	known := firstWait + 5*time.Second

	o, name := p.anyOutage(how, simLongFault)
	p.trace.add("sim", "FAULT: %s for %v", name, simLongFault)

	var clients sync.WaitGroup
	for delay := time.Second; delay < simLongFault-10*time.Second; delay += 4 * time.Second {
		m, l := p.newVersion(), p.anyNode().serving()
		if how == simLimitedFor {
			// Peers do not pass a Retry-After on, so a node knows of this outage only while it has clients.
			l = p.nodes[int(delay/(4*time.Second))%len(p.nodes)].serving()
			for isSimSecret(m) {
				m = p.newVersion()
			}
		}
		if isSimSecret(m) { // that source is asked too seldom for a node to know its state
			continue
		}
		limit := min(max(known-delay, laterWait), firstWait)
		if how == simCutBody && delay < 10*time.Second {
			// The first three zips may break before their node knows of the outage, and are retried for
			// longer. Their clients must still get a response before a load balancer gives up.
			const balancerTimeout = 60 * time.Second
			limit = balancerTimeout
		}

		clients.Go(func() {
			p.sleep(delay)
			_, took, err := p.get(l, simKey{m, artifact.Zip}.path())
			if announced := how == simLimitedFor && err == nil; announced && took <= firstWait {
				return // the node knew that the wait would succeed
			}
			if took > limit {
				p.check.violated("I18: after %v of %s, a request through %s takes %v", delay, name, l.name, took)
			}
		})
	}
	clients.Go(func() { p.askForStored(name, simLongFault, p.nodes) })
	p.failPolitely(o, name)
	clients.Wait()

	p.sleep(10 * time.Second)
	for _, n := range p.nodes {
		if err := p.download(n.serving(), p.newVersion()); err != nil {
			p.check.violated("I18: a build through %s fails 10s after the end of %s: %v", n.name, name, err)
		}
	}
}
