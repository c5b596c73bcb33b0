//go:build faults

package faults

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/replicate/replicatetest/faultproxy"
)

// Five voters are split into three and two, with the leader among the two. Builds continue on both
// sides. The three elect a leader and commit new versions. The two serve committed versions, and
// verify new ones without committing them. The upstream sends each side different bytes for one
// zip. After the split, all nodes have the majority's bytes, and versions that only the two had are
// committed. There are only a few elections.
func TestSplitThreeTwo(t *testing.T) {
	t.Parallel()
	s := newNetSite(t, 5, 36)
	s.begin()
	var old []module.Version
	for range 6 {
		m := s.fresh(nil, 50<<10)
		old = append(old, m)
		s.waitServedByAll(m)
	}
	s.waitSettled()
	lead, others := s.waitLeader()
	before := s.terms()
	minority, majority := []*harness.Node{lead, others[0]}, others[1:]
	s.net.Split(namesOf(minority), namesOf(majority))
	begin := time.Now()

	few := s.build(harness.Proxies(minority[1]), func(i int) module.Version { return old[i%len(old)] })
	many := s.build(harness.Proxies(majority[0]), func(int) module.Version { return s.fresh(nil, 50<<10) })
	only, both := s.fresh(nil, 50<<10), s.fresh(nil, 50<<10)
	for _, m := range []module.Version{only, both} {
		s.uncommitted(minority[1], m)
	}
	s.repack(both)
	s.WaitFor("a leader of the three", func() bool {
		st, err := s.status(majority[0])
		return err == nil && st.Node.Leader != "" && st.Node.Term > highest(before)
	}, func() string { return "" })
	s.waitCommitted(majority[0], both)
	s.waitBuilds(few, 5, "builds of what is committed at the two")
	s.waitBuilds(many, 5, "builds of what is new at the three")
	for _, n := range minority {
		if st, err := s.status(n); err != nil || st.Node.Term > before[n.Name] {
			t.Errorf("%s, without a majority, went from term %d to %d: %v", n.Name, before[n.Name], st.Node.Term, err)
		}
	}
	apart := s.terms()
	s.net.Heal()
	t.Logf("split for %v", time.Since(begin))
	s.waitBuilds(few, 2, "builds at the two after it")
	s.waitBuilds(many, 2, "builds at the three after it")
	s.end(few)
	s.end(many)
	s.waitServedByAll(only)
	s.waitServedByAll(both)
	s.waitSettled()
	s.calm(apart, 5)
	s.kept()
	s.stopAndFsck()
}

// uncommitted requests a new version from a node without a quorum. The answer must be marked as
// uncommitted.
func (s *netSite) uncommitted(n *harness.Node, m module.Version) {
	s.T.Helper()
	for _, path := range artifactPaths(m) {
		if a, err := s.ask(n, path); err != nil || a.Code != http.StatusOK || a.Committed {
			s.T.Errorf("%s of %s without a quorum: %d, committed %t, %.300q, %v", path, n.Name, a.Code, a.Committed, a.Body[:min(len(a.Body), 300)], err)
		}
	}
}

// waitCommitted repeats a request to a node with a quorum until the answer is committed.
func (s *netSite) waitCommitted(n *harness.Node, m module.Version) {
	s.T.Helper()
	for _, path := range artifactPaths(m) {
		var a harness.Said
		s.WaitFor(path+" committed at "+n.Name, func() (ok bool) {
			var err error
			a, err = s.ask(n, path)
			return err == nil && a.Code == http.StatusOK && a.Committed
		}, func() string { return fmt.Sprintf("%d, committed %t", a.Code, a.Committed) })
	}
}

