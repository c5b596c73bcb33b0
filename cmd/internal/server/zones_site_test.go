package server

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/mirrortest/memdir"
	"modmirror/mirror/mirrortest/poll"
)

// zones is a simulated cluster (sim_test.go) of three zones, without random faults.
type zones struct {
	*sim
	t *testing.T
}

// inZones runs test on a cluster with the given number of nodes in each of the zones a, b and c.
// The first node of each zone votes. edit, if set, changes a node before it starts.
func inZones(t *testing.T, each int, edit func(n *simNode), test func(z *zones)) {
	t.Helper()
	dir := memdir.New(t)
	simBubble(t, dir, func(t *testing.T, trace *simTrace) {
		s, err := newSim(1, dir, trace)
		if err != nil {
			t.Fatal(err)
		}
		s.voters, s.loss, s.short, s.nodes = 3, config.LossFail, false, nil
		s.source.steady = true // with other bytes, the result of a repair would depend on chance
		for i := range 3 * each {
			zone := i % 3
			n := &simNode{sim: s, name: fmt.Sprintf("%c%d", 'a'+zone, i/3+1), number: i, zone: string(rune('a' + zone)), role: config.RoleVoter,
				ip: fmt.Sprintf("10.0.%d.%d", zone, i+1), extra: []string{"--no-look-ahead"}}
			if i >= 3 {
				n.role = config.RoleReplica
			}
			if edit != nil {
				edit(n)
			}
			n.wipe()
			s.nodes = append(s.nodes, n)
		}
		z := &zones{s, t}
		z.begin()
		if !t.Failed() {
			test(z)
		}
		s.check.mu.Lock()
		broken := s.check.broken
		s.check.mu.Unlock()
		if len(broken) > 0 {
			t.Error(strings.Join(broken, "\n"))
		}
		if t.Failed() {
			t.Log(trace.tail(100))
		}
		s.end()
	})
}

// begin starts the nodes, the founders of the cluster first.
func (z *zones) begin() {
	rest := z.nodes[z.voters:]
	for _, some := range [][]*simNode{z.nodes[:z.voters], rest} {
		z.nodes = z.nodes[:z.voters]
		if len(some) > 0 && some[0].role == config.RoleReplica {
			z.nodes = append(z.nodes, rest...)
		}
		for _, n := range some {
			n.start()
		}
		if !z.becomesWhole(time.Minute) {
			z.t.Errorf("the cluster does not begin: %s", z.lacks())
			return
		}
	}
	time.Sleep(5 * time.Second) // until all nodes have each other's status
}

// add publishes modules upstream.
func (z *zones) add(name string, n, size int) (mods []module.Version) {
	for i := range n {
		m := module.Version{Path: fmt.Sprintf("example.com/%s%d", name, i), Version: "v1.0.0"}
		z.source.publish(m, nil, size, false)
		mods = append(mods, m)
	}
	return mods
}

// addOwned publishes n modules for which owned is true. Ownership depends on the ids of the nodes.
func (z *zones) addOwned(n, size int, owned func(module.Version) bool) (mods []module.Version) {
	for i := 0; len(mods) < n && i < 1000; i++ {
		m := module.Version{Path: fmt.Sprintf("example.com/m%d", i), Version: "v1.0.0"}
		if owned(m) {
			z.source.publish(m, nil, size, false)
			mods = append(mods, m)
		}
	}
	return mods
}

// named returns the node with this name.
func (z *zones) named(name string) *simNode {
	return z.nodes[slices.IndexFunc(z.nodes, func(n *simNode) bool { return n.name == name })]
}

// get asks a node, which must answer 200.
func (z *zones) get(n *simNode, path string) answer {
	a, ok := n.serving().ask(path)
	if !ok || a.status != http.StatusOK {
		z.t.Errorf("%s: %s: %d %.300s", n.name, path, a.status, a.body)
	}
	return a
}

// all asks all nodes of some zones for a path at once.
func (z *zones) all(in, path string) {
	var wg sync.WaitGroup
	for _, n := range z.nodes {
		if strings.Contains(in, n.zone) {
			wg.Go(func() { z.get(n, path) })
		}
	}
	wg.Wait()
}

// awaitAll waits until every node stores all committed data.
func (z *zones) awaitAll() {
	if !z.becomesWhole(time.Minute) {
		z.t.Errorf("not all nodes hold everything: %s", z.lacks())
	}
}

// awaits waits for ok, for at most two minutes.
func (z *zones) awaits(what string, ok func() bool) {
	z.t.Helper()
	if !poll.WaitUntil(2*time.Minute, ok) {
		z.t.Errorf("it is not so within two minutes that %s", what)
	}
}

// noticed waits until a zone and the other nodes reach each other and a leader, or until they have
// lost each other.
func (z *zones) noticed(zone string, hear bool) {
	z.awaits(fmt.Sprintf("zone %s is heard: %v", zone, hear), func() bool {
		for _, n := range z.nodes {
			if hear && n.serving().n.replica.Leaderless() != nil {
				return false
			}
			for _, o := range z.nodes {
				if apart := (n.zone == zone) != (o.zone == zone); !apart {
					continue
				}
				if e, ok := n.serving().n.members.Seen(o.serving().n.replica.ID()); ok && e.Healthy != hear {
					return false
				}
			}
		}
		return true
	})
}

// cutOff cuts a zone off from the other two, but not from the upstream.
func (z *zones) cutOff(zone string) {
	for _, a := range z.nodes {
		for _, b := range z.nodes {
			if a.zone == zone && b.zone != zone {
				z.net.setCut(a.ip, b.ip, true)
				z.net.setCut(b.ip, a.ip, true)
			}
		}
	}
}
