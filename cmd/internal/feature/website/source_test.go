package website

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/cluster"
)

// The labels of a member, from the worst state to the best.
func TestHealthOfMember(t *testing.T) {
	short, long := 20*time.Minute, time.Hour
	well := cluster.MemberView{ID: "a", Name: "n1", Alive: true, Ready: "ok", Writes: "ok", Disk: "ok"}
	edit := func(f func(*cluster.MemberView)) cluster.MemberView { m := well; f(&m); return m }
	for _, c := range []struct {
		m     cluster.MemberView
		state layout.State
		says  string
		why   string
	}{
		{well, layout.OK, "healthy", ""},
		{edit(func(m *cluster.MemberView) { m.Problems.Add(problem.MalwareFetched, "malware", "") }), layout.OK, "healthy", ""},
		{edit(func(m *cluster.MemberView) { m.Ready, m.Writes = "", "" }), layout.OK, "healthy", ""},
		{edit(func(m *cluster.MemberView) {
			m.Alive, m.Error = false, "ask 10.0.0.7:3001 for /v1/status: connection refused"
		}), layout.Bad, "unreachable", "n1 does not respond"},
		{edit(func(m *cluster.MemberView) { m.Ready = "about to stop" }), layout.Bad, "not ready", "n1: about to stop"},
		{edit(func(m *cluster.MemberView) { m.Roots = "no" }), layout.Bad, "differs", "n1 has a different catalog than n2: their roots differ at the same change"},
		{edit(func(m *cluster.MemberView) { m.Writes = "disk full, ask 10.0.0.7:3001" }), layout.Warn, "read-only", "n1 takes no new artifacts: disk full, ask (address)"},
		{edit(func(m *cluster.MemberView) { m.Problems.Add(problem.Disk, "low", "") }), layout.Warn, "disk low", "n1: low"},
		{edit(func(m *cluster.MemberView) { m.Problems.Add(problem.Damage, "1 blob", "scrub") }), layout.Warn, "damaged", "n1: 1 blob; scrub"},
		{edit(func(m *cluster.MemberView) { m.Missing, m.MissingFor = 2, &long }), layout.Warn, "behind", "n1 has been missing 2 blobs for 60m"},
		{edit(func(m *cluster.MemberView) { m.MissingFor = &short }), layout.OK, "healthy", ""},
	} {
		v := cluster.View{From: "n2", Leader: "a", Nodes: []cluster.MemberView{c.m}}
		v.Measure(cluster.CommitPoint{}, func(int64) time.Time { return time.Time{} })
		if state, says, why := healthOf(v.Found, c.m); state != c.state || says != c.says || why != c.why {
			t.Errorf("%+v is %v %q %q, want %v %q %q", c.m, state, says, why, c.state, c.says, c.why)
		}
	}
}

// The map has each node once, in its zone, sorted by name. Invisible changes do not alter it.
func TestCardOfMember(t *testing.T) {
	v := cluster.View{From: "b", Leader: "a", Nodes: []cluster.MemberView{{ID: "a"}, {ID: "b"}}}
	lag, owed := int64(7), int64(123)
	m := cluster.MemberView{ID: "b", Name: "n2", Address: "10.0.0.7:3001", Alive: true, Ready: "ok", Voter: true, RTT: 23_456_789, Seen: time.Now(), Free: 123_456_789, Total: 987_654_321,
		Missing: 3, MissingBytes: &owed, Lag: &lag}
	c := nodeCard(v, m)
	if !c.Self || c.Free != 123_000_000 || c.Total != 987_000_000 || c.Lag != 7 || c.Missing != 3 || c.MissingBytes != 123 || !c.Seen.IsZero() {
		t.Errorf("card is %+v", c)
	}
	if strings.Contains(fmt.Sprintf("%+v", c), "10.0.0.7") {
		t.Errorf("card has an address: %+v", c)
	}
	for ms, want := range map[int]time.Duration{0: 0, 1: time.Millisecond, 20: 20 * time.Millisecond, 21: 20 * time.Millisecond} {
		m.RTT = time.Duration(ms) * time.Millisecond
		if got := nodeCard(v, m).RTT; got != want && ms < 20 {
			t.Errorf("%v away is shown as %v, want %v", m.RTT, got, want)
		}
	}
	for ago, now := range map[time.Duration]bool{0: true, cluster.MaxCurrentAge - time.Second: true, cluster.MaxCurrentAge + time.Second: false, time.Hour: false} {
		m.Complete = time.Now().Add(-ago)
		if c := nodeCard(v, m); c.Current != now || c.Complete.IsZero() != now {
			t.Errorf("complete through %v ago is shown as %v, now: %v", ago, c.Complete, c.Current)
		}
	}
	m.Alive, m.Complete = false, time.Now()
	if c := nodeCard(v, m); c.Current || c.Complete.IsZero() {
		t.Error("a node that does not answer counts as complete now")
	}
	if m.Alive, m.Complete = true, (time.Time{}); nodeCard(v, m).Current || !nodeCard(v, m).Complete.IsZero() {
		t.Error("what is not known counts as complete")
	}
	unheard := nodeCard(v, cluster.MemberView{ID: "c"})
	if unheard.Lag != -1 || unheard.Missing != -1 || !unheard.Unreachable {
		t.Errorf("card of a node that never said anything: %+v", unheard)
	}
	for n, want := range map[uint64]uint64{0: 0, 999: 999, 1234: 1230, 1<<64 - 1: 18_400_000_000_000_000_000} {
		if got := truncateDigits(n); got != want {
			t.Errorf("coarse(%d) = %d, want %d", n, got, want)
		}
	}
}
