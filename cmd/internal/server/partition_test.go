package server

import (
	"net/http"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/replicate"
)

// partitionShape is a way to split a network of three nodes and their sources.
type partitionShape struct {
	name string
	cuts func(leader, follower, other string) []way
}

// apart returns both directions between a host and each of the others.
func apart(host string, others ...string) (ways []way) {
	for _, other := range others {
		ways = append(ways, way{host, other}, way{other, host})
	}
	return ways
}

var (
	siteOfFollower = partitionShape{"a follower's site", func(l, f, o string) []way { return apart(f, l, o, simUpstream) }}
	allNodes       = partitionShape{"all nodes", func(l, f, o string) []way { return append(apart(l, f, o), apart(f, o)...) }}

	partitionShapes = []partitionShape{
		siteOfFollower,
		allNodes,
		{"the leader's site", func(l, f, o string) []way { return apart(l, f, o, simUpstream) }},
		{"a follower from its peers", func(l, f, o string) []way { return apart(f, l, o) }},
		{"the leader from its peers", func(l, f, o string) []way { return apart(l, f, o) }},
		{"a follower from the leader", func(l, f, _ string) []way { return apart(f, l) }},
		{"a follower from the sources", func(_, f, _ string) []way { return apart(f, simUpstream) }},
		{"packets to the leader", func(l, f, o string) []way { return []way{{f, l}, {o, l}} }},
		{"packets from a follower", func(l, f, o string) []way { return []way{{f, l}, {f, o}} }},
		{"all sites", func(l, f, o string) []way { return append(allNodes.cuts(l, f, o), apart(simUpstream, l, f, o)...) }},
	}
)

// seedWithOwnSumDB gives a cluster of three nodes that all have the key of a checksum database.
const seedWithOwnSumDB = 7

// Builds through every node succeed during a partition of 30 seconds. They use public modules,
// private modules and the private checksum database.
//
// The partitions hit one cluster in turn, so the second also tests the recovery from the first.
// Simulated time allows no subtests: a failure names its partition.
func TestShortPartitionFailsNoBuild(t *testing.T) {
	simulate(t, seedWithOwnSumDB, func(s *sim) {
		outlastPartitions(s, replicate.ProfileWAN, siteOfFollower, allNodes)
	})
}

// The sources work, so no node may fall back on its older list.
func TestPartitionHidesNoVersion(t *testing.T) {
	simulate(t, seedWithOwnSumDB, func(s *sim) {
		p := startForPartitions(s, replicate.ProfileWAN)
		defer p.end()

		var paths []string
		for range 4 {
			path := p.newVersion().Path
			if err := p.nodes[0].serving().goGet(path, p.databases); err != nil {
				p.check.violated("before the partition: %v", err)
			}
			p.publish(p.rng, path, "v1.1.0")
			paths = append(paths, "/"+path+"/@v/list")
		}
		p.sleep(3 * simPassingTTL)

		p.partition(allNodes)
		var clients sync.WaitGroup
		for _, n := range p.nodes {
			for _, path := range paths {
				clients.Go(func() {
					if list, _, err := p.get(n.serving(), path); !strings.Contains(string(list), "v1.1.0") {
						p.check.violated("%s at %s = %q, %v, want v1.1.0 in it", path, n.name, list, err)
					}
				})
			}
		}
		p.sleep(simShortFault / 2)
		p.net.heal()
		clients.Wait()
	})
}

// A load balancer needs a 503 from a partitioned node, although its requests time out.
func TestLastingPartitionIs503(t *testing.T) {
	simulate(t, seedWithOwnSumDB, func(s *sim) {
		s.loss = config.LossPassThrough
		p := startForPartitions(s, replicate.ProfileWAN)
		defer p.end()

		cut := p.partition(siteOfFollower).serving()
		var clients sync.WaitGroup
		for range 4 {
			m := p.newVersion()
			for _, path := range p.pathsOf(m) {
				clients.Go(func() {
					a, _ := cut.ask(path)
					if quorum := a.header.Get("Modmirror-Quorum"); a.status != http.StatusServiceUnavailable || quorum != "false" {
						p.check.violated("%s: %d with Modmirror-Quorum %q, want 503 with false: %s", path, a.status, quorum, a.body)
					}
				})
			}
		}
		clients.Wait()
		p.net.heal()
	})
}

// pathsOf returns a request of each kind for m.
func (p *simPassing) pathsOf(m module.Version) []string {
	paths := []string{simKey{m, artifact.Zip}.path(), "/" + m.Path + "/@v/list"}
	for name := range p.databases {
		if name != simDatabase || !isSimSecret(m) {
			paths = append(paths, "/sumdb/"+name+"/lookup/"+m.String())
		}
	}
	return paths
}

func startForPartitions(s *sim, profile string) *simPassing {
	p := newSimPassing(s, 3)
	for _, n := range p.nodes {
		n.extra = append(n.extra, "--raft-profile", profile)
		n.start()
	}
	p.steps(func() { p.awaitWhole(simSettle) }, p.rules.ensureReader, p.storeOne)
	return p
}

// partition begins a partition, and returns the node that has the follower's part in it.
func (p *simPassing) partition(shape partitionShape) *simNode {
	leader := p.lead().node
	follower, other := p.nodes[(leader.number+1)%3], p.nodes[(leader.number+2)%3]
	for _, w := range shape.cuts(leader.ip, follower.ip, other.ip) {
		p.net.setCut(w.from, w.to, true)
	}
	return follower
}

// outlastPartitions runs builds through every node during partitions of 30 seconds.
func outlastPartitions(s *sim, profile string, shapes ...partitionShape) {
	p := startForPartitions(s, profile)
	defer p.end()

	for _, shape := range shapes {
		p.steps(func() { p.awaitWhole(simSettle) }, func() {
			p.partition(shape)
			p.duringAtEach("a partition of "+shape.name, p.nodes)
			p.sleep(simCalm)
		})
	}
}

// duringAtEach starts the builds of [simPassing.during] at each of the nodes, and heals the network
// after simShortFault.
func (p *simPassing) duringAtEach(name string, nodes []*simNode) {
	if len(nodes) == 0 {
		p.sleep(simShortFault)
		p.net.heal()
		return
	}
	p.during(name, simShortFault, nodes[:1], func() { p.duringAtEach(name, nodes[1:]) })
}
