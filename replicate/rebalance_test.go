package replicate

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
)

// crowd is a cluster whose first nodes are its voters. Its reconciler runs only when the test
// calls step.
type crowd struct {
	*cluster
	held        completeness
	reconcilers map[*Node]*reconciler
	steady      time.Duration // see reconciler
}

func newCrowd(t *testing.T, zones string, voters int, steady time.Duration) *crowd {
	c := &crowd{cluster: &cluster{t: t, net: newNetwork(t)}, reconcilers: map[*Node]*reconciler{}, steady: steady}
	c.config = func(i int, conf *Config) {
		conf.Complete = c.held.of
		conf.Self.Zone = zones[i : i+1]
		conf.Voters, conf.reconcileInterval, conf.stablePeriod = voters, time.Hour, steady
	}
	c.open(c.add())
	c.held.set(c.nodes[0].ID(), everything)
	c.db = trusting(t, c.nodes[0])
	for i := 1; i < len(zones); i++ {
		c.add()
		id, err := Identify(c.dirs[i])
		if err != nil {
			t.Fatal(err)
		}
		c.held.set(id.Node, everything)
		c.join(i, i < voters)
	}
	c.publish("example.com/a", "v1.0.0")
	c.same()
	return c
}

// step runs one step of the leader's reconciler.
func (c *crowd) step() {
	c.t.Helper()
	lead := c.leader()
	if c.reconcilers[lead] == nil {
		c.reconcilers[lead] = newReconciler(lead.Membership, lead.config)
	}
	c.reconcilers[lead].stablePeriod = c.steady
	time.Sleep(time.Millisecond) // advances the simulated clock
	if err := c.reconcilers[lead].step(c.t.Context()); err != nil {
		c.t.Logf("look: %v", err)
	}
}

// until calls step until the condition holds.
func (c *crowd) until(what string, so func() bool) {
	c.t.Helper()
	for range 10 {
		if so() {
			return
		}
		c.step()
	}
	c.t.Fatalf("there is not %s: the voters are of the zones %s, a vote is on its way to %q", what, c.spread(), c.note())
}

// spread returns the zones of the voters, sorted.
func (c *crowd) spread() string {
	var zones []string
	all, err := c.leader().Table.Peers(c.t.Context())
	if err != nil {
		c.t.Fatal(err)
	}
	for _, p := range all {
		if p.Voter {
			zones = append(zones, p.Zone)
		}
		if p.Demoted {
			c.t.Errorf("%s is held back", p.Name)
		}
	}
	slices.Sort(zones)
	return strings.Join(zones, "")
}

func (c *crowd) note() (to string) {
	if err := c.leader().dir.catalog.View(func(s catalog.Tx) error { to = s.Rebalancing(); return nil }); err != nil {
		c.t.Fatal(err)
	}
	return to
}

// Voters that are crowded in one zone are spread, one after the other, without ever being fewer than wanted.
func TestRebalance(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCrowd(t, "aaabc", 3, time.Nanosecond)
		lead := c.leader()
		var seen []string
		for range 20 {
			c.step()
			if got := c.spread(); len(seen) == 0 || seen[len(seen)-1] != got {
				seen = append(seen, got)
			}
		}
		if got, want := strings.Join(seen, " "), "aaa aaab aab aabc abc"; got != want && got != "aaa aaac aac aabc abc" {
			t.Errorf("the voters were of the zones %s, want %s", got, want)
		}
		if c.leader() != lead || !slices.ContainsFunc(lead.Table.Members(), func(m Member) bool { return m.ID == lead.ID() && m.Voter }) {
			t.Error("the leader has demoted itself")
		}
		if to := c.note(); to != "" {
			t.Errorf("a vote is still on its way to %s", to)
		}
		c.publish("example.com/b", "v1.0.0")
		c.same()
	})
}

