package server

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/replicate"
)

// simNotice is how long a node may take to notice a new rule or a fault. It covers a few rounds of
// the status exchange, and a new connection after a cut.
const simNotice = 12 * time.Second

// simMissed is how long a node may take to notice that a peer is silent, which takes two requests
// that time out.
const simMissed = 20 * time.Second

// simOffice records the leader of one term, and since when it has led.
type simOffice struct {
	leader *simLife
	term   uint64
	since  time.Time
}

// noteLeader updates s.office.
func (s *sim) noteLeader() {
	l, old := s.lead(), s.office.Load()
	if l == nil {
		s.office.Store(nil)
		return
	}
	if st, _ := l.n.replica.Status(l.ctx); old == nil || old.leader != l || old.term != st.Term {
		s.office.Store(&simOffice{l, st.Term, time.Now()})
	}
}

// hearsLeader reports whether l and one leader have been connected for simNotice. The answer comes
// from the simulated network, because the node itself could be wrong.
func (s *sim) hearsLeader(l *simLife) bool {
	o := s.office.Load()
	return o != nil && time.Since(o.since) > simNotice && o.leader.n.membership.CheckLeader() == nil && s.connected(l, o.leader)
}

// connected reports whether two members have run for simNotice, with a sound network between them.
func (s *sim) connected(a, b *simLife) bool {
	return a.settled() && b.settled() && a.knows(b.node) && b.knows(a.node) && s.net.openFor(a.node.ip, b.node.ip) > simNotice
}

// apart reports whether a and the machine b could not talk for simMissed.
func (s *sim) apart(a *simLife, b *simNode) bool {
	down := b.downSince.Load()
	return a.settled() && (down != nil && time.Since(*down) > simMissed || s.net.cutFor(a.node.ip, b.ip) > simMissed)
}

// alone reports whether l could talk with no other node for simMissed.
func (s *sim) alone(l *simLife) bool {
	return !slices.ContainsFunc(s.nodes, func(n *simNode) bool { return n != l.node && !s.apart(l, n) })
}

// settled reports whether l has served for simNotice, and is not stopping.
func (l *simLife) settled() bool {
	since := l.servingSince.Load()
	return since != nil && time.Since(*since) > simNotice && l.ctx.Err() == nil && !l.n.mirror.Draining()
}

// knows reports whether the node on the machine n is a member of l's cluster.
func (l *simLife) knows(n *simNode) bool {
	id := n.id()
	return slices.ContainsFunc(l.n.replica.Table.Members(), func(m replicate.Member) bool { return m.ID == id })
}

// watchHealth checks the health reports of some node every two seconds, until stop is closed.
func (s *sim) watchHealth(stop chan struct{}) {
	rng := rand.New(rand.NewPCG(s.seed, 95))
	for s.pause(2*time.Second, stop) {
		if l := s.nodes[rng.IntN(len(s.nodes))].serving(); l != nil {
			s.checkHealth(l)
		}
	}
}

// simTrouble is a fault that the simulation has caused, and that a node must report.
type simTrouble struct {
	what   string
	name   string // of the node that a problem must name
	id     string // stands for the name until the node has registered
	own    bool   // the reporting node itself accepts no writes
	metric string // a line of /metrics on which an alert fires; "": none is checked
}

// troubles returns the faults that l has had time to notice.
func (s *sim) troubles(l *simLife) (all []simTrouble) {
	for _, n := range s.nodes {
		name, other := *n.nodeName.Load(), n.serving()
		if n != l.node && l.knows(n) && s.apart(l, n) {
			all = append(all, simTrouble{what: name + " is down or cut off", name: name, id: fmt.Sprintf("%.8s", n.id())})
		}
		if other == nil || !s.connected(l, other) {
			continue
		}
		t := simTrouble{name: name, id: fmt.Sprintf("%.8s", n.id()), own: other == l}
		switch failed, full := other.mount.troubledFor(); {
		case failed > simNotice:
			t.what, t.metric = "the disk of "+name+" has failed", "modmirror_replicate_fault 1"
		case full > simNotice:
			t.what, t.metric = "the disk of "+name+" is full", "modmirror_replicate_disk_full 1"
		default:
			continue
		}
		all = append(all, t)
	}
	if s.alone(l) && len(l.n.replica.Table.Members()) > 1 {
		all = append(all, simTrouble{what: "it is alone", own: true, metric: "modmirror_replicate_has_leader 0"})
	}
	return all
}

// checkHealth checks I15: readiness, the status, the page and the metrics of a node show the
// faults that the simulation has caused, and the status shows why a node is not ready.
func (s *sim) checkHealth(l *simLife) {
	if !l.settled() {
		return
	}
	troubles := s.troubles(l)
	writes, _ := l.ask("/readyz?writes")
	reports := map[string][]string{"status": l.problems(), "page": l.n.website.Source.Cluster(l.ctx).Problems.Lines()}
	again, _ := l.ask("/readyz?writes")
	var metrics answer
	if slices.ContainsFunc(troubles, func(t simTrouble) bool { return t.own }) {
		metrics, _ = l.ask("/metrics")
	}
	if !l.settled() {
		return
	}
	if writes.status != http.StatusOK && again.status != http.StatusOK && l.knows(l.node) && len(reports["status"]) == 0 {
		s.check.violated("I15: %s reports no problem, and is not ready: %s", l.name, again.reason())
	}
	lasting := s.troubles(l)
	for _, t := range troubles {
		if !slices.Contains(lasting, t) {
			continue
		}
		s.check.count("troubles checked")
		names := func(p string) bool { return strings.Contains(p, t.name) || strings.Contains(p, t.id) }
		for where, problems := range reports {
			if !slices.ContainsFunc(problems, names) {
				s.check.violated("I15: %s, and the %s of %s has only %q", t.what, where, l.name, problems)
			}
		}
		if t.own && writes.status == http.StatusOK {
			s.check.violated("I15: %s is ready for writes, although %s", l.name, t.what)
		}
		if t.own && !strings.Contains(string(metrics.body), fmt.Sprintf("\n%s\n", t.metric)) {
			s.check.violated("I15: the metrics of %s lack %q, although %s", l.name, t.metric, t.what)
		}
	}
}

// problems returns the problems in /status.
func (l *simLife) problems() []string {
	a, _ := l.ask("/status")
	var status struct{ Problems []string }
	if err := json.Unmarshal(a.body, &status); err != nil && l.settled() {
		l.node.sim.check.violated("I15: /status of %s: %d %v", l.name, a.status, err)
	}
	return status.Problems
}

// A leader with disk space for its log but not for its catalog commits entries, but can confirm no
// write.
func TestLeaderWithFullCatalogGivesWay(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		z.sleep(30 * time.Second) // for the feature level
		full := z.lead().node
		other := z.nodes[(full.number+1)%3].serving()
		z.breakLog(full, simCatalogFull, time.Hour)
		z.insist("adds a token", func() bool { return z.rules.add(other, simToken) != nil })
		if l := z.lead(); l == nil || l.node == full {
			t.Error("no other node leads")
		}
		z.heal()
	})
}