// An isolated follower that is configured to fail on quorum loss refuses new versions, and serves
// committed ones. The other nodes are not affected. Then the same holds for an isolated leader.
func TestMinorityAlone(t *testing.T) {
	t.Parallel()
	s := newNetSite(t, 3, 37)
	for _, n := range s.Nodes {
		n.Extra = append(n.Extra, "--on-quorum-loss", "fail")
	}
	s.begin()
	old := s.fresh(nil, 50<<10)
	s.waitServedByAll(old)
	s.waitSettled()
	for _, leads := range []bool{false, true} {
		lead, others := s.waitLeader()
		alone, rest := others[0], []*harness.Node{lead, others[1]}
		if leads {
			alone, rest = lead, others
		}
		before := s.terms()
		s.net.Split([]string{alone.Name}, namesOf(rest))
		few := s.build(harness.Proxies(alone), func(int) module.Version { return old })
		s.WaitFor("a leader of the others", func() bool { // without a leader, the majority also refuses new versions
			st, err := s.status(rest[1])
			return err == nil && (st.Node.Leader != "" && !leads || st.Node.Term > highest(before))
		}, rest[1].Output)
		many := s.build(harness.Proxies(rest[1]), func(int) module.Version { return s.fresh(nil, 50<<10) })
		new := s.fresh(nil, 50<<10)
		s.WaitFor("a refusal of "+alone.Name, func() bool { // it notices at the latest when its lease is over
			a, err := s.ask(alone, harness.ArtifactPath(new, artifact.Zip))
			return err == nil && a.Code == http.StatusServiceUnavailable
		}, alone.Output)
		s.waitBuilds(few, 3, "builds at the one alone")
		s.waitBuilds(many, 3, "builds at the others")
		apart := s.terms()
		if apart[alone.Name] > before[alone.Name] {
			t.Errorf("%s, alone, went from term %d to %d", alone.Name, before[alone.Name], apart[alone.Name])
		}
		s.net.Heal()
		s.end(few)
		s.end(many)
		s.waitServedByAll(new)
		s.waitSettled()
		s.calm(apart, 5)
	}
	s.kept()
	s.stopAndFsck()
}

// Packets are lost in one direction only: from the leader to the others, from the others to the
// leader, or between two followers. Each time a connected majority continues, and every node
// answers its requests.
func TestOneWayPartition(t *testing.T) {
	t.Parallel()
	s := newNetSite(t, 3, 38)
	s.begin()
	s.waitServedByAll(s.fresh(nil, 50<<10))
	s.waitSettled()
	stalled := faultproxy.Link{Stall: true}
	for _, c := range []struct {
		what string
		cut  func(lead *harness.Node, others []*harness.Node)
	}{
		{"from the leader", func(lead *harness.Node, others []*harness.Node) {
			for _, n := range others {
				s.net.Set(lead.Name, n.Name, stalled)
			}
		}},
		{"to the leader", func(lead *harness.Node, others []*harness.Node) {
			for _, n := range others {
				s.net.Set(n.Name, lead.Name, stalled)
			}
		}},
		{"between two followers", func(_ *harness.Node, others []*harness.Node) { s.net.Set(others[0].Name, others[1].Name, stalled) }},
	} {
		lead, others := s.waitLeader()
		var through []*buildRun
		for _, n := range s.Nodes {
			through = append(through, s.build(harness.Proxies(n), func(int) module.Version { return s.fresh(nil, 50<<10) }))
		}
		c.cut(lead, others)
		for i, b := range through {
			s.waitBuilds(b, 3, "builds through "+s.Nodes[i].Name+" while packets are lost "+c.what)
		}
		apart := s.terms()
		s.net.Heal()
		for _, b := range through {
			s.end(b)
		}
		s.waitSettled()
		s.calm(apart, 5)
	}
	s.kept()
	s.stopAndFsck()
}

// A network with delays and a loss of a third of all packets makes builds slow, but does not fail
// them.
func TestLossyNetwork(t *testing.T) {
	t.Parallel()
	s := newNetSite(t, 3, 39)
	s.begin()
	s.waitSettled()
	before := s.terms()
	for _, from := range s.Nodes {
		for _, to := range s.Nodes {
			s.net.Set(from.Name, to.Name, faultproxy.Link{Latency: 5 * time.Millisecond, Loss: 0.3, Rate: 4 << 20})
		}
	}
	var through []*buildRun
	for _, n := range s.Nodes {
		through = append(through, s.build(harness.Proxies(n), func(int) module.Version { return s.fresh(nil, 50<<10) }))
	}
	for _, b := range slices.Backward(through) {
		s.waitBuilds(b, 4, "builds over a bad network")
	}
	for _, b := range through {
		s.end(b)
	}
	s.net.Heal()
	s.waitSettled()
	s.calm(before, 20)
	s.kept()
	s.stopAndFsck()
}