// The demotion waits until the remaining voters hold every blob, because the demoted one may have
// the only other copy.
func TestRebalanceWaits(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCrowd(t, "aaab", 3, time.Nanosecond)
		lead, seq := c.leader(), int64(0)
		lead.Membership.interval = time.Millisecond // between two checks of the blobs
		c.until("one more voter", func() bool { return c.spread() == "aaab" })
		b := c.nodes[3].ID()
		seq, _ = lead.Catalog.Root()
		c.held.set(b, seq-1)
		c.step()
		c.held.set(b, seq) // all blobs that the earlier voters had acked, but no newer ones
		c.publish("example.com/acked-by-others", "v1.0.0")
		seq++
		for range 4 {
			c.step()
		}
		if got := c.spread(); got != "aaab" {
			t.Errorf("the voters are of the zones %s, while one that stays lacks a blob", got)
		}
		c.steady = time.Hour // a short silence is tolerated
		lead.core.liveness.heartbeatFailed(b)
		c.held.set(b, seq)
		for range 4 {
			c.step()
		}
		if got := c.spread(); got != "aaab" {
			t.Errorf("the voters are of the zones %s, while one that stays is silent", got)
		}
		lead.core.liveness.heartbeatResumed(b)
		c.until("one fewer", func() bool { return c.spread() == "aab" })
	})
}

// If the leader dies after any step, the next one continues the move.
func TestRebalanceGoesOn(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCrowd(t, "aaab", 3, time.Nanosecond)
		var seen []string
		for range 12 {
			c.step()
			c.step() // by then, the blobs from before the first step are held
			state := c.spread()
			if c.note() != "" {
				state += "+"
			}
			if len(seen) == 0 || seen[len(seen)-1] != state {
				seen = append(seen, state)
				i := c.indexOf(c.leader())
				c.close(i) // the remaining nodes are a quorum at each step
				c.leader()
				c.open(i)
				c.registered(i)
				c.same()
				poll.WaitFor(t, "a heartbeat to the restarted node, without which no move starts", func() bool {
					synctest.Wait()
					return c.leader().core.liveness.isResponsive(c.nodes[i].ID())
				})
				c.reconcilers = map[*Node]*reconciler{}
			}
		}
		got := strings.Join(seen, " ")
		if !strings.HasPrefix(got, "aaa") || !strings.HasSuffix(got, " aab") || strings.Contains(got, "aabb") {
			t.Errorf("the voters were of the zones %s, want aaa+ aaab+ aab+ aab", got)
		}
		for _, want := range []string{"aaab+", "aab"} {
			if !slices.Contains(seen, want) {
				t.Errorf("the voters were of the zones %s, and never %s", got, want)
			}
		}
	})
}

// No vote moves to a node that comes and goes.
func TestSteadiness(t *testing.T) {
	t.Parallel()
	var even debouncer
	s, now := voteChange{action: actionSetMoveTarget, node: "b", delayed: true}, time.Now()
	for i := range 60 { // it comes and goes every 10 s
		if i/10%2 == 1 {
			even.observe(voteChange{}, now.Add(time.Duration(i)*time.Second), 10*time.Second)
		} else if even.observe(s, now.Add(time.Duration(i)*time.Second), 10*time.Second) {
			t.Fatalf("a vote moves after %d s to a node that comes and goes", i)
		}
	}
	if !even.observe(s, now.Add(time.Hour), 0) {
		t.Error("no vote moves to a node that stays")
	}
}

// Votes that an operator has assigned are not moved.
func TestRebalanceNot(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCrowd(t, "aaab", 3, time.Nanosecond)
		c.lead("promote", func(lead *Node) error { return lead.Membership.Promote(t.Context(), c.nodes[3].ID()) })
		for range 6 {
			c.step()
		}
		if got := c.spread(); got != "aaab" {
			t.Errorf("the voters are of the zones %s after an operator promoted one more", got)
		}
	})
}

// A move ends without a change if its target is no longer eligible.
func TestRebalanceEnds(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCrowd(t, "aaab", 3, time.Nanosecond)
		b := c.nodes[3].ID()
		c.until("a vote on its way", func() bool { return c.note() != "" })
		c.held.set(b, 0)
		c.until("no vote on its way", func() bool { return c.note() == "" })
		if to, got := c.note(), c.spread(); to != "" || got != "aaa" {
			t.Errorf("a vote is on its way to %q, voters are of the zones %s", to, got)
		}
		c.held.set(b, everything)
		c.until("a vote on its way", func() bool { return c.note() != "" })
		if err := c.leader().Membership.Remove(t.Context(), b); err != nil {
			t.Fatal(err)
		}
		c.until("no vote on its way", func() bool { return c.note() == "" })
		if to, got := c.note(), c.spread(); to != "" || got != "aaa" {
			t.Errorf("a vote is on its way to %q, which was removed; voters are of the zones %s", to, got)
		}
	})
}

// Any voter that becomes silent between the two steps is demoted after a while, so that the extra
// voter does not stay.
func TestRebalanceWithoutOne(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, test := range []struct {
			zones, want string
			dead        int
		}{
			{"aacb", "aab", 2}, // the dead voter is the only one in its zone
			{"aaab", "aaa", 3}, // the dead voter has just got its vote
			{"aaab", "aab", 1}, // the dead voter is in the crowded zone
		} {
			c := newCrowd(t, test.zones, 3, time.Nanosecond)
			lead := c.leader()
			c.until("one more voter", func() bool { return len(c.spread()) == 4 })
			c.steady = time.Hour
			dead := c.nodes[test.dead].ID()
			if lead.ID() == dead {
				t.Fatal("the first node does not lead")
			}
			lead.core.liveness.heartbeatFailed(dead)
			crowded := test.dead == 1
			for range 4 {
				c.step()
			}
			if got := c.spread(); !crowded && len(got) != 4 {
				t.Errorf("%s: the voters are of the zones %s at once", test.zones, got)
			}
			c.steady = time.Nanosecond
			c.until("one fewer", func() bool { return c.spread() == test.want && c.note() == "" })
			if slices.ContainsFunc(lead.Table.Members(), func(m Member) bool { return m.ID == dead && m.Voter }) {
				t.Errorf("%s: the silent one has kept its vote", test.zones)
			}
		}
	})
}

// A node that an operator promotes during a move keeps its vote. If voters are missing afterwards,
// another node is promoted.
func TestRebalanceAndOperator(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCrowd(t, "aaabc", 3, time.Nanosecond)
		c.until("one more voter", func() bool { return c.spread() == "aaab" || c.spread() == "aaac" })
		for _, n := range c.nodes[3:] {
			c.lead("promote", func(lead *Node) error { return lead.Membership.Promote(t.Context(), n.ID()) })
		}
		for range 6 {
			c.step()
		}
		if got := c.spread(); got != "aabc" || c.note() != "" {
			t.Errorf("the voters are of the zones %s, a vote is on its way to %q; want aabc: one more than wanted, as the operator promoted one", got, c.note())
		}

		// Too few voters are left, and one of them is silent.
		c = newCrowd(t, "aaaab", 4, time.Nanosecond)
		lead := c.leader()
		c.until("one more voter", func() bool { return c.spread() == "aaaab" })
		c.steady = time.Hour
		for i := 1; i < 3; i++ {
			c.lead("demote", func(lead *Node) error { return lead.Membership.Demote(t.Context(), c.nodes[i].ID()) })
		}
		lead.core.liveness.heartbeatFailed(c.nodes[4].ID())
		c.lead("allow", func(lead *Node) error {
			_, err := lead.Proposer.propose(t.Context(), catalog.DemotionCommand{ID: c.nodes[1].ID(), Demoted: false})
			return err
		})
		for range 6 {
			c.step()
		}
		if to := c.note(); to != "" {
			t.Errorf("a vote is on its way to %s while there are too few", to)
		}
	})
}

// A move to an unknown node, as in a restored catalog, does not block promotions.
func TestRebalanceToNobody(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCrowd(t, "ab", 1, time.Nanosecond)
		lost := catalog.Peer{ID: "LOST", Name: "lost", Role: catalog.RoleVoter, Boot: "B", Starts: 1, Level: catalog.NewestLevel}
		for _, cmd := range []catalog.Command{catalog.RegisterCommand{Peer: lost}, catalog.RebalanceCommand{To: lost.ID}, catalog.ForgetCommand{ID: lost.ID}} {
			if _, err := c.leader().Proposer.propose(t.Context(), cmd); err != nil {
				t.Fatal(err)
			}
		}
		c.leader().config.Voters = 3
		c.until("a second voter", func() bool { return c.spread() == "ab" && c.note() == "" })
	})
}
